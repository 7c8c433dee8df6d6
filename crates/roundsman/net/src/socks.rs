//! A SOCKS5 client (RFC 1928 and 1929), for probes and for the HTTP client.
//!
//! tokio-socks refuses a login without a password, which curl sends and Tor accepts. hyper-util's client hides
//! the cause of I/O errors, and fails if a proxy does not ask for the configured login.

use std::io;
use std::net::IpAddr;

use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::{Endpoint, Host};

const VERSION: u8 = 5;
const NO_LOGIN: u8 = 0;
const BY_PASSWORD: u8 = 2;
const LOGIN_VERSION: u8 = 1;
const CONNECT: u8 = 1;
const IPV4: u8 = 1;
const NAME: u8 = 3;
const IPV6: u8 = 4;

const NOT_SOCKS: &str = "the response is not SOCKS5";
/// The meanings of the reply codes, from 1.
const REFUSALS: [&str; 8] = [
    "general failure",
    "not allowed by the proxy's rules",
    "network unreachable",
    "host unreachable",
    "connection refused",
    "TTL expired",
    "command not supported",
    "address type not supported",
];

/// Why the proxy has opened no connection.
#[derive(Debug, Error)]
pub(crate) enum Failure {
    #[error("{0}")]
    Io(io::Error),
    #[error("{0}")]
    Refused(&'static str),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Refused("the proxy closed the connection"),
            _ => Self::Io(error),
        }
    }
}

/// Requests a connection to `target` from the proxy on `stream`.
pub(crate) async fn negotiate(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    target: &Endpoint,
    login: Option<(&str, &str)>,
) -> Result<(), Failure> {
    log_in(stream, login).await?;

    let address = match &target.host {
        Host::Ip(IpAddr::V4(ip)) => [&[IPV4][..], &ip.octets()].concat(),
        Host::Ip(IpAddr::V6(ip)) => [&[IPV6][..], &ip.octets()].concat(),
        Host::Name(name) => [vec![NAME], with_length(name)?].concat(),
    };
    let port = target.port.to_be_bytes();
    let request = [&[VERSION, CONNECT, 0][..], &address, &port].concat();
    let [VERSION, code, _, address_type] = exchange(stream, &request).await? else {
        return Err(Failure::Refused(NOT_SOCKS));
    };
    if code != 0 {
        let why = REFUSALS.get(usize::from(code) - 1);
        return Err(Failure::Refused(why.unwrap_or(&"unknown error")));
    }

    // The target's bytes begin after the proxy's own address and port.
    let length = match address_type {
        IPV4 => 4,
        IPV6 => 16,
        NAME => usize::from(stream.read_u8().await?),
        _ => return Err(Failure::Refused(NOT_SOCKS)),
    };
    stream.read_exact(&mut vec![0; length + port.len()]).await?;
    Ok(())
}

async fn log_in(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    login: Option<(&str, &str)>,
) -> Result<(), Failure> {
    let offered: &[u8] = match login {
        None => &[VERSION, 1, NO_LOGIN],
        Some(_) => &[VERSION, 2, NO_LOGIN, BY_PASSWORD],
    };
    match (exchange(stream, offered).await?, login) {
        ([VERSION, NO_LOGIN], _) => Ok(()),
        ([VERSION, BY_PASSWORD], Some((user, password))) => {
            let request = [
                vec![LOGIN_VERSION],
                with_length(user)?,
                with_length(password)?,
            ];
            match exchange(stream, &request.concat()).await? {
                [_, 0] => Ok(()),
                _ => Err(Failure::Refused("the user name or password was rejected")),
            }
        }
        ([VERSION, _], _) => Err(Failure::Refused(
            "a user name and password are required, or a login that is not supported",
        )),
        _ => Err(Failure::Refused(NOT_SOCKS)),
    }
}

/// Sends a request, and reads `N` bytes of the response.
async fn exchange<const N: usize>(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: &[u8],
) -> Result<[u8; N], Failure> {
    stream.write_all(request).await?;
    let mut response = [0; N];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

fn with_length(text: &str) -> Result<Vec<u8>, Failure> {
    let too_long = "the host name, user name or password is longer than 255 bytes";
    let length = u8::try_from(text.len()).map_err(|_| Failure::Refused(too_long))?;
    Ok([&[length], text.as_bytes()].concat())
}
