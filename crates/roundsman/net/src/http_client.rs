//! The HTTP client for notifications, discovery and the CLI. Mail uses its connections too.
//!
//! Errors distinguish requests that were never sent from those that may have arrived. Resolved
//! addresses are remembered, because an outage may include the name server.

pub mod cli;
mod connection_test;
mod expect;
pub mod route;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use base::Duration;

use hyper::body::{Body as _, Bytes};
use hyper::client::conn::http1;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::response::Parts;
use hyper::{Method, Request};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use model::alerting::Answer;
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use crate::resolver::lookup_host;
use crate::{Alpn, Guard, Tls, lock, tls, to_base64};

pub use route::{Proxy, Route};

const USER_AGENT: &str = concat!("roundsman/", env!("CARGO_PKG_VERSION"));
/// How many bytes of a sink's response are read. The start is enough to explain an error.
const RESPONSE_MAX: usize = 16 << 10;
/// The timeout per address, which leaves time for the next one.
const CONNECT: Duration = Duration::from_secs(3);
/// How long a lookup may take before the last known addresses are used, if there are any.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a sink has for the body of its response. A body that never ends does not undo a 200.
const BODY_WAIT: Duration = Duration::from_secs(3);

/// A request. It has no `Debug`, because every part can hold a secret.
#[derive(Clone)]
pub struct HttpRequest {
    pub method: Method,
    /// Credentials in the URL are sent with basic authentication.
    pub url: Url,
    pub headers: Vec<(String, String)>,
    /// The content type of the body; empty if there is none.
    pub kind: &'static str,
    pub body: Vec<u8>,
    /// The proxy and TLS settings.
    pub route: Route,
}

/// An HTTP/1.1 client that opens a connection per request.
pub struct HttpClient {
    /// The last known addresses of each host.
    known: Arc<Mutex<Addresses>>,
    may_have_sent: AtomicBool,
    /// Set for a sink that was created through the API.
    guard: Option<Guard>,
}

/// A host label of this length with a digit is taken for a generated, secret one.
const GENERATED_LABEL: usize = 14;

type Addresses = HashMap<(String, u16), Vec<SocketAddr>>;

impl HttpClient {
    /// Loads the system's trusted roots.
    pub fn new() -> Self {
        // A failure during an outage, such as a lack of descriptors, would leave them incomplete.
        tls::trust::system();
        Self::without_roots()
    }

    fn without_roots() -> Self {
        Self {
            known: Arc::default(),
            may_have_sent: AtomicBool::new(false),
            guard: None,
        }
    }

    /// A client for one delivery, which shares this one's addresses.
    #[must_use]
    pub fn for_delivery(&self) -> Self {
        Self {
            known: Arc::clone(&self.known),
            may_have_sent: AtomicBool::new(false),
            guard: self.guard.clone(),
        }
    }

    /// Restricts the client to the addresses that `guard` allows, and denies it this node's files.
    #[must_use]
    pub fn restricted(self, guard: Option<Guard>) -> Self {
        Self { guard, ..self }
    }

    pub const fn is_restricted(&self) -> bool {
        self.guard.is_some()
    }

    /// Fails if the client is restricted and the TLS options name files.
    pub fn check_files(&self, tls: Option<&Tls>) -> Result<(), String> {
        if self.is_restricted() && tls.is_some_and(Tls::reads_files) {
            Err("a sink that was created through the API cannot read files".to_owned())
        } else {
            Ok(())
        }
    }

    /// Notes that from now on the receiver may get the notification.
    pub fn begin_sending(&self) {
        self.may_have_sent.store(true, Relaxed);
    }

    /// Whether a delivery that was interrupted may have reached its receiver.
    pub fn may_have_sent(&self) -> bool {
        self.may_have_sent.load(Relaxed)
    }

    /// A sink's response, or whether the request may have arrived. The caller enforces the timeout.
    pub async fn send(&self, outgoing: &HttpRequest) -> Result<(Parts, Vec<u8>), Answer> {
        let begun = self.begin(outgoing).await;
        let shown = |why: String| self.without_secret_hosts(why, outgoing).into();
        let (stream, request) = begun.map_err(|why| Answer::Refused(shown(why)))?;
        self.begin_sending();
        let response = exchange(stream, request, RESPONSE_MAX, BODY_WAIT).await;
        response.map_err(|why| Answer::Lost(shown(why)))
    }

