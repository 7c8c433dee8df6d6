//! Proxy and TLS settings for notifications and discovery.
//!
//! If the config specifies no proxy, `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY` apply
//! as they do for curl, except for loopback destinations.

use std::future::{Ready, ready};
use std::io;
use std::task::{Context, Poll};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use config_reader::{Decoder, Fields, Secret, message, term};
use hyper::Uri;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tower::{Service, ServiceExt as _};
use url::{Host, Url};

use super::Stream;
use crate::{Tls, endpoint_of, parse_tls, socks};

/// Reads the keys `proxy` and `tls`; `None` if both are absent.
pub fn route(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Route> {
    let proxy = fields.read(decoder, "proxy", |r, k, n| r.parsed(k, n, proxy_of));
    let tls = fields.take("tls");
    let tls = tls.and_then(|node| {
        let at = node.at;
        let tls = parse_tls(decoder, node)?;
        if tls.allows_legacy_versions() {
            let message = message!(
                "{} must be 1.2 or 1.3 here; only probes support TLS 1.0 and 1.1",
                term::key("min_version")
            );
            decoder.error(at, message);
        }
        Some(tls)
    });
    (proxy.is_some() || tls.is_some()).then(|| Route {
        proxy: proxy.unwrap_or_default(),
        tls,
    })
}

/// Parses `none` or the URL of a proxy.
pub fn proxy_of(text: &str) -> Result<Proxy, String> {
    if text == "none" {
        return Ok(Proxy::None);
    }
    const SCHEMES: [&str; 4] = ["http", "https", "socks5", "socks5h"];
    let url = Url::parse(text).ok();
    let url = url.filter(|url| SCHEMES.contains(&url.scheme()) && url.has_host());
    // The error omits the value, which may contain a password.
    let message = "the proxy must be 'none' or a URL that starts with http://, https://, socks5:// or \
         socks5h://";
    url.map(|_| Proxy::Url(Secret::new(text)))
        .ok_or_else(|| message.to_owned())
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    pub proxy: Proxy,
    /// The default is to trust the system's roots.
    pub tls: Option<Tls>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Proxy {
    #[default]
    FromEnvironment,
    /// No proxy.
    None,
    /// A URL, which may contain a password.
    Url(Secret),
}

impl Route {
    /// The `HOST:PORT` that a request to `url` connects to, which may be a proxy.
    #[must_use]
    pub fn server_for(&self, url: &Url) -> Option<String> {
        let proxy = self.proxy_for(url).map(|proxy| proxy.uri().to_string());
        let url = proxy.map_or_else(|| Some(url.clone()), |proxy| proxy.parse().ok())?;
        // Only SOCKS URLs lack a known default port.
        let port = url.port_or_known_default().unwrap_or(1080);
        Some(format!("{}:{port}", url.host_str()?))
    }

    /// The server of `url`, with the proxy through which it is reached.
    #[must_use]
    pub fn destination(&self, url: &Url) -> Option<model::Server> {
        let proxy = self.proxy_for(url).and_then(|proxy| {
            let mut with_login = Url::parse(&proxy.uri().to_string()).ok()?;
            let login = self.proxy_login(url);
            if let Some((user, password)) =
                login.as_ref().and_then(|it| it.expose().split_once(':'))
            {
                // The setters leave a percent sign as it is, but the URL's reader decodes it.
                with_login.set_username(&user.replace('%', "%25")).ok()?;
                with_login
                    .set_password(Some(&password.replace('%', "%25")))
                    .ok()?;
            }
            Some(std::sync::Arc::new(model::Proxy {
                name: self.server_for(url)?.into(),
                url: with_login.as_str().into(),
                is_trusted: self.proxy == Proxy::FromEnvironment,
            }))
        });

        let address = format!("{}:{}", url.host_str()?, url.port_or_known_default()?).into();
        Some(model::Server {
            address,
            proxy,
            is_name_server: false,
        })
    }

    /// The credentials that the proxy for `url` receives, which its error pages may repeat.
    #[must_use]
    pub fn proxy_login(&self, url: &Url) -> Option<Secret> {
        let proxy = self.proxy_for(url)?;
        if let Some((user, password)) = proxy.raw_auth() {
            return Some(Secret::new(&format!("{user}:{password}")));
        }
        let encoded = proxy.basic_auth()?.as_bytes().strip_prefix(b"Basic ")?;
        let login = BASE64_STANDARD.decode(encoded).ok()?;
        Some(Secret::new(&String::from_utf8_lossy(&login)))
    }

    pub(crate) fn proxy_for(&self, url: &Url) -> Option<Intercept> {
        let matcher = match &self.proxy {
            Proxy::None => return None,
            Proxy::FromEnvironment if is_loopback(url) => return None,
            Proxy::FromEnvironment => Matcher::from_env(),
            Proxy::Url(proxy) => Matcher::builder().all(proxy.expose()).build_lossy(),
        };
        matcher.intercept(&url.as_str().parse().ok()?)
    }
}

/// Whether the host of `url` is this machine.
#[must_use]
pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost" || name.ends_with(".localhost"),
        Some(Host::Ipv4(ip)) => ip.is_loopback(),
        Some(Host::Ipv6(ip)) => ip.is_loopback(),
        None => false,
    }
}

