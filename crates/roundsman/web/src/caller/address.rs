//! The address of the client, also behind a reverse proxy.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::HeaderMap;
use axum::http::request::Parts;

/// An extractor. A client in a private network can choose this address, so it must not grant access.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientAddress(pub(crate) IpAddr);

impl<S: Sync> FromRequestParts<S> for ClientAddress {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let peer = match parts.extensions.get::<ConnectInfo<SocketAddr>>() {
            Some(ConnectInfo(peer)) => peer.ip().to_canonical(),
            // The router was called without a socket.
            None => Ipv4Addr::LOCALHOST.into(),
        };

        let forwarded = last_hop(&parts.headers).filter(|_| may_be_proxy(peer));
        Ok(Self(forwarded.unwrap_or(peer)))
    }
}

const fn may_be_proxy(peer: IpAddr) -> bool {
    match peer {
        IpAddr::V4(peer) => peer.is_loopback() || peer.is_private(),
        IpAddr::V6(peer) => peer.is_loopback() || peer.is_unique_local(),
    }
}

/// The address that the nearest proxy has appended. The client may have sent the earlier ones itself.
fn last_hop(headers: &HeaderMap) -> Option<IpAddr> {
    let line = headers.get_all("x-forwarded-for").iter().next_back()?;
    let hop = line.as_bytes().rsplit(|byte| *byte == b',').next()?;
    let hop = str::from_utf8(hop).ok()?.trim();

    // Some proxies add the client's port.
    let with_port = || hop.parse::<SocketAddr>().ok().map(|address| address.ip());
    hop.parse().ok().or_else(with_port)
}
