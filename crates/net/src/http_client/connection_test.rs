//! Tests whether a server can be reached, without sending it anything.

use std::io::ErrorKind;
use std::net::SocketAddr;

use base::Duration;
use model::{Connection, Scope};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::{CONNECT, HttpClient};

/// A handshake that takes longer has needed a retransmission.
const PROMPT: Duration = Duration::from_millis(950);
/// This many handshakes must be prompt, and at most one other may be late.
const PROMPT_MIN: u8 = 3;
/// The delay before the next address is tried as well, as in RFC 8305.
const STAGGER: Duration = Duration::from_millis(250);
const ADDRESSES_MAX: usize = 8;
/// Limits a lookup for which there are no last known addresses.
const RESOLVE_MAX: Duration = Duration::from_secs(15);

impl HttpClient {
    /// Opens and closes connections to `server`, which has the form `HOST:PORT`.
    pub async fn test(&self, server: &str) -> Connection {
        let split = server.rsplit_once(':');
        let Some((host, port)) = split.and_then(|(host, port)| Some((host, port.parse().ok()?)))
        else {
            return Connection::Failed(None, format!("'{server}' has no port").into());
        };
        let unresolved = |why| Connection::Failed(None, self.without_secret_host(why, host).into());
        let addresses = match timeout(RESOLVE_MAX, self.resolve(host, port)).await {
            Ok(Ok(addresses)) => addresses,
            Ok(Err(why)) => return unresolved(why),
            Err(_) => return unresolved(format!("cannot resolve '{host}'")),
        };
        // A denied server proves nothing about the uplink, like a local one. A delivery reports the denial.
        let addresses = self.allowed_of(addresses).unwrap_or_default();
        if addresses
            .iter()
            .all(|it| Scope::of(it.ip()) == Scope::Local)
        {
            return Connection::Prompt(Scope::Local);
        }
        let mut attempts = JoinSet::new();
        for (&address, nth) in addresses.iter().take(ADDRESSES_MAX).zip(0..) {
            attempts.spawn(async move {
                sleep(STAGGER * nth).await;
                (address, attempt(address, CONNECT).await)
            });
        }
        let mut error = String::new();
        while let Some(Ok((address, result))) = attempts.join_next().await {
            match result {
                Ok(first) => {
                    attempts.abort_all();
                    return grade(address, first).await;
                }
                Err(why) => error = why,
            }
        }
        let scope = addresses.first().map(|address| Scope::of(address.ip()));
        Connection::Failed(scope, error.into())
    }
}

/// Repeats a successful attempt, because one can be luck on a link that loses most packets.
async fn grade(address: SocketAddr, (scope, took, _): Response) -> Connection {
    // Each retransmission is a miss. The uplink may have returned during the handshake.
    let mut misses = u8::from(took > PROMPT) + u8::from(took > PROMPT * 2);
    let mut prompt = u8::from(misses == 0);
    let mut is_accepted = false;
    while prompt < PROMPT_MIN {
        if misses > 1 {
            return Connection::Slow(scope);
        }
        match attempt(address, PROMPT).await {
            Ok((.., accepts)) => (prompt, is_accepted) = (prompt + 1, accepts),
            Err(_) => misses += 1,
        }
    }
    match is_accepted {
        true => Connection::Prompt(scope),
        false => Connection::Refused(scope),
    }
}

/// Where the server is, how long it took to respond, and whether it accepted the connection.
type Response = (Scope, Duration, bool);

async fn attempt(address: SocketAddr, limit: Duration) -> Result<Response, String> {
    let started = Instant::now();
    let (source, is_accepted) = match timeout(limit, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => (stream.local_addr().ok().map(|source| source.ip()), true),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            (crate::connect::source_towards(address), false)
        }
        Ok(Err(error)) => return Err(format!("{address}: {error}")),
        Err(_) => return Err(format!("{address}: no response within {limit:?}")),
    };
    let scope = match source == Some(address.ip()) {
        true => Scope::Local,
        false => Scope::of(address.ip()),
    };
    Ok((scope, started.elapsed(), is_accepted))
}
