//! HTTP and SOCKS5 proxies for probes.
//!
//! An HTTP proxy tunnels TLS connections and forwards plain requests. hyper-util's client is not
//! used because it discards the status line of a rejected CONNECT and accepts only status 200.

use std::borrow::Cow;
use std::sync::Arc;

use model::{Phase, Reason};
use percent_encoding::percent_decode_str;
use url::Url;

use crate::connect::connect_directly;
use crate::{
    Connector, Endpoint, ProbeError, Socket, TlsTarget, connect_and_upgrade, endpoint_of, io_error,
    socks, to_base64,
};

pub fn basic(user: &str, password: &str) -> String {
    let login = format!("{user}:{password}");
    format!("Basic {}", to_base64(login.as_bytes()))
}

/// The decoded user name and password in `url`, if it has either.
#[must_use]
pub fn credentials(url: &Url) -> Option<(String, String)> {
    let plain = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let user = plain(url.username());
    let password = plain(url.password().unwrap_or(""));
    (!user.is_empty() || !password.is_empty()).then_some((user, password))
}

/// The maximum size of the proxy's response head.
const HEAD_MAX: usize = 64 << 10;

pub struct Proxy {
    endpoint: Endpoint,
    protocol: Protocol,
    name: Arc<str>,
    url: Arc<str>,
}

enum Protocol {
    Http {
        /// The value of `Proxy-Authorization`.
        authorization: Option<Box<str>>,
        /// Additional header lines for CONNECT requests.
        connect_lines: Box<str>,
    },
    /// With an optional user name and password.
    Socks(Option<(String, String)>),
}

impl Proxy {
    /// Parses a proxy URL. `connect_lines` applies only to HTTP proxies.
    pub fn at(url: &Url, connect_lines: String) -> Result<Self, &'static str> {
        let login = credentials(url);
        let protocol = match url.scheme() {
            "http" => Protocol::Http {
                authorization: login.map(|(user, password)| basic(&user, &password).into()),
                connect_lines: connect_lines.into(),
            },
            "socks5" | "socks5h" => Protocol::Socks(login),
            _ => return Err("the URL must start with http:// or socks5://"),
        };
        let usual = if url.scheme() == "http" { 80 } else { 1080 };
        let host = url.host_str().unwrap_or_default();
        // The URL parser recognizes IP addresses only in well-known schemes.
        let place = format!("http://{host}:{}", url.port().unwrap_or(usual));
        let endpoint = place.parse().ok().and_then(|place| endpoint_of(&place));
        let endpoint = endpoint.ok_or("the URL has no host")?;
        Ok(Self {
            name: endpoint.to_string().into(),
            // The proxy resolves the names of targets, whichever SOCKS scheme the URL has.
            url: url.as_str().replacen("socks5:", "socks5h:", 1).into(),
            endpoint,
            protocol,
        })
    }

    /// The proxy as the node tests it, and the host behind it.
    fn transit(&self, connector: &Connector<'_>, target: &Endpoint) -> (Arc<model::Proxy>, u64) {
        let proxy = model::Proxy {
            name: Arc::clone(&self.name),
            url: Arc::clone(&self.url),
            is_trusted: connector.options.guard.is_none(),
        };
        (Arc::new(proxy), model::host_id(&target.to_string()))
    }

    /// Opens a connection for requests to `target`.
    pub(crate) async fn connect(
        &self,
        connector: &Connector<'_>,
        target: &Endpoint,
        secure: Option<&TlsTarget>,
    ) -> Result<Socket, ProbeError> {
        // The flag is set in advance, because a timeout cancels this function.
        let set_unreachable = |is| connector.trace.transit.borrow_mut().is_proxy_unreachable = is;
        connector.trace.transit.borrow_mut().proxy = Some(self.transit(connector, target));
        set_unreachable(true);

        let negotiate = async |socket: &mut Socket| {
            set_unreachable(false);
            match &self.protocol {
                Protocol::Http { connect_lines, .. } => {
                    self.tunnel(socket, target, connect_lines).await
                }
                Protocol::Socks(login) => negotiate_socks(socket, target, login.as_ref()).await,
            }
        };

        if let Some(secure) = secure {
            return connect_and_upgrade(connector, &self.endpoint, secure, negotiate).await;
        }

        let mut socket = connect_directly(connector, &self.endpoint, None, true).await?;
        set_unreachable(false);
        if matches!(self.protocol, Protocol::Socks(_)) {
            negotiate(&mut socket).await?;
        }
        Ok(socket)
    }

    async fn tunnel(
        &self,
        socket: &mut Socket,
        target: &Endpoint,
        connect_lines: &str,
    ) -> Result<(), ProbeError> {
        let request = format!(
            "CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}{connect_lines}\r\n",
            self.header()
        );
        let classify = |error| io_error(&error, Phase::Connect);
        socket.send(request.as_bytes()).await.map_err(classify)?;

        let mut response = Vec::new();
        // This cannot consume data from the target, because a TLS client sends first.
        while !response.windows(4).any(|end| end == b"\r\n\r\n") {
            let count = socket.receive_into(&mut response).await.map_err(classify)?;
            if count == 0 && !response.is_empty() {
                break;
            }
            if count == 0 || response.len() > HEAD_MAX {
                return Err(refused(&format!(
                    "the proxy {} sent no valid response",
                    self.name
                )));
            }
        }

        let line = response.split(|&b| b == b'\r').next().unwrap_or_default();
        let line = String::from_utf8_lossy(line);
        let status = line.split(' ').nth(1).unwrap_or_default();
        if status.starts_with('2') {
            Ok(())
        } else {
            Err(refused(&format!(
                "the proxy {} cannot connect to {target}: {}",
                self.name,
                line.chars().take(100).collect::<String>().escape_debug()
            )))
        }
    }

    fn header(&self) -> String {
        match &self.protocol {
            Protocol::Http {
                authorization: Some(value),
                ..
            } => format!("Proxy-Authorization: {value}\r\n"),
            _ => String::new(),
        }
    }
}

