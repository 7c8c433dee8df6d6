//! A minimal HTTP server. The web tests of `agent` include this file too.

#![allow(dead_code, reason = "each test binary uses only a part")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// Listens on a free port in this thread's network, and runs `serve` on a thread per connection.
pub(crate) fn listen(
    ip: Ipv4Addr,
    serve: impl Fn(&TcpStream) + Send + Sync + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind((ip, 0)).expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let serve = Arc::new(serve);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = Arc::clone(&serve);
            thread::spawn(move || serve(&stream));
        }
    });
    address
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Request {
    /// "GET /v1/targets?limit=1".
    pub(crate) line: String,
    /// The request line and the headers, as they were sent.
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Request {
    /// `None` if the request is incomplete, because its sender may have been killed.
    fn read(stream: &TcpStream) -> Option<Self> {
        let (mut reader, mut request) = (BufReader::new(stream), Self::default());
        while !request.head.ends_with("\r\n\r\n") {
            reader
                .read_line(&mut request.head)
                .ok()
                .filter(|length| *length > 0)?;
        }
        request.line = request.head.split_once(" HTTP/1.")?.0.to_owned();
        let mut body = vec![
            0;
            request
                .header("content-length")
                .unwrap_or("0")
                .parse()
                .ok()?
        ];
        reader.read_exact(&mut body).ok()?;
        request.body = String::from_utf8(body).ok()?;
        Some(request)
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find_map(|(key, value)| key.eq_ignore_ascii_case(name).then_some(value))
    }
}

/// Records requests, and responds to each with the result of a function, until the process exits.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    /// Without a final slash.
    pub(crate) url: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Server {
    pub(crate) fn start(respond: impl Fn(&Request) -> String + Send + Sync + 'static) -> Self {
        Self::start_on(Ipv4Addr::LOCALHOST, respond)
    }

    pub(crate) fn start_on(
        ip: Ipv4Addr,
        respond: impl Fn(&Request) -> String + Send + Sync + 'static,
    ) -> Self {
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        let log = Arc::clone(&requests);
        let address = listen(ip, move |mut stream| {
            if let Some(request) = Request::read(stream) {
                let response = respond(&request);
                log.lock().expect("no panic").push(request);
                let _ = stream.write_all(response.as_bytes());
            }
        });
        Self {
            address,
            url: format!("http://{address}"),
            requests,
        }
    }

    /// The requests received so far.
    pub(crate) fn requests(&self) -> Vec<Request> {
        self.requests.lock().expect("no panic").clone()
    }
}

pub(crate) fn response(status: u16, content_type: &str, body: impl ToString) -> String {
    let body = body.to_string();
    format!(
        "HTTP/1.1 {status} X\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

/// A response without a body.
pub(crate) fn empty(status: u16) -> String {
    response(status, "text/plain", "")
}

pub(crate) fn json(body: impl ToString) -> String {
    response(200, "application/json", body)
}
