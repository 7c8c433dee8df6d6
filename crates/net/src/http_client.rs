//! One HTTP request to a server that is no target, and what came of it.
//!
//! It matters whether the sink can have heard: what fails before the request is written was heard by
//! nobody. Addresses that worked are kept, because an outage may take the name server with it.

pub mod route;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use base::Duration;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use health::alerting::Answer;
use hyper::body::Body as _;
use hyper::client::conn::http1;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::response::Parts;
use hyper::{Method, Request};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use crate::tls;

pub use route::{Proxy, Route};

/// How much of an answer is read, in bytes: an error says what is wrong in its first lines.
const ANSWER_MAX: usize = 16 << 10;
/// One of several addresses that does not answer leaves time for the next.
const CONNECT: Duration = Duration::from_secs(3);
/// Looking a name up takes no longer; then the addresses of the last time are used.
const LOOK_UP: Duration = Duration::from_secs(2);
/// How long a sink has for the body of its response. A body that never ends does not undo a 200.
const BODY_WAIT: Duration = Duration::from_secs(3);

/// A request. It has no `Debug`, because every part can hold a secret.
#[derive(Clone)]
pub struct HttpRequest {
    pub method: Method,
    pub url: Url,
    pub headers: Vec<(String, String)>,
    /// The type of the body; empty without one.
    pub kind: &'static str,
    pub body: Vec<u8>,
    pub route: Route,
}

/// What requests share.
pub struct HttpClient {
    tls: Arc<ClientConfig>,
    /// Where names led when they could last be looked up.
    known: Mutex<HashMap<(String, u16), Vec<SocketAddr>>>,
}

impl HttpClient {
    pub fn new() -> Self {
        Self {
            tls: tls::trust::machine_trust(),
            known: Mutex::default(),
        }
    }

    /// A sink's response, or whether the request may have arrived. The caller enforces the timeout.
    pub async fn send(&self, post: &HttpRequest) -> Result<(Parts, Vec<u8>), Answer> {
        let begun = self.begin(post).await;
        let (stream, request) = begun.map_err(|why| Answer::Refused(why.into()))?;
        let response = exchange(stream, request, ANSWER_MAX, BODY_WAIT).await;
        response.map_err(|why| Answer::Lost(why.into()))
    }

    /// The head of the answer, and at most `max` bytes of its body; the caller sees to the deadline.
    pub async fn fetch(&self, post: &HttpRequest, max: usize) -> Result<(Parts, Vec<u8>), String> {
        let (stream, request) = self.begin(post).await?;
        exchange(stream, request, max, Duration::MAX).await
    }

    /// A connection on which the request can be sent. Nobody has heard of it yet.
    async fn begin(
        &self,
        post: &HttpRequest,
    ) -> Result<(Box<dyn Stream>, Request<String>), String> {
        let (url, route) = (&post.url, &post.route);
        let Some(proxy) = route.proxy_for(url) else {
            let request = request(post, None)?;
            let stream = self.connect(url).await?;
            return Ok((self.secured(url, stream, route).await?, request));
        };
        let is_told = route::is_told_urls(&proxy, url);
        let request = request(post, is_told.then_some(&proxy))?;
        let stream = self.to_proxy(&proxy).await?;
        if is_told {
            return Ok((stream, request));
        }
        let stream = route::tunnel(proxy, stream, url.clone()).await?;
        Ok((self.secured(url, stream, route).await?, request))
    }

    async fn to_proxy(&self, proxy: &Intercept) -> Result<Box<dyn Stream>, String> {
        let url = proxy.uri().to_string();
        let url: Url = url.parse().map_err(|_| "the proxy has no URL")?;
        let stream = match self.connect(&url).await {
            Ok(stream) => self.secured(&url, stream, &Route::default()).await,
            Err(why) => Err(why),
        };
        stream.map_err(|why| format!("the proxy: {why}"))
    }

