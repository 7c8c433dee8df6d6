//! Identifies a host on a path.

use std::net::IpAddr;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Host {
    /// This machine, which is on no path.
    #[default]
    Local,
    Address(IpAddr),
    /// A hash of the name of a host that is behind a proxy, or has not been resolved.
    Name(u64),
}

impl Host {
    pub(super) const fn address(self) -> Option<IpAddr> {
        match self {
            Self::Address(address) => Some(address),
            Self::Local | Self::Name(_) => None,
        }
    }
}
