//! A server on loopback that plays an S3 bucket with Object Lock, a container's credential agent,
//! the instance metadata service, and a proxy that refuses to tunnel.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

const ROLES: &str = "/latest/meta-data/iam/security-credentials/";

pub struct Mock {
    pub url: String,
    pub state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub struct State {
    pub objects: BTreeMap<String, Vec<u8>>,
    /// The request line and headers of each request so far.
    pub requests: Vec<String>,
    /// The first put of each name gets 409.
    conflicted: BTreeSet<String>,
}

impl Mock {
    pub fn start() -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(State::default()));
        let shared = state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let _ = serve(stream, &shared);
            }
        });
        Mock { url, state }
    }
}

fn serve(stream: TcpStream, state: &Mutex<State>) -> std::io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > "\r\n".len() {}
    let mut body = vec![0; header(&head, "content-length").parse().unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let (status, body) = state.lock().respond(&head, body);
    let length = body.len();
    let range = format!("bytes 0-{}/{length}", length.saturating_sub(1));
    let head = format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {length}\r\n\
         content-range: {range}\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n"
    );
    reader.get_mut().write_all(&[head.as_bytes(), &body].concat())
}

fn header<'a>(head: &'a str, name: &str) -> &'a str {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
}

fn credentials(id: &str) -> Vec<u8> {
    let expiration = "2999-01-01T00:00:00Z";
    let json = serde_json::json!(
        {"AccessKeyId": id, "SecretAccessKey": "s", "Token": "t", "Expiration": expiration}
    );
    json.to_string().into()
}

impl State {
    fn respond(&mut self, head: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        self.requests.push(head.to_owned());
        let mut words = head.split(' ');
        let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let has_session = header(head, "x-aws-ec2-metadata-token") == "session";
        let status = match (method, path) {
            ("GET", "/container") if header(head, "authorization") == "sesame" => {
                return (200, credentials("container"));
            }
            ("GET", "/newline") => return (200, credentials("a\nb")),
            ("PUT", "/latest/api/token") => return (200, "session\n".into()),
            ("GET", ROLES) if has_session => return (200, "role\n".into()),
            ("GET", _) if has_session && path == format!("{ROLES}role") => {
                return (200, credentials("instance"));
            }
            ("GET", _) if path.starts_with("/bucket?") => return (200, self.list(path).into()),
            _ if path.starts_with("/gone") => return (404, "<Code>NoSuchBucket</Code>".into()),
            _ if !path.starts_with("/bucket/") => 403,
            ("PUT", _) => self.put(head, path, body),
            ("GET" | "HEAD", _) => match self.objects.get(path) {
                Some(object) if header(head, "range").is_empty() => return (200, object.clone()),
                Some(object) => return (206, object.clone()),
                None => 404,
            },
            _ => 501,
        };
        (status, Vec::new())
    }

    fn put(&mut self, head: &str, path: &str, body: Vec<u8>) -> u16 {
        if header(head, "x-amz-checksum-sha256") != BASE64_STANDARD.encode(digest(&SHA256, &body)) {
            400
        } else if self.conflicted.insert(path.to_owned()) {
            409
        } else if self.objects.contains_key(path) {
            412
        } else {
            self.objects.insert(path.to_owned(), body);
            200
        }
    }

    /// Lists the names directly below a prefix, all as common prefixes.
    fn list(&self, query: &str) -> String {
        let prefix = query.split(['?', '&']).find_map(|pair| pair.strip_prefix("prefix="));
        let prefix = prefix.unwrap_or_default().replace("%2F", "/");
        let below = self.objects.keys().filter_map(|key| {
            key.strip_prefix("/bucket/")?.strip_prefix(&prefix)?.split('/').next()
        });
        let entry =
            |name| format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>");
        let entries: BTreeSet<String> = below.map(entry).collect();
        format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(entries))
    }
}
