//! A SOCKS5 client (RFC 1928).
//!
//! hyper-util's client is not used because it hides the cause of I/O errors, and fails if
//! credentials are configured for a proxy that does not require them.

use std::net::IpAddr;

use model::{Phase, Reason};

use crate::{Endpoint, Host, ProbeError, Socket, io_error};

const VERSION: u8 = 5;
const NO_LOGIN: u8 = 0;
const BY_PASSWORD: u8 = 2;

/// Requests a connection to `target` from the proxy on `socket`.
pub(crate) async fn negotiate(
    socket: &mut Socket,
    target: &Endpoint,
    login: Option<&(String, String)>,
) -> Result<(), ProbeError> {
    let offered: &[u8] = match login {
        None => &[VERSION, 1, NO_LOGIN],
        Some(_) => &[VERSION, 2, NO_LOGIN, BY_PASSWORD],
    };
    let chosen = exchange(socket, offered, 2).await?;

    match (&chosen[..2], login) {
        ([VERSION, NO_LOGIN], _) => {}
        ([VERSION, BY_PASSWORD], Some((user, password))) => {
            let mut both = vec![1];
            for text in [user, password] {
                let length = u8::try_from(text.len());
                both.push(
                    length.map_err(|_| {
                        refused("the user name or password is longer than 255 bytes")
                    })?,
                );
                both.extend_from_slice(text.as_bytes());
            }
            if exchange(socket, &both, 2).await?[1] != 0 {
                return Err(refused("the user name or password was rejected"));
            }
        }
        ([VERSION, _], None) => return Err(refused("a user name and password are required")),
        _ => return Err(refused("the response is not SOCKS5")),
    }

    let mut request = vec![VERSION, 1, 0];
    match &target.host {
        Host::Ip(IpAddr::V4(ip)) => {
            request.push(1);
            request.extend(ip.octets());
        }
        Host::Ip(IpAddr::V6(ip)) => {
            request.push(4);
            request.extend(ip.octets());
        }
        Host::Name(name) => {
            let length = u8::try_from(name.len());
            let length = length.map_err(|_| refused("the host name is longer than 255 bytes"))?;
            request.extend([3, length]);
            request.extend_from_slice(name.as_bytes());
        }
    }
    request.extend(target.port.to_be_bytes());

    let answer = exchange(socket, &request, 10).await?;
    match answer[1] {
        0 => Ok(()),
        code => {
            const REPLIES: [&str; 8] = [
                "general failure",
                "not allowed by the proxy's rules",
                "network unreachable",
                "host unreachable",
                "connection refused",
                "TTL expired",
                "command not supported",
                "address type not supported",
            ];
            let reply = REPLIES.get(usize::from(code) - 1);
            Err(refused(reply.unwrap_or(&"unknown error")))
        }
    }
}

/// Sends a request and reads at least `least` bytes of the response.
async fn exchange(
    socket: &mut Socket,
    request: &[u8],
    least: usize,
) -> Result<Vec<u8>, ProbeError> {
    let classify = |error| io_error(&error, Phase::Connect);
    socket.send(request).await.map_err(classify)?;
    let mut response = Vec::new();
    while response.len() < least {
        if socket.receive_into(&mut response).await.map_err(classify)? == 0 {
            return Err(refused("the proxy closed the connection"));
        }
    }
    Ok(response)
}

fn refused(why: &str) -> ProbeError {
    let detail = format!("the proxy cannot connect to the target: {why}");
    ProbeError::new(Reason::Unreachable, detail)
}
