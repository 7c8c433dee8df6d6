//! Identifies a host on a path, and the network that it belongs to.

use std::fmt;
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

/// A /24 or a /64. A node cannot see the real prefix of a network behind a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Network(IpAddr);

impl Network {
    pub(super) fn of(address: IpAddr) -> Self {
        Self(match address {
            IpAddr::V4(it) => IpAddr::V4((it.to_bits() & (u32::MAX << 8)).into()),
            IpAddr::V6(it) => IpAddr::V6((it.to_bits() & (u128::MAX << 64)).into()),
        })
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let length = if self.0.is_ipv4() { 24 } else { 64 };
        write!(f, "{}/{length}", self.0)
    }
}