/// Whether the proxy forwards the request instead of opening a tunnel.
pub(crate) fn forwards_requests(proxy: &Intercept, url: &Url) -> bool {
    url.scheme() == "http" && matches!(proxy.uri().scheme_str(), Some("http" | "https"))
}

/// A connector that returns an existing connection.
struct Connected(Option<TokioIo<Box<dyn Stream>>>);

impl Service<Uri> for Connected {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let stream = self.0.take();
        ready(stream.ok_or_else(|| io::Error::other("the connection was already used")))
    }
}

/// Opens a tunnel to the host and port of `url` over a connection to the proxy.
pub(crate) async fn tunnel(
    proxy: Intercept,
    mut stream: Box<dyn Stream>,
    url: Url,
) -> Result<Box<dyn Stream>, String> {
    let host = url.host_str().unwrap_or_default();
    let port = url.port_or_known_default().unwrap_or_default();
    let invalid = || format!("'{host}' is not a valid proxy destination");

    let way = proxy.uri().clone();
    let opened = match way.scheme_str() {
        Some("http" | "https") => {
            let place = format!("{}://{host}:{port}/", url.scheme());
            let place: Uri = place.parse().map_err(|_| invalid())?;
            let mut tunnel = Tunnel::new(way, Connected(Some(TokioIo::new(stream))));
            if let Some(login) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(login.clone());
            }
            let opened = tunnel.oneshot(place).await.map(TokioIo::into_inner);
            opened.map_err(|error| error.to_string())
        }
        Some("socks5" | "socks5h") => {
            let target = endpoint_of(&url).ok_or_else(invalid)?;
            let opened = socks::negotiate(&mut stream, &target, proxy.raw_auth()).await;
            opened.map(|()| stream).map_err(|it| it.to_string())
        }
        other => Err(format!(
            "the proxy scheme '{}' is not supported",
            other.unwrap_or_default()
        )),
    };

    opened.map_err(|why| {
        let name = proxy.uri().authority().map_or("", |place| place.as_str());
        format!("the proxy {name} cannot connect to {host}:{port}: {why}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_bypasses_the_proxy_from_the_environment() {
        for here in [
            "http://127.0.0.1:9093/",
            "https://[::1]/x",
            "http://localhost/",
        ] {
            assert!(is_loopback(&here.parse().unwrap()), "{here}");
        }
        assert!(!is_loopback(&"https://hooks.example/x".parse().unwrap()));
    }

    #[test]
    fn an_http_proxy_forwards_http_and_tunnels_https() {
        let route = |proxy: &str| Route {
            proxy: Proxy::Url(Secret::new(proxy)),
            tls: None,
        };
        let plain: Url = "http://hooks.example/x".parse().unwrap();
        let secured: Url = "https://hooks.example/x".parse().unwrap();
        let by_http = route("http://ops:secret@10.0.0.1:3128")
            .proxy_for(&plain)
            .unwrap();
        assert!(by_http.basic_auth().is_some());
        assert!(forwards_requests(&by_http, &plain) && !forwards_requests(&by_http, &secured));
        let by_socks = route("socks5://10.0.0.1:1080").proxy_for(&plain).unwrap();
        assert!(!forwards_requests(&by_socks, &plain));
        let nobody = Route {
            proxy: Proxy::None,
            tls: None,
        };
        assert!(nobody.proxy_for(&secured).is_none());
    }
}
