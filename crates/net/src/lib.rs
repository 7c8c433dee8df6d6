//! Outgoing connections: name resolution, address rules, proxies, TLS and error classification.
//!
//! Probes connect through [`connect`]. Notifications and discovery use [`http_client`].

pub mod clock;
pub mod connect;
pub mod draining;
pub mod endpoint;
pub mod guard;
pub mod http_client;
pub mod options;
pub mod proxy;
mod reach;
pub mod recycle;
pub mod resolver;
mod socks;
pub mod tls;
pub mod trace;