    /// An error about `outgoing`, without the secret parts of the names of its server and proxy.
    pub fn without_secret_hosts(&self, why: String, outgoing: &HttpRequest) -> String {
        let why = self.without_secret_host(why, outgoing.url.host_str().unwrap_or_default());
        let proxy = outgoing.route.server_for(&outgoing.url);
        self.without_secret_host(why, &proxy.unwrap_or_default())
    }

    /// The API hides a sink's host name if it has a generated label, so errors must hide that label.
    fn without_secret_host(&self, why: String, host: &str) -> String {
        let is_secret = |label: &&str| {
            self.is_restricted()
                && label.len() >= GENERATED_LABEL
                && label.contains(|c: char| c.is_ascii_digit())
        };
        let labels = host.split(['.', ':']).filter(is_secret);
        labels.fold(why, |why, label| why.replace(label, model::redact::HIDDEN))
    }

    /// The response head and at most `max` bytes of the body. The caller enforces the timeout.
    pub async fn fetch(
        &self,
        outgoing: &HttpRequest,
        max: usize,
    ) -> Result<(Parts, Vec<u8>), String> {
        let (stream, request) = self.begin(outgoing).await?;
        exchange(stream, request, max, Duration::MAX).await
    }

    /// The response head and its unread body. The caller enforces the timeout.
    pub async fn stream(&self, outgoing: &HttpRequest) -> Result<(Parts, StreamedBody), String> {
        let (stream, request) = self.begin(outgoing).await?;
        response(stream, request).await
    }

    /// Opens the connection. If this fails, the request was not sent.
    async fn begin(
        &self,
        outgoing: &HttpRequest,
    ) -> Result<(Box<dyn Stream>, Request<String>), String> {
        let url = &outgoing.url;
        let route = &outgoing.route;
        self.check_files(route.tls.as_ref())?;

        let Some(proxy) = route.proxy_for(url) else {
            let request = request(outgoing, None)?;
            let stream = self.connect(url).await?;
            return Ok((secured(url, stream, route).await?, request));
        };

        let is_told = route::forwards_requests(&proxy, url);
        let request = request(outgoing, is_told.then_some(&proxy))?;
        self.check_proxied(url).await?;
        let stream = match route.proxy {
            // The node's operator chose this proxy, so it may have any address.
            Proxy::FromEnvironment => self.for_delivery().restricted(None).to_proxy(&proxy).await,
            _ => self.to_proxy(&proxy).await,
        }?;
        if is_told {
            return Ok((stream, request));
        }

        let mut destination = url.clone();
        // Unlike with `socks5h`, the client resolves the name.
        if proxy.uri().scheme_str() == Some("socks5") {
            let found = self.resolve(url.host_str().unwrap_or_default(), 0).await?;
            let found = self.allowed_of(found)?;
            let replaced = destination.set_ip_host(found[0].ip());
            replaced.map_err(|()| "the URL has no host")?;
        }

        let stream = route::tunnel(proxy, stream, destination).await?;
        Ok((secured(url, stream, route).await?, request))
    }

    /// A proxy may choose any address of the destination, so the guard must allow all of them.
    async fn check_proxied(&self, url: &Url) -> Result<(), String> {
        let Some(guard) = &self.guard else {
            return Ok(());
        };
        let found = self.resolve(url.host_str().unwrap_or_default(), 0).await;
        let found = found.map_err(|why| {
            format!("{why}; if only the proxy can resolve it, define the sink in the config file")
        })?;
        Ok(found.iter().try_for_each(|it| guard.check(it.ip()))?)
    }

