//! A minimal HTTP server that parses its requests, and a minimal client.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use crate::fixtures::{self, header, ok, read_request, serve_at};

/// The whole response to a GET request for `path`, with its head.
pub fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let (mut stream, mut response) = (TcpStream::connect(address)?, Vec::new());
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    stream.read_to_end(&mut response)?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

/// Responds to each complete request at a free port of `ip`, in this thread's network. Unlike a
/// [`Server`], it keeps no requests.
///
/// After an empty response, the server stays silent until the client disconnects.
pub fn serve(
    ip: Ipv4Addr,
    respond: impl Fn(Request) -> String + Send + Sync + 'static,
) -> SocketAddr {
    let count = AtomicUsize::new(0);
    serve_at(&format!("{ip}:0"), move |mut stream| {
        if let Some(request) = Request::read(&stream, &count) {
            let _ = match respond(request).as_bytes() {
                [] => stream.read(&mut [0]).map(drop),
                response => stream.write_all(response),
            };
        }
    })
}

/// A complete request. It dereferences to its whole text.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// "GET /v1/targets?limit=1".
    pub line: String,
    /// The request line and the headers, as they were sent.
    pub head: String,
    /// The body, which must be UTF-8.
    pub body: String,
    /// Its position among the requests to its server, from 1.
    pub number: usize,
    text: String,
}

impl Request {
    /// `None` if the request is incomplete, because its sender may have been killed.
    fn read(mut stream: &TcpStream, count: &AtomicUsize) -> Option<Self> {
        let text = read_request(&mut stream);
        let (head, body) = text.split_at(text.find("\r\n\r\n")? + 4);
        let length = header(head, "Content-Length").parse().unwrap_or(0);
        Some(Self {
            line: head.split_once(" HTTP/1.")?.0.to_owned(),
            head: head.to_owned(),
            body: body.get(..length)?.to_owned(),
            number: count.fetch_add(1, Ordering::SeqCst) + 1,
            text,
        })
    }

    /// The value of the first header with this name, in any case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find_map(|(key, value)| key.eq_ignore_ascii_case(name).then_some(value))
    }
}

impl Deref for Request {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

/// Records requests, and responds to each with the result of a function, until the process exits.
pub struct Server {
    pub address: SocketAddr,
    /// Without a final slash.
    pub url: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Server {
    /// Starts a server on loopback.
    pub fn start(respond: impl Fn(&Request) -> String + Send + Sync + 'static) -> Self {
        Self::start_on(Ipv4Addr::LOCALHOST, respond)
    }

    /// A server that responds to every request with status 200.
    pub fn accepting() -> Self {
        Self::start(|_| ok(""))
    }

    /// Starts a server at `ip`, in this thread's network.
    pub fn start_on(
        ip: Ipv4Addr,
        respond: impl Fn(&Request) -> String + Send + Sync + 'static,
    ) -> Self {
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        let log = Arc::clone(&requests);
        let address = serve(ip, move |request| {
            let response = respond(&request);
            log.lock().expect("no panic").push(request);
            response
        });
        Self {
            address,
            url: format!("http://{address}"),
            requests,
        }
    }

    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().expect("no panic").clone()
    }

    pub fn last(&self) -> Request {
        self.requests().pop().expect("a request has arrived")
    }
}

/// A [`fixtures::response`] with a content type, which announces that its connection closes.
pub fn response(status: u16, content_type: &str, body: impl ToString) -> String {
    let headers = format!("Content-Type: {content_type}\r\nConnection: close\r\n");
    fixtures::response(status, &headers, &body.to_string())
}

/// A response without a body.
pub fn empty(status: u16) -> String {
    response(status, "text/plain", "")
}

/// A response with status 200 and a JSON body.
pub fn json(body: impl ToString) -> String {
    response(200, "application/json", body)
}
