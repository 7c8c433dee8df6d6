//! The files that an encrypted connection takes.

#[cfg(any(feature = "etcd", feature = "log"))]
pub(crate) mod trust;

use std::path::PathBuf;

/// With what a registry's servers and this client show each other who they are; the names are `etcdctl`'s.
///
/// The files are read again for each connection, so that a renewed certificate is used without a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// The authorities that may vouch for servers, as PEM. Default: those that this machine trusts.
    pub cacert: Option<PathBuf>,
    /// This client's certificate, as PEM, for servers that want one. It needs [`Self::key`].
    pub cert: Option<PathBuf>,
    /// The certificate's key, as PEM, without a password.
    pub key: Option<PathBuf>,
}
