//! HTTP/1 as programs write it that were only tried with etcd, and answers letter by letter.

use super::tests::{Running, run};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const PATIENCE: Duration = Duration::from_secs(5);

/// What the server says to this text until it closes the connection, with `…` for the date.
async fn said(server: &Running, text: &[u8], closes: bool) -> String {
    let mut stream = TcpStream::connect(&server.addr).await.unwrap();
    // A refusal may come before the end of what is refused.
    let _ = stream.write_all(text).await;
    if closes {
        stream.shutdown().await.unwrap();
    }
    let mut answer = Vec::new();
    let read = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut answer)).await;
    assert!(read.is_ok(), "the connection stays open: {}", String::from_utf8_lossy(&answer));
    let answer = String::from_utf8(answer).unwrap();
    let lines = answer.split("\r\n").map(|line| {
        let is_date = line.to_ascii_lowercase().starts_with("date: ");
        if is_date { &line[..6] } else { line }
    });
    lines.collect::<Vec<_>>().join("\n")
}

async fn status(server: &Running, text: &[u8]) -> String {
    said(server, text, false).await.lines().next().unwrap_or_default().to_owned()
}

#[tokio::test]
async fn headers_are_written_as_go_writes_them() {
    let server = run(None, true, false);
    for (request, answer) in [
        (
            "GET /who HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
            "HTTP/1.1 200 OK\nContent-Type: text/plain; charset=utf-8\nDate: \nContent-Length: 7\n\
             Connection: close\n\n- false",
        ),
        (
            "GET /who HTTP/1.0\r\n\r\n",
            "HTTP/1.0 200 OK\nContent-Type: text/plain; charset=utf-8\nDate: \nContent-Length: 7\n\
             \n- false",
        ),
        (
            "OPTIONS * HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
            "HTTP/1.1 200 OK\nDate: \nContent-Length: 0\nConnection: close\n\n",
        ),
        (
            "GET /who HTTP/1.1\r\n\r\n",
            "HTTP/1.1 400 Bad Request: missing required Host header\n\
             Content-Type: text/plain; charset=utf-8\nConnection: close\n\n\
             400 Bad Request: missing required Host header",
        ),
        (
            "POST /late HTTP/1.1\r\nHost: x\r\nExpect: more\r\nContent-Length: 1\r\n\r\n",
            "HTTP/1.1 417 Expectation Failed\nConnection: close\nDate: \nContent-Length: 0\n\n",
        ),
    ] {
        assert_eq!(said(&server, request.as_bytes(), false).await, answer, "{request}");
    }
    server.stop().await;
}

#[tokio::test]
async fn who_closes_its_side_is_answered() {
    let server = run(None, true, false);
    let slow = said(&server, b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n", true).await;
    assert!(slow.ends_with("\n\nslow"), "{slow}");
    let late = b"POST /late HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc";
    assert!(said(&server, late, true).await.ends_with("\n\n3"));
    server.stop().await;
}

#[tokio::test]
async fn addresses_need_not_be_escaped() {
    let server = run(None, true, false);
    for address in ["/who?v={\"a\":\"<b>\"}", "/who?v=|\\^`é", "/%77ho", "http://db:1/who"] {
        let request = format!("GET {address} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        assert_eq!(status(&server, request.as_bytes()).await, "HTTP/1.1 200 OK", "{address}");
    }
    server.stop().await;
}

#[tokio::test]
async fn headers_may_be_many_and_large_up_to_gos_limit() {
    const START: &str = "GET /who HTTP/1.1\r\nHost: x\r\nConnection: close\r\n";
    let server = run(None, true, false);
    let many: String = (0..2000).map(|at| format!("X-{at}: {at}\r\n")).collect();
    let large = |bytes: usize| format!("Cookie: {}\r\n", "x".repeat(bytes));
    for (headers, answer) in [
        (many, "HTTP/1.1 200 OK"),
        (large(1 << 20), "HTTP/1.1 200 OK"),
        (large((1 << 20) + 4096), "HTTP/1.1 431 Request Header Fields Too Large"),
    ] {
        let request = format!("{START}{headers}\r\n");
        assert_eq!(status(&server, request.as_bytes()).await, answer, "{}", request.len());
    }
    server.stop().await;
}

#[tokio::test(start_paused = true)]
async fn unused_connections_may_wait() {
    let server = run(None, true, false);
    let mut unused = TcpStream::connect(&server.addr).await.unwrap();
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_secs(3600)).await;
        unused.write_all(b"GET /who HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut answer = [0; 15];
        unused.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.1 200 OK");
        while !answer.ends_with(b"false") {
            answer.rotate_left(1);
            answer[14] = unused.read_u8().await.unwrap();
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn requests_in_a_row_have_answers_in_a_row() {
    let server = run(None, true, false);
    let late = "POST /late HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\n\
                Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n\r\n";
    let unread = "GET /who HTTP/1.1\nHost: x\nContent-Length: 5\n\nhello";
    let last = "GET /host HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let answers = said(&server, format!("{late}{unread}{last}").as_bytes(), false).await;
    let found = ["HTTP/1.1 100 Continue\n\nHTTP/1.1 200 OK\n", "\n\n2HTTP/1.1 200 OK\n"];
    assert!(answers.starts_with(found[0]) && answers.contains(found[1]), "{answers}");
    assert!(answers.contains("- falseHTTP/1.1 200 OK\n") && answers.ends_with("\n\nhost x"));
    server.stop().await;
}

#[tokio::test]
async fn a_large_body_that_nobody_reads_ends_the_connection() {
    let server = run(None, true, false);
    let head = "GET /who HTTP/1.1\r\nHost: x\r\nContent-Length: 300000\r\n\r\n";
    let answer = said(&server, &[head.as_bytes(), &[b'x'; 300_000]].concat(), false).await;
    assert!(answer.contains("\nConnection: close\n") && answer.ends_with("- false"), "{answer}");
    server.stop().await;
}

#[tokio::test]
async fn a_response_that_names_a_runtime_is_written_there_and_ends_the_connection() {
    let server = run(None, true, false);
    let answer = said(&server, b"GET /elsewhere HTTP/1.1\r\nHost: x\r\n\r\n", false).await;
    assert!(answer.ends_with("\n\n9\nelsewhere\n0\n\n"), "{answer}");
}
