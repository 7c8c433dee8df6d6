//! Blocking requests from the CLI to a node. They use no proxy and follow no redirect.

use std::error::Error as _;
use std::io::{self, Read};
use std::sync::LazyLock;

use base::Duration;
use hyper::body::Bytes;
use hyper::http::uri::InvalidUri;
use rustls::pki_types::ServerName;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use url::Url;

use super::{HttpClient, HttpRequest, Route, Stream, StreamedBody};
use super::{raw_response, request, start_tls};
use crate::{Alpn, Tls, tls};

pub use hyper::{Method, StatusCode};

/// Includes the lookup and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a body may pause. The event stream sends comments more often.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A request. It has no `Debug`, because its headers hold the token.
pub struct Request {
    method: Method,
    base: String,
    path: String,
    headers: Vec<(String, String)>,
    json: Option<Vec<u8>>,
    timeout: Duration,
    verifies: bool,
}

/// Why there is no response.
#[derive(Debug)]
pub enum Error {
    /// The connection failed, ended or timed out.
    Unreachable(String),
    /// The server's certificate was rejected. The text includes the remedy.
    Certificate(String),
    NotHttp(String),
}

/// A response, whose body is read as it arrives.
pub struct Response {
    pub status: StatusCode,
    body: StreamedBody,
    unread: Bytes,
    runtime: Runtime,
}

impl Request {
    /// A request for the encoded `path` below the URL `base`. The response must begin within `timeout`.
    pub fn new(method: Method, base: &str, path: &str, timeout: Duration) -> Self {
        Self {
            method,
            base: base.to_owned(),
            path: path.to_owned(),
            headers: Vec::new(),
            json: None,
            timeout,
            verifies: true,
        }
    }

    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    #[must_use]
    pub fn json(mut self, json: Vec<u8>) -> Self {
        self.json = Some(json);
        self
    }

    /// Accepts any certificate.
    #[must_use]
    pub fn unverified(mut self) -> Self {
        self.verifies = false;
        self
    }

    /// Blocks until the head of the response has arrived.
    pub fn send(self) -> Result<Response, Error> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(unreachable)?;
        let response = runtime.block_on(async { timeout(self.timeout, self.exchange()).await });
        let (status, body) = response.map_err(|_| unreachable("timed out"))??;
        Ok(Response {
            status,
            body,
            unread: Bytes::new(),
            runtime,
        })
    }

    async fn exchange(self) -> Result<(StatusCode, StreamedBody), Error> {
        let url = Url::parse(&self.base).map_err(unreachable)?;
        let stream = timeout(CONNECT_TIMEOUT, connect(&url, self.verifies)).await;
        let stream = stream.map_err(|_| unreachable("timed out"))??;

        // As a part of `url`, the encoded name `..` would remove the segment before it.
        let target = format!("{}{}", url.path().trim_end_matches('/'), self.path);
        let outgoing = HttpRequest {
            method: self.method,
            url,
            headers: self.headers,
            kind: self.json.as_ref().map_or("", |_| "application/json"),
            body: self.json.unwrap_or_default(),
            route: Route::default(),
        };
        let mut request = request(&outgoing, None).map_err(unreachable)?;
        *request.uri_mut() = target.parse().map_err(unreachable::<InvalidUri>)?;

        match raw_response(stream, request).await {
            Ok((head, body)) => Ok((head.status, body)),
            Err(error) if error.is_parse() => Err(Error::NotHttp(error.to_string())),
            Err(error) => Err(unreachable(error.source().unwrap_or(&error))),
        }
    }
}

async fn connect(url: &Url, verifies: bool) -> Result<Box<dyn Stream>, Error> {
    static TLS: LazyLock<Result<TlsConnector, String>> =
        LazyLock::new(|| tls::cli::config().map(TlsConnector::from));

    // The error starts with the address or name, which the caller already shows.
    let cause = |why: String| unreachable(why.split_once(": ").map_or(&*why, |it| it.1));
    let stream = HttpClient::without_roots().connect(url).await;
    let stream = stream.map_err(cause)?;
    if url.scheme() != "https" {
        return Ok(stream);
    }

    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    if !verifies {
        let options = Tls {
            verify: false,
            ..Tls::default()
        };
        let secured = start_tls(stream, host, Some(&options), Alpn::None).await;
        return secured.map_err(unreachable);
    }
    let name = ServerName::try_from(host.to_owned()).map_err(unreachable)?;
    let connector = TLS.as_ref().map_err(unreachable)?;
    match connector.connect(name, stream).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => {
            Err(tls::cli::rejection(&error).map_or_else(|| unreachable(error), Error::Certificate))
        }
    }
}