    /// The same connection, with TLS if the URL wants it.
    async fn secured(
        &self,
        url: &Url,
        stream: Box<dyn Stream>,
        route: &Route,
    ) -> Result<Box<dyn Stream>, String> {
        if url.scheme() != "https" {
            return Ok(stream);
        }
        let host = url.host_str().unwrap_or_default();
        let tls = route.tls.as_ref();
        let name = tls
            .and_then(|tls| tls.server_name.as_deref())
            .unwrap_or(host);
        let name = name.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| format!("'{name}' can't have a certificate"))?;
        let config = match tls {
            Some(tls) => tls::client_config(tls)?,
            None => Arc::clone(&self.tls),
        };
        let stream = TlsConnector::from(config).connect(name, stream).await;
        let stream = stream.map_err(|error| format!("TLS: {error}"))?;
        Ok(Box::new(stream))
    }

    async fn connect(&self, url: &Url) -> Result<Box<dyn Stream>, String> {
        let host = url.host_str().ok_or("the URL has no host")?;
        // That of SOCKS, if it is none that everybody knows.
        let port = url.port_or_known_default().unwrap_or(1080);
        let mut last = format!("'{host}' has no address");
        for address in self.look_up(host, port).await? {
            match tokio::time::timeout(CONNECT, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => return Ok(Box::new(stream)),
                Ok(Err(error)) => last = format!("{address}: {error}"),
                Err(_) => last = format!("{address}: no answer within {CONNECT:?}"),
            }
        }
        Err(last)
    }

    async fn look_up(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let found = tokio::time::timeout(LOOK_UP, tokio::net::lookup_host((host, port))).await;
        let why = match found {
            Ok(Ok(addresses)) => {
                let addresses: Vec<SocketAddr> = addresses.collect();
                self.known()
                    .insert((host.to_owned(), port), addresses.clone());
                return Ok(addresses);
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the name server does not answer".to_owned(),
        };
        let known = self.known().get(&(host.to_owned(), port)).cloned();
        known.ok_or_else(|| format!("'{host}' can't be looked up: {why}"))
    }

    fn known(&self) -> std::sync::MutexGuard<'_, HashMap<(String, u16), Vec<SocketAddr>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection, plain or not.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// The response, with at most `max` bytes of its body that arrive within `body_wait`.
async fn exchange(
    stream: Box<dyn Stream>,
    request: Request<String>,
    max: usize,
    body_wait: Duration,
) -> Result<(Parts, Vec<u8>), String> {
    let failed = |error| format!("no response: {error}");
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(failed)?;
    // Dropping the set closes the connection, also when the caller times out.
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(connection);
    let (head, body) = sender
        .send_request(request)
        .await
        .map_err(failed)?
        .into_parts();
    let mut bytes = Vec::new();
    let _ = tokio::time::timeout(body_wait, read(body, max, &mut bytes)).await;
    Ok((head, bytes))
}

/// The request as it is sent, or as a proxy is told of it.
fn request(post: &HttpRequest, told: Option<&Intercept>) -> Result<Request<String>, String> {
    let url = &post.url;
    let from = match told {
        Some(_) => Position::BeforeHost,
        None => Position::BeforePath,
    };
    let origin = told.map_or("", |_| "http://");
    let path = format!("{origin}{}", &url[from..Position::AfterQuery]);
    let host = url.host_str().unwrap_or_default();
    let host = url
        .port()
        .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    let agent = concat!("roundsman/", env!("CARGO_PKG_VERSION"));
    let mut request = Request::builder()
        .method(post.method.clone())
        .uri(path)
        .header(header::HOST, host)
        .header(header::USER_AGENT, agent);
    let headers = request.headers_mut().ok_or("the URL can't be asked for")?;
    if !post.kind.is_empty() {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(post.kind));
    }
    if post.method == Method::POST {
        // Some servers respond with 411 to an empty POST without it.
        headers.insert(header::CONTENT_LENGTH, post.body.len().into());
    }
    if let Some(login) = login(url) {
        headers.insert(header::AUTHORIZATION, login);
    }
    if let Some(login) = told.and_then(Intercept::basic_auth) {
        headers.insert(header::PROXY_AUTHORIZATION, login.clone());
    }
    for (name, value) in &post.headers {
        let name: HeaderName = name
            .parse()
            .map_err(|_| format!("no header is named '{name}'"))?;
        let value = HeaderValue::from_str(value);
        headers.insert(
            name.clone(),
            value.map_err(|_| format!("the value of '{name}' can't be sent"))?,
        );
    }
    let body = String::from_utf8_lossy(&post.body).into_owned();
    request.body(body).map_err(|error| error.to_string())
}

/// `https://user:password@host/` asks with both.
fn login(url: &Url) -> Option<HeaderValue> {
    if url.username().is_empty() && url.password().is_none() {
        return None;
    }
    let plain = |text| percent_decode_str(text).collect::<Vec<u8>>();
    let (user, password) = (plain(url.username()), plain(url.password().unwrap_or("")));
    let both = STANDARD.encode([&user[..], b":", &password[..]].concat());
    let mut value = HeaderValue::from_str(&format!("Basic {both}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}

async fn read(mut body: hyper::body::Incoming, max: usize, bytes: &mut Vec<u8>) {
    while bytes.len() < max {
        let frame = std::future::poll_fn(|cx| std::pin::Pin::new(&mut body).poll_frame(cx)).await;
        match frame {
            Some(Ok(frame)) => bytes.extend(frame.data_ref().into_iter().flat_map(|d| d.iter())),
            Some(Err(_)) | None => break,
        }
    }
    bytes.truncate(max);
}
