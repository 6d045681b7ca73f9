//! One request to a web server that is no member, such as the discovery service: its URL may lack
//! a port, a proxy may stand before it, and it may send on to another.

use super::client::Client;
use super::proxy::Proxy;
use super::tls::{self, TlsInfo};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, LOCATION, PROXY_AUTHORIZATION};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use std::io;
use std::sync::Arc;
use std::time::Duration;

pub use crate::uri::address;

/// Servers that may send on before one has to answer (etcd v3.5.17 `client/v2/client.go`
/// DefaultCheckRedirect).
const REDIRECTS_MAX: usize = 10;
/// Largest answer. A discovery service tells a URL or two for each member.
const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub method: Method,
    pub uri: Uri,
    /// `application/x-www-form-urlencoded`; empty for none.
    pub form: String,
    /// The whole answer must be there after this time.
    pub wait: Duration,
}

/// What came back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// See the module. Certificates are checked against the system's roots.
pub struct Web {
    connector: tls::Connector,
    proxy: Option<Proxy>,
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, text)
}

impl Web {
    /// `proxy` may be empty; the environment's is not used.
    pub fn new(proxy: &str) -> io::Result<Web> {
        Web::trusting(TlsInfo::default(), proxy)
    }

    /// [`Web::new`], with TLS of one's own.
    pub fn trusting(info: TlsInfo, proxy: &str) -> io::Result<Web> {
        let proxy = (!proxy.is_empty()).then(|| Proxy::parse(proxy)).transpose()?;
        Ok(Web { connector: tls::Connector::new(Arc::new(info), Vec::new()), proxy })
    }

    /// Asks, and goes on to where it is sent.
    pub async fn ask(&self, question: &Question) -> io::Result<Answer> {
        let answer = async {
            let mut uri = question.uri.clone();
            for _ in 0..=REDIRECTS_MAX {
                let answer = self.ask_at(question, &uri).await?;
                if !answer.status.is_redirection() {
                    return Ok(answer);
                }
                uri = next(&uri, answer.headers.get(LOCATION))?;
            }
            Err(io::Error::other("client: too many redirects"))
        };
        tokio::time::timeout(question.wait, answer).await.unwrap_or_else(|_| {
            Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time".to_owned()))
        })
    }

    async fn ask_at(&self, question: &Question, uri: &Uri) -> io::Result<Answer> {
        let address = address(uri)?;
        let mut target = uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let mut headers = HeaderMap::new();
        let io = match &self.proxy {
            None => self.connector.connect(&address).await?,
            Some(proxy) if address.is_tls() => proxy.tunnel(&self.connector, &address).await?,
            Some(proxy) => {
                target = format!("{address}{target}");
                headers.extend(proxy.authorization.clone().map(|who| (PROXY_AUTHORIZATION, who)));
                self.connector.connect(&proxy.url).await?
            }
        };
        let mut request = Request::builder()
            .method(question.method.clone())
            .uri(target)
            .header(HOST, &address.host)
            .body(Full::new(Bytes::from(question.form.clone())))
            .map_err(io::Error::other)?;
        if !question.form.is_empty() {
            let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
            headers.insert(CONTENT_TYPE, kind);
        }
        request.headers_mut().extend(headers);
        let mut client = Client::over(io).await?;
        let response = client.sender.send_request(request).await.map_err(io::Error::other)?;
        let (head, body) = response.into_parts();
        let body =
            Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(Answer { status: head.status, headers: head.headers, body: body.to_bytes() })
    }
}

