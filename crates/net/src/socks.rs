//! Connections through a SOCKS5 proxy, for probes and for the HTTP client.

use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_socks::tcp::Socks5Stream;
use tokio_socks::{Error, TargetAddr};

use crate::{Endpoint, Host};

/// Requests a connection to `target` from the proxy on `stream`.
pub(crate) async fn negotiate(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    target: &Endpoint,
    login: Option<(&str, &str)>,
) -> Result<(), Error> {
    let target = match &target.host {
        Host::Ip(ip) => TargetAddr::Ip(SocketAddr::new(*ip, target.port)),
        Host::Name(name) => tokio_socks::IntoTargetAddr::into_target_addr((&**name, target.port))?,
    };
    let opened = match login {
        None => Socks5Stream::connect_with_socket(stream, target).await,
        Some((user, password)) => {
            Socks5Stream::connect_with_password_and_socket(stream, target, user, password).await
        }
    };
    opened.map(drop)
}

/// Why the proxy has opened no connection.
pub(crate) fn reason(error: &Error) -> String {
    match error {
        Error::Io(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
            "the proxy closed the connection".to_owned()
        }
        Error::NoAcceptableAuthMethods | Error::AuthorizationRequired => {
            "a user name and password are required, or a login that is not supported".to_owned()
        }
        Error::PasswordAuthFailure(_) => "the user name or password was rejected".to_owned(),
        Error::InvalidResponseVersion => "the response is not SOCKS5".to_owned(),
        other => other.to_string().to_lowercase(),
    }
}
