//! A proxy between this node and a target.
//!
//! One that speaks HTTP is asked for a tunnel to a secured target, and told the whole URL of any other,
//! as browsers do; one that speaks SOCKS (`socks.rs`) opens a way to either.
//! Start reading at [`Proxy::connect`].
//! Does not know what the target is asked.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use health::{Phase, Reason};
use percent_encoding::percent_decode_str;
use url::Url;

use crate::connect::{Connector, Socket, directly, io_error, upgraded};
use crate::endpoint::{Endpoint, Host, endpoint_of};
use crate::socks;
use crate::tls::TlsTarget;
use crate::trace::ProbeError;

pub fn basic(user: &str, password: &str) -> String {
    format!(
        "Basic {}",
        BASE64_STANDARD.encode(format!("{user}:{password}"))
    )
}

/// The longest head of a proxy's answer.
const HEAD_MAX: usize = 64 << 10;

/// Where a proxy is, and who asks it.
pub struct Proxy {
    endpoint: Endpoint,
    manner: Manner,
}

/// How it is asked.
enum Manner {
    Http {
        /// The value of `Proxy-Authorization`.
        authorization: Option<Box<str>>,
        /// Whole lines that it is told when it is asked for a tunnel.
        connect_lines: Box<str>,
    },
    /// With a name and its password, if they are given.
    Socks(Option<(String, String)>),
}

impl Proxy {
    /// The one at a URL; `connect_lines` are for one that speaks HTTP.
    pub fn at(url: &Url, connect_lines: String) -> Result<Self, &'static str> {
        let plain = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (user, password) = (plain(url.username()), plain(url.password().unwrap_or("")));
        let login = (!user.is_empty() || !password.is_empty()).then_some((user, password));
        let manner = match url.scheme() {
            "http" => Manner::Http {
                authorization: login.map(|(user, password)| basic(&user, &password).into()),
                connect_lines: connect_lines.into(),
            },
            "socks5" | "socks5h" => Manner::Socks(login),
            _ => return Err("it must begin with http:// or socks5://"),
        };
        let usual = if url.scheme() == "http" { 80 } else { 1080 };
        let host = url.host_str().unwrap_or_default();
        // Only of schemes that it knows the URL standard tells addresses from names.
        let place = format!("http://{host}:{}", url.port().unwrap_or(usual));
        let endpoint = place.parse().ok().and_then(|place| endpoint_of(&place));
        let endpoint = endpoint.ok_or("it has no host")?;
        Ok(Self { endpoint, manner })
    }

    /// A connection over which `target` can be asked.
    pub(crate) async fn connect(
        &self,
        connector: &Connector<'_>,
        target: &Endpoint,
        secure: Option<&TlsTarget>,
    ) -> Result<Socket, ProbeError> {
        let agree = async |socket: &mut Socket| match &self.manner {
            Manner::Http { connect_lines, .. } => self.tunnel(socket, target, connect_lines).await,
            Manner::Socks(login) => socks::agree(socket, target, login.as_ref()).await,
        };
        if let Some(secure) = secure {
            return upgraded(connector, &self.endpoint, secure, agree).await;
        }
        let mut socket = directly(connector, &self.endpoint, None, true).await?;
        if matches!(self.manner, Manner::Socks(_)) {
            agree(&mut socket).await?;
        }
        Ok(socket)
    }

    async fn tunnel(
        &self,
        socket: &mut Socket,
        target: &Endpoint,
        connect_lines: &str,
    ) -> Result<(), ProbeError> {
        let place = authority(target);
        let request = format!(
            "CONNECT {place} HTTP/1.1\r\nHost: {place}\r\n{}{connect_lines}\r\n",
            self.header()
        );
        let fault = |error: &_| io_error(error, Phase::Connect);
        let sent = socket.send(request.as_bytes()).await;
        sent.map_err(|error| fault(&error))?;
        let mut heard = Vec::new();
        // Nothing of the target's is lost: it speaks only after it was spoken to. A refusal may go on.
        while !heard.windows(4).any(|end| end == b"\r\n\r\n") {
            let received = socket.receive(|bytes| {
                heard.extend_from_slice(bytes);
                bytes.len()
            });
            let count = received.await.map_err(|error| fault(&error))?;
            if count == 0 && !heard.is_empty() {
                break;
            }
            if count == 0 || heard.len() > HEAD_MAX {
                return Err(refused("the proxy gave no answer"));
            }
        }
        let line = heard.split(|&b| b == b'\r').next().unwrap_or_default();
        let line = String::from_utf8_lossy(line);
        let status = line.split(' ').nth(1).unwrap_or_default();
        match status.starts_with('2') {
            true => Ok(()),
            false => Err(refused(&format!(
                "the proxy opens no way to {place}: {}",
                line.chars().take(100).collect::<String>().escape_debug()
            ))),
        }
    }

    fn header(&self) -> String {
        match &self.manner {
            Manner::Http {
                authorization: Some(value),
                ..
            } => format!("Proxy-Authorization: {value}\r\n"),
            _ => String::new(),
        }
    }
}

fn refused(words: &str) -> ProbeError {
    ProbeError::new(Reason::Unreachable, words)
}

fn authority(endpoint: &Endpoint) -> String {
    match &endpoint.host {
        Host::Ip(std::net::IpAddr::V6(ip)) => format!("[{ip}]:{}", endpoint.port),
        Host::Ip(ip) => format!("{ip}:{}", endpoint.port),
        Host::Name(name) => format!("{name}:{}", endpoint.port),
    }
}

/// The request as it is sent: a proxy wants to know the whole URL of a target that is not secured.
pub fn proxied_request<'r>(
    connector: &Connector<'_>,
    request: &'r [u8],
    is_secured: bool,
    target: &Endpoint,
) -> Cow<'r, [u8]> {
    let proxy = connector.options.proxy.as_ref();
    let proxy = proxy.filter(|proxy| matches!(proxy.manner, Manner::Http { .. }));
    let (Some(proxy), false) = (proxy, is_secured) else {
        return Cow::Borrowed(request);
    };
    let place = format!("http://{}", authority(target));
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
