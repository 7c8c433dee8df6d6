//! Outgoing connections: name resolution, address rules, proxies, TLS and error classification.
//!
//! Probes connect through [`connect`]. Notifications, including mail, and discovery use
//! [`http_client`]. All share one certificate verifier and one set of trusted roots.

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
pub mod remarks;
pub mod resolver;
mod socks;
pub mod subnets;
pub mod text;
pub mod tls;
pub mod trace;

use std::sync::{Mutex, MutexGuard, PoisonError};

use base64::Engine;

pub use clock::Clock;
pub use connect::{
    ConnectOptions, Connector, Local, Socket, allowed, connect_and_upgrade, io_error,
};
pub use endpoint::{Endpoint, Host, endpoint_of, has_port, name_of, parse_address};
pub use guard::{Guard, Trust};
pub use options::{Close, FAMILIES, Family, choice_number, get_choice, get_family, put_connection};
pub use reach::each_address;
pub use resolver::Resolver;
pub use tls::options::{Tls, TlsVersion, get_tls, parse_tls, put_tls, tls_json, tls_or_not};
pub use tls::{Alpn, NameRule, TlsOptions, TlsTarget};
pub use trace::{ProbeError, Trace};

/// Locks `mutex` even if a thread panicked while holding it, so that one check cannot stop the rest.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Encodes `bytes` in padded Base64.
#[must_use]
pub fn to_base64(bytes: &[u8]) -> String {
    base64::prelude::BASE64_STANDARD.encode(bytes)
}