    fn allowed_of(&self, addresses: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, String> {
        match &self.guard {
            Some(guard) => Ok(guard.allowed_of(addresses)?),
            None => Ok(addresses),
        }
    }

    async fn to_proxy(&self, proxy: &Intercept) -> Result<Box<dyn Stream>, String> {
        let url = proxy.uri().to_string();
        let url: Url = url.parse().map_err(|_| "the proxy URL is invalid")?;
        let stream = match self.connect(&url).await {
            Ok(stream) => secured(&url, stream, &Route::default()).await,
            Err(why) => Err(why),
        };
        stream.map_err(|why| format!("cannot connect to the proxy: {why}"))
    }

    async fn connect(&self, url: &Url) -> Result<Box<dyn Stream>, String> {
        let host = url.host_str().ok_or("the URL has no host")?;
        // Only SOCKS URLs lack a known default port.
        let port = url.port_or_known_default().unwrap_or(1080);
        Ok(Box::new(self.connect_to(host, port).await?))
    }

    /// Connects to the first address of `host` that accepts.
    pub async fn connect_to(&self, host: &str, port: u16) -> Result<TcpStream, String> {
        let mut last = format!("'{host}' has no address");
        for address in self.allowed_of(self.resolve(host, port).await?)? {
            match tokio::time::timeout(CONNECT, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => last = format!("{address}: {error}"),
                Err(_) => last = format!("{address}: no response within {CONNECT:?}"),
            }
        }
        Err(last)
    }

    /// The addresses of `host`, or the last known ones if the lookup fails; at least one.
    async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
        let key = (host.to_owned(), port);
        let known = lock(&self.known).get(&key).cloned();
        let lookup = lookup_host(host, port);
        let found = match known {
            None => (lookup.await).map_err(|why| format!("cannot resolve '{host}': {why}"))?,
            Some(known) => match tokio::time::timeout(RESOLVE_TIMEOUT, lookup).await {
                Ok(Ok(found)) => found,
                _ => return Ok(known),
            },
        };
        lock(&self.known).insert(key, found.clone());
        Ok(found)
    }
}

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for S {}

/// Starts TLS on the connection if the URL requires it.
async fn secured(
    url: &Url,
    stream: Box<dyn Stream>,
    route: &Route,
) -> Result<Box<dyn Stream>, String> {
    if url.scheme() != "https" {
        return Ok(stream);
    }
    let host = url.host_str().unwrap_or_default();
    start_tls(stream, host, route.tls.as_ref(), Alpn::Http).await
}

/// Performs a TLS handshake with `host`. Without options, the system's roots are trusted.
pub async fn start_tls(
    stream: Box<dyn Stream>,
    host: &str,
    options: Option<&Tls>,
    alpn: Alpn,
) -> Result<Box<dyn Stream>, String> {
    let options = options.cloned().unwrap_or_default();
    let name = options.server_name.as_deref().unwrap_or(host);
    let name = name.trim_matches(['[', ']']);
    let name = ServerName::try_from(name.to_owned())
        .map_err(|_| format!("'{name}' is not a valid TLS server name"))?;
    let connector = TlsConnector::from(tls::client_config(&options, alpn)?);
    let stream = connector.connect(name, stream).await.map_err(|error| {
        let explained = tls::error::tls_error(&error).map(|it| it.description());
        format!("TLS: {}", explained.unwrap_or_else(|| error.to_string()))
    })?;
    let version = stream.get_ref().1.protocol_version();
    if options.min_version == Some(tls::options::TlsVersion::V1_3)
        && version != Some(rustls::ProtocolVersion::TLSv1_3)
    {
        return Err("the server chose TLS 1.2, expected at least TLS 1.3".to_owned());
    }
    Ok(Box::new(stream))
}

/// The response, with at most `max` bytes of its body that arrive within `body_wait`.
async fn exchange(
    stream: Box<dyn Stream>,
    request: Request<String>,
    max: usize,
    body_wait: Duration,
) -> Result<(Parts, Vec<u8>), String> {
    let (head, mut body) = response(stream, request).await?;
    let mut bytes = Vec::new();
    let read = async {
        while bytes.len() < max
            && let Ok(Some(chunk)) = body.chunk().await
        {
            bytes.extend_from_slice(&chunk);
        }
    };
    let _ = tokio::time::timeout(body_wait, read).await;
    bytes.truncate(max);
    Ok((head, bytes))
}

/// A response body that is read as it arrives.
pub struct StreamedBody {
    body: hyper::body::Incoming,
    /// Dropping the set closes the connection, also when the caller times out.
    _connection: JoinSet<hyper::Result<()>>,
}

