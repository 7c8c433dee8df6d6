//! TLS settings.

#[cfg(any(feature = "etcd", feature = "log", feature = "postgres"))]
#[expect(
    clippy::allow_attributes,
    reason = "which items are unused depends on the features"
)]
#[allow(dead_code, reason = "each backend uses a part")]
pub(crate) mod trust;
#[cfg(any(feature = "etcd", feature = "log", feature = "postgres"))]
mod unverified;

use std::path::PathBuf;

/// The certificate files for TLS connections to a registry. The fields are named after `etcdctl`'s
/// flags.
///
/// The files are read for each new connection, so a renewed certificate needs no restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// The PEM file with the CA certificates that verify the servers. Default: the system's trust
    /// store.
    pub cacert: Option<PathBuf>,
    /// The PEM file with the client certificate, for servers that require one. Requires
    /// [`Self::key`].
    pub cert: Option<PathBuf>,
    /// The PEM file with the certificate's unencrypted private key.
    pub key: Option<PathBuf>,
}
