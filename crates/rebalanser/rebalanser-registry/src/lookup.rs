//! Chooses between the C library's resolver and the built-in one.
//!
//! With static glibc 2.36, `getaddrinfo` crashes when systemd's NSS module `myhostname` resolves a name.

#[cfg(feature = "resolver")]
mod builtin;

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

/// Resolves `HOST:PORT` as the backends do. Blocks until the lookup has finished.
///
/// This calls the C library, except on glibc with the feature `resolver`. It then reads the hosts
/// file and queries the name servers itself, and runs `getent` for names that only an NSS module
/// knows. Enable that feature if you link glibc statically.
#[expect(clippy::disallowed_methods, reason = "safe without static glibc")]
pub fn lookup_host(address: &str) -> io::Result<Vec<SocketAddr>> {
    #[cfg(feature = "resolver")]
    if cfg!(all(target_os = "linux", target_env = "gnu")) {
        return builtin::lookup_host(address);
    }
    Ok(address.to_socket_addrs()?.collect())
}