async fn negotiate_socks(
    socket: &mut Socket,
    target: &Endpoint,
    login: Option<&(String, String)>,
) -> Result<(), ProbeError> {
    let Socket::Plain(stream, _) = socket else {
        return Err(refused("a SOCKS5 proxy cannot be reached over TLS"));
    };
    let login = login.map(|(user, password)| (&**user, &**password));
    let opened = socks::negotiate(stream, target, login).await;
    opened.map_err(|failure| match failure {
        socks::Failure::Io(cause) => io_error(&cause, Phase::Connect),
        socks::Failure::Refused(why) => {
            refused(&format!("the proxy cannot connect to the target: {why}"))
        }
    })
}

fn refused(detail: &str) -> ProbeError {
    ProbeError::new(Reason::Unreachable, detail)
}

/// Rewrites a plain request with an absolute URL if an HTTP proxy forwards it.
pub fn proxied_request<'r>(
    connector: &Connector<'_>,
    request: &'r [u8],
    is_secured: bool,
    target: &Endpoint,
) -> Cow<'r, [u8]> {
    let proxy = connector.options.proxy.as_ref();
    let proxy = proxy.filter(|proxy| matches!(proxy.protocol, Protocol::Http { .. }));
    let (Some(proxy), false) = (proxy, is_secured) else {
        return Cow::Borrowed(request);
    };

    // Proxy rules that match on the URL expect no default port.
    let authority = target.to_string();
    let place = format!(
        "http://{}",
        authority.strip_suffix(":80").unwrap_or(&authority)
    );

    let method = request
        .iter()
        .position(|&b| b == b' ')
        .map_or(0, |at| at + 1);
    let line = request.windows(2).position(|pair| pair == b"\r\n");
    let line = line.map_or(request.len(), |at| at + 2);
    Cow::Owned(
        [
            &request[..method],
            place.as_bytes(),
            &request[method..line],
            proxy.header().as_bytes(),
            &request[line..],
        ]
        .concat(),
    )
}
