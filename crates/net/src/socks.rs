//! SOCKS 5 (RFC 1928), as far as a client needs it to reach a target.
//!
//! Does not know what is said over the connection afterwards.

use std::net::IpAddr;

use health::{Phase, Reason};

use crate::connect::{Socket, io_error};
use crate::endpoint::{Endpoint, Host};
use crate::trace::ProbeError;

const VERSION: u8 = 5;
const NO_LOGIN: u8 = 0;
const BY_PASSWORD: u8 = 2;

/// Asks the proxy at the other end of `socket` for a way to `target`.
pub(crate) async fn agree(
    socket: &mut Socket,
    target: &Endpoint,
    login: Option<&(String, String)>,
) -> Result<(), ProbeError> {
    let offered: &[u8] = match login {
        None => &[VERSION, 1, NO_LOGIN],
        Some(_) => &[VERSION, 2, NO_LOGIN, BY_PASSWORD],
    };
    let chosen = talk(socket, offered, 2).await?;
    match (&chosen[..2], login) {
        ([VERSION, NO_LOGIN], _) => {}
        ([VERSION, BY_PASSWORD], Some((user, password))) => {
            let mut both = vec![1];
            for text in [user, password] {
                let length = u8::try_from(text.len());
                both.push(length.map_err(|_| refused("a name or password is too long for it"))?);
                both.extend_from_slice(text.as_bytes());
            }
            if talk(socket, &both, 2).await?[1] != 0 {
                return Err(refused("it does not know this name and password"));
            }
        }
        ([VERSION, _], None) => return Err(refused("it wants a name and a password")),
        _ => return Err(refused("it does not speak SOCKS 5")),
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
            let length = length.map_err(|_| refused("the target's name is too long for it"))?;
            request.extend([3, length]);
            request.extend_from_slice(name.as_bytes());
        }
    }
    request.extend(target.port.to_be_bytes());
    let answer = talk(socket, &request, 10).await?;
    match answer[1] {
        0 => Ok(()),
        code => {
            const WORDS: [&str; 8] = [
                "it failed",
                "its rules forbid it",
                "the network can't be reached",
                "the host can't be reached",
                "the connection was refused",
                "the way is too long",
                "it can't connect",
                "it knows no such address",
            ];
            let words = WORDS.get(usize::from(code) - 1);
            Err(refused(words.unwrap_or(&"it gives no reason")))
        }
    }
}

/// Says something; at least `least` bytes of the answer. Nobody speaks unasked here.
async fn talk(socket: &mut Socket, said: &[u8], least: usize) -> Result<Vec<u8>, ProbeError> {
    let fault = |error: &_| io_error(error, Phase::Connect);
    let sent = socket.send(said).await;
    sent.map_err(|error| fault(&error))?;
    let mut heard = Vec::new();
    while heard.len() < least {
        let received = socket.receive(|bytes| {
            heard.extend_from_slice(bytes);
            bytes.len()
        });
        if received.await.map_err(|error| fault(&error))? == 0 {
            return Err(refused("it hung up"));
        }
    }
    Ok(heard)
}

fn refused(why: &str) -> ProbeError {
    let detail = format!("the proxy opens no way to the target: {why}");
    ProbeError::new(Reason::Unreachable, detail)
}