fn unreachable<Why: ToString>(why: Why) -> Error {
    Error::Unreachable(why.to_string())
}

impl Read for Response {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let chunk = async { timeout(READ_TIMEOUT, self.body.chunk()).await };
            let chunk = self.runtime.block_on(chunk).map_err(io::Error::from)?;
            match chunk.map_err(io::Error::other)? {
                Some(chunk) => self.unread = chunk,
                None => return Ok(0),
            }
        }
        let part = self.unread.split_to(self.unread.len().min(buffer.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::{TcpListener, TcpStream};
    use std::sync::mpsc::channel;
    use std::time::Instant;

    use super::*;

    /// A request to a server that calls `respond` with the request's head.
    fn to(respond: impl FnOnce(String, BufReader<TcpStream>) + Send + 'static) -> Request {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let base = format!("http://{}/up", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).unwrap() > 2 {}
            respond(head, stream);
        });
        Request::new(Method::POST, &base, "/%2E%2E", Duration::from_secs(10))
    }

    fn write(stream: &mut BufReader<TcpStream>, text: &str) {
        stream.get_mut().write_all(text.as_bytes()).unwrap();
    }

    #[test]
    fn the_path_is_sent_as_it_is_and_a_truncated_stream_is_an_error() {
        let (proceed, proceeds) = channel::<()>();
        let request = to(move |head, mut stream| {
            assert!(head.starts_with("POST /up/%2E%2E HTTP/1.1"), "{head}");
            write(
                &mut stream,
                "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n",
            );
            let _ = proceeds.recv();
        });
        let mut response = request.send().unwrap();
        let mut byte = [0];
        for expected in [b"a", b"b"] {
            response.read_exact(&mut byte).unwrap();
            assert_eq!(&byte, expected);
        }
        drop(proceed);
        assert!(response.read(&mut byte).is_err());
    }

    #[test]
    fn an_upload_waits_until_the_server_asks_for_it() {
        let upload = |request: Request| {
            let request = request.header("Expect", "100-continue");
            request.json(b"[1]".to_vec()).send().unwrap().status
        };
        let rejected = to(|_, mut stream| {
            let wait = Some(Duration::from_millis(200));
            stream.get_ref().set_read_timeout(wait).unwrap();
            assert!(stream.fill_buf().is_err(), "the body was sent");
            write(&mut stream, "HTTP/1.1 401 No\r\ncontent-length: 0\r\n\r\n");
        });
        assert_eq!(upload(rejected), StatusCode::UNAUTHORIZED);

        for interim in ["HTTP/1.1 100 Continue\r\n\r\n", ""] {
            let accepted = to(move |_, mut stream| {
                write(&mut stream, interim);
                let asked = Instant::now();
                stream.read_exact(&mut [0; 3]).unwrap();
                assert!(interim.is_empty() || asked.elapsed() < Duration::from_millis(800));
                write(&mut stream, "HTTP/1.1 204 No Content\r\n\r\n");
            });
            assert_eq!(upload(accepted), StatusCode::NO_CONTENT);
        }
    }

    #[test]
    fn another_protocol_and_silence_are_told_apart() {
        let ssh = to(|_, mut stream| write(&mut stream, "SSH-2.0-x\r\n"));
        assert!(matches!(ssh.send(), Err(Error::NotHttp(_))));
        let mut silent = to(|_, mut stream| drop(stream.read(&mut [0])));
        silent.timeout = Duration::from_millis(100);
        assert!(matches!(silent.send(), Err(Error::Unreachable(why)) if why == "timed out"));
    }
}
