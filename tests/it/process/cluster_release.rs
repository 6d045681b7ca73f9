//! `rusd cluster ready --etcd-release`.

use super::command::{Finished, rusd};
use super::daemon::{Member, free_port, single, single_with};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

fn ready(member: &Member, release: &str) -> Finished {
    let endpoints = format!("--endpoints=127.0.0.1:{}", member.client_port);
    rusd(["cluster", "ready", &endpoints, "--etcd-release", release], &[])
}

/// A member whose first client URL serves the metrics of an etcd.
async fn posing_as_etcd(version: &str) -> Member {
    let mut member = single("").await;
    let metrics = format!(
        "etcd_server_id{{server_id=\"{:x}\"}} 1\n\
         etcd_server_version{{server_version=\"{version}\"}} 1\n",
        member.id().await
    );
    let listener = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    // The URLs are sorted, and an address comes before a name.
    let address = listener.local_addr().unwrap();
    let urls = format!("http://{address},http://localhost:{}", member.client_port);
    let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{metrics}", metrics.len());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            if BufReader::new(&stream).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                let _ = stream.write_all(response.as_bytes());
            }
        }
    });
    member.more("--advertise-client-urls", &urls);
    member.restart("").await;
    member.until("published", async || member.member_list().await[0].client_ur_ls.len() == 2).await;
    member
}

#[tokio::test]
async fn ready_requires_the_exact_release_of_an_etcd() {
    let etcd = posing_as_etcd("3.6.4").await;
    ready(&etcd, "3.6.4").expect(0, "Healthy: m0");
    for other in ["3.6.5", "3.6", "3.5.4", "none"] {
        ready(&etcd, other).expect(1, "m0 runs etcd 3.6.4, so rusd must emulate");
    }
    ready(&posing_as_etcd("3.4.30").await, "3.5").expect(1, "cannot emulate");
}

#[tokio::test]
async fn ready_lets_rusd_change_its_release() {
    let metrics = format!("--listen-metrics-urls=http://127.0.0.1:{}", free_port());
    let member = single_with(&[&metrics], "").await;
    for release in ["3.6", "none"] {
        ready(&member, release).expect(0, "Healthy: m0");
    }
    ready(&member, "latest").expect(1, "no release of etcd");
}