/// Where a server sends on to; on itself if it names no other.
fn next(from: &Uri, location: Option<&HeaderValue>) -> io::Result<Uri> {
    let text = location.and_then(|location| location.to_str().ok()).unwrap_or_default();
    let bad = || invalid(format!("location header not valid URL: {text}"));
    let to: Uri = text.parse().map_err(|_| bad())?;
    if to.authority().is_some() {
        return Ok(to);
    }
    let mut parts = from.clone().into_parts();
    parts.path_and_query = to.path_and_query().cloned();
    Uri::from_parts(parts).map_err(|_| bad())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{certs, info, run};
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::mpsc;

    fn question(uri: &str) -> Question {
        let wait = Duration::from_secs(10);
        Question { method: Method::GET, uri: uri.parse().unwrap(), form: String::new(), wait }
    }

    /// Gives these answers, one for each connection; what was asked comes out of the channel. A
    /// 200 to CONNECT is followed by what the host there says.
    async fn server(answers: &[&str]) -> (String, mpsc::UnboundedReceiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (heads, asked) = mpsc::unbounded_channel();
        let answers: Vec<String> = answers.iter().map(|answer| (*answer).to_owned()).collect();
        tokio::spawn(async move {
            for answer in answers {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                while stream.read_line(&mut head).await.unwrap() > 2 {}
                stream.write_all(format!("HTTP/1.1 {answer}\r\n\r\n").as_bytes()).await.unwrap();
                if head.starts_with("CONNECT") && answer.starts_with("200") {
                    let host = head.split_whitespace().nth(1).unwrap();
                    let mut there = TcpStream::connect(host).await.unwrap();
                    tokio::io::copy_bidirectional(&mut stream, &mut there).await.unwrap();
                }
                heads.send(head.to_ascii_lowercase()).unwrap();
            }
        });
        (address, asked)
    }

    const EMPTY: &str = "200 OK\r\ncontent-length: 0";

    #[tokio::test]
    async fn web_goes_where_it_is_sent() {
        let (last, mut last_asked) = server(&[EMPTY]).await;
        let to_last = format!("307 x\r\nlocation: http://{last}/c\r\ncontent-length: 0");
        let within = "302 x\r\nlocation: /b?x=1\r\ncontent-length: 0";
        let (first, mut asked) = server(&[within, &to_last]).await;
        let answer = Web::new("").unwrap().ask(&question(&format!("http://{first}/a"))).await;
        assert_eq!(answer.unwrap().status, StatusCode::OK);
        assert!(asked.recv().await.unwrap().starts_with("get /a http/1.1"));
        assert!(asked.recv().await.unwrap().starts_with("get /b?x=1 http/1.1"));
        assert!(last_asked.recv().await.unwrap().starts_with("get /c http/1.1"));
        let (circle, _asked) = server(&[within; REDIRECTS_MAX + 1]).await;
        let error = Web::new("").unwrap().ask(&question(&format!("http://{circle}/a"))).await;
        assert_eq!(error.unwrap_err().to_string(), "client: too many redirects");
    }

    #[tokio::test]
    async fn web_asks_through_a_proxy() {
        let (proxy, mut asked) = server(&[EMPTY, "403 Forbidden"]).await;
        let web = Web::new(&format!("me:secret@{proxy}")).unwrap();
        web.ask(&question("http://there.invalid/a")).await.unwrap();
        let head = asked.recv().await.unwrap();
        assert!(head.starts_with("get http://there.invalid:80/a http/1.1"), "{head}");
        assert!(head.contains("proxy-authorization: basic bwu6c2vjcmv0"), "{head}");
        let error = web.ask(&question("https://there.invalid/a")).await.unwrap_err();
        assert_eq!(error.to_string(), "the proxy answers 403 Forbidden");
        let head = asked.recv().await.unwrap();
        assert!(head.starts_with("connect there.invalid:443 http/1.1"), "{head}");
        assert!(head.contains("proxy-authorization: basic bwu6c2vjcmv0"), "{head}");
    }

    #[tokio::test]
    async fn web_has_tls_with_the_server_behind_a_proxy() {
        let (dir, _ca) = certs();
        let there = run(Some(info(dir.path(), "server", None)), false, false);
        let (proxy, _asked) = server(&["200 OK"]).await;
        let trusted = info(dir.path(), "client", Some("ca"));
        let web = Web::trusting(trusted, &format!("http://{proxy}")).unwrap();
        let answer = web.ask(&question(&format!("https://{}/who", there.addr))).await.unwrap();
        assert_eq!(answer.body, "- true");
        there.stop().await;
    }
}
