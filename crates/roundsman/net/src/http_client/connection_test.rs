//! Tests whether a server can be reached. Only a public name server is sent anything.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};

use base::Duration;
use config_reader::Secret;
use hyper_util::client::proxy::matcher::Intercept;
use model::{Connection, Dial, PROMPT, Scope};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use url::Url;

use super::{CONNECT, HttpClient, Proxy, Route, Stream, route};
use crate::Guard;
use crate::connect::source_towards;
use crate::resolver::test_recursion;

/// The delay before the next address is tried as well, as in RFC 8305.
const STAGGER: Duration = Duration::from_millis(250);
const ADDRESSES_MAX: usize = 8;
/// Limits a lookup for which there are no last known addresses.
const RESOLVE_MAX: Duration = Duration::from_secs(15);
/// The most bytes of a proxy's status line that are read.
const LINE_MAX: u64 = 1_024;

impl HttpClient {
    /// Opens and closes one connection, and returns the address that it used. `of_proxy` restricts the
    /// address of the server's proxy.
    pub async fn test(&self, dial: &Dial, of_proxy: Option<Guard>) -> (Option<IpAddr>, Connection) {
        let server = &dial.server.address;
        if dial.server.is_name_server {
            let result = match server.parse() {
                Ok(address) if dial.is_query => test_recursion(address, CONNECT).await,
                Ok(address) => attempt(address).await,
                Err(_) => Connection::Untestable,
            };
            return (None, result);
        }

        let split = server.rsplit_once(':');
        let Some((host, port)) = split.and_then(|(host, port)| Some((host, port.parse().ok()?)))
        else {
            return (None, Connection::Untestable);
        };

        let failed = |why| Connection::Failed(self.without_secret_host(why, host).into());
        if let Some(proxy) = &dial.server.proxy {
            let tested = self.test_through(proxy, of_proxy, server).await;
            return (None, tested.unwrap_or_else(failed));
        }

        let addresses = match dial.address {
            Some(address) => vec![SocketAddr::new(address, port)],
            None => match timeout(RESOLVE_MAX, self.resolve(host, port)).await {
                Ok(Ok(addresses)) => addresses,
                Ok(Err(why)) => return (None, failed(why)),
                Err(_) => return (None, failed(format!("cannot resolve '{host}'"))),
            },
        };
        // A denied server proves nothing about a path, like a local one. A delivery reports the denial.
        let mut addresses = self.allowed_of(addresses).unwrap_or_default();
        addresses.retain(|it| it.is_ipv6() == dial.is_ipv6 && !is_local(*it));

        let mut attempts = JoinSet::new();
        for (&address, nth) in addresses.iter().take(ADDRESSES_MAX).zip(0..) {
            attempts.spawn(async move {
                if nth > 0 {
                    sleep(STAGGER * nth).await;
                }
                (Some(address.ip()), attempt(address).await)
            });
        }

        let mut last = (None, Connection::Untestable);
        while let Some(Ok(result)) = attempts.join_next().await {
            last = result;
            if !matches!(last.1, Connection::Failed(_)) {
                break;
            }
        }
        last
    }

    /// Opens a tunnel, which the proxy confirms only after its own handshake with the server.
    async fn test_through(
        &self,
        proxy: &model::Proxy,
        guard: Option<Guard>,
        server: &str,
    ) -> Result<Connection, String> {
        let route = Route {
            proxy: Proxy::Url(Secret::new(&proxy.url)),
            tls: None,
        };
        let url = Url::parse(&format!("http://{server}/")).ok();
        let Some((intercept, url)) = url.and_then(|url| Some((route.proxy_for(&url)?, url))) else {
            return Ok(Connection::Untestable);
        };

        // A server on the proxy's own machine says nothing about the way beyond it.
        let address = server.parse::<SocketAddr>().ok();
        let is_near = address.is_some_and(|it| Scope::of(it.ip()) == Scope::Local);
        if is_near || route::is_loopback(&url) || self.check_proxied(&url).await.is_err() {
            return Ok(Connection::Untestable);
        }

        let client = self.for_delivery().restricted(guard);
        let name = &proxy.name;
        let silent = |_| format!("no response through the proxy {name} within {CONNECT:?}");
        let stream = timeout(RESOLVE_MAX, client.to_proxy(&intercept)).await;
        let (stream, started) = (stream.map_err(silent)??, Instant::now());

        let opened = async {
            if route::forwards_requests(&intercept, &url) {
                request_tunnel(&intercept, stream, server).await
            } else {
                route::tunnel(intercept, stream, url).await.map(|_| 200)
            }
        };
        match timeout(CONNECT, opened).await.map_err(silent)?? {
            200..300 if started.elapsed() > PROMPT => Ok(Connection::Slow),
            200..300 => Ok(Connection::Prompt),
            status @ (500 | 502..=504) => {
                Err(format!("the proxy {name} cannot connect: status {status}"))
            }
            // The proxy's rules forbid this tunnel.
            _ => Ok(Connection::Untestable),
        }
    }
}

/// Returns the status of a `CONNECT` request, which hyper-util's client discards.
async fn request_tunnel(
    proxy: &Intercept,
    mut stream: Box<dyn Stream>,
    server: &str,
) -> Result<u16, String> {
    let login = proxy.basic_auth().and_then(|it| it.to_str().ok());
    let login = login.map(|it| format!("Proxy-Authorization: {it}\r\n"));
    let login = login.unwrap_or_default();
    let request = format!("CONNECT {server} HTTP/1.1\r\nHost: {server}\r\n{login}\r\n");
    let describe = |error| format!("the connection to the proxy failed: {error}");
    let written = stream.write_all(request.as_bytes()).await;
    written.map_err(describe)?;
    let (mut reader, mut line) = (BufReader::new(stream.take(LINE_MAX)), Vec::new());
    reader
        .read_until(b'\n', &mut line)
        .await
        .map_err(describe)?;
    let line = String::from_utf8_lossy(&line);
    let status = line.split_whitespace().nth(1);
    Ok(status.and_then(|it| it.parse().ok()).unwrap_or(0))
}

fn is_local(address: SocketAddr) -> bool {
    Scope::of(address.ip()) == Scope::Local || source_towards(address) == Some(address.ip())
}

async fn attempt(address: SocketAddr) -> Connection {
    let started = Instant::now();
    let prompt = match timeout(CONNECT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Connection::Prompt,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Connection::Refused,
        Ok(Err(error)) => return Connection::Failed(format!("{address}: {error}").into()),
        Err(_) => {
            let why = format!("{address}: no response within {CONNECT:?}");
            return Connection::Failed(why.into());
        }
    };
    if started.elapsed() > PROMPT {
        Connection::Slow
    } else {
        prompt
    }
}