impl StreamedBody {
    /// The next part, or `None` at the end. A truncated body is an error.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, String> {
        let frame = std::future::poll_fn(|cx| std::pin::Pin::new(&mut self.body).poll_frame(cx));
        let frame = frame.await.transpose();
        let frame = frame.map_err(|error| format!("incomplete response: {error}"))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// The rest of the body. More than `max` bytes are an error.
    pub async fn read_to_end(&mut self, max: usize) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            if bytes.len() + chunk.len() > max {
                return Err(format!("the response is larger than {max} bytes"));
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }
}

/// Sends a GET request over an open connection, such as a Unix socket. The caller enforces the timeout.
pub async fn get(
    stream: Box<dyn Stream>,
    host: &str,
    path: &str,
) -> Result<(Parts, StreamedBody), String> {
    let request = Request::get(path)
        .header(header::HOST, host)
        .header(header::USER_AGENT, USER_AGENT)
        .header(header::CONNECTION, "close");
    let request = request
        .body(String::new())
        .map_err(|error| error.to_string())?;
    response(stream, request).await
}

async fn response(
    stream: Box<dyn Stream>,
    request: Request<String>,
) -> Result<(Parts, StreamedBody), String> {
    let response = raw_response(stream, request).await;
    response.map_err(|error| format!("no response: {error}"))
}

async fn raw_response(
    stream: Box<dyn Stream>,
    request: Request<String>,
) -> hyper::Result<(Parts, StreamedBody)> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let mut tasks = JoinSet::new();
    tasks.spawn(connection);
    let request = expect::honour(request);
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = StreamedBody {
        body,
        _connection: tasks,
    };
    Ok((head, body))
}

/// Builds the request. It has an absolute URL if a proxy forwards it.
fn request(
    outgoing: &HttpRequest,
    forwarder: Option<&Intercept>,
) -> Result<Request<String>, String> {
    let url = &outgoing.url;
    let from = match forwarder {
        Some(_) => Position::BeforeHost,
        None => Position::BeforePath,
    };
    let origin = forwarder.map_or("", |_| "http://");
    let path = format!("{origin}{}", &url[from..Position::AfterQuery]);
    let host = &url[Position::BeforeHost..Position::AfterPort];

    let mut request = Request::builder()
        .method(outgoing.method.clone())
        .uri(path)
        .header(header::HOST, host)
        .header(header::USER_AGENT, USER_AGENT);

    let headers = request
        .headers_mut()
        .ok_or("the URL is not a valid request target")?;
    if !outgoing.kind.is_empty() {
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static(outgoing.kind),
        );
    }
    if outgoing.method == Method::POST {
        // Some servers respond with 411 to an empty POST without it.
        headers.insert(header::CONTENT_LENGTH, outgoing.body.len().into());
    }
    if let Some(login) = login(url) {
        headers.insert(header::AUTHORIZATION, login);
    }
    if let Some(login) = forwarder.and_then(Intercept::basic_auth) {
        headers.insert(header::PROXY_AUTHORIZATION, login.clone());
    }

    for (name, value) in &outgoing.headers {
        let name: HeaderName = name
            .parse()
            .map_err(|_| format!("'{name}' is not a valid header name"))?;
        // Unlike `from_str`, this accepts text that is not ASCII.
        let value = HeaderValue::from_bytes(value.as_bytes());
        headers.insert(
            name.clone(),
            value.map_err(|_| format!("the value of the header '{name}' is invalid"))?,
        );
    }

    let body = String::from_utf8_lossy(&outgoing.body).into_owned();
    request.body(body).map_err(|error| error.to_string())
}

/// Basic authentication from the user and password in a URL.
fn login(url: &Url) -> Option<HeaderValue> {
    if url.username().is_empty() && url.password().is_none() {
        return None;
    }
    let plain = |text| percent_decode_str(text).collect::<Vec<u8>>();
    let user = plain(url.username());
    let password = plain(url.password().unwrap_or(""));
    let both = to_base64(&[&user[..], b":", &password[..]].concat());
    let mut value = HeaderValue::from_str(&format!("Basic {both}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}

impl Default for HttpClient {
    fn default() -> Self {
        Self::new()
    }
}
