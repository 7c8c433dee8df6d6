//! The classification of an address by its range.

use std::net::IpAddr;

/// Whether an address is on this machine, in a private network or public.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The address is on this machine.
    Local,
    /// The address is in a private network, so it may be reachable even without the uplink.
    Private,
    /// The address is neither local nor private.
    Public,
}

impl Scope {
    #[must_use]
    pub const fn of(address: IpAddr) -> Self {
        let address = address.to_canonical();
        let is_private = match address {
            IpAddr::V4(v4) => {
                // 100.64.0.0/10 is used by carrier-grade NAT and by overlay networks.
                let is_shared = v4.octets()[0] == 100 && v4.octets()[1] & 0xc0 == 64;
                v4.is_private() || v4.is_link_local() || is_shared
            }
            IpAddr::V6(v6) => v6.is_unique_local() || v6.is_unicast_link_local(),
        };
        if address.is_loopback() || address.is_unspecified() {
            Self::Local
        } else if is_private {
            Self::Private
        } else {
            Self::Public
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_classified_by_their_range() {
        let private = "10.0.0.1 192.168.7.2 100.100.1.1 169.254.0.9 fd00::1 ::ffff:172.16.0.1";
        for (scope, addresses) in [
            (Scope::Local, "127.0.0.53 ::1 0.0.0.0"),
            (Scope::Private, private),
            (Scope::Public, "198.51.100.2 100.128.0.1 2001:db8::1"),
        ] {
            for address in addresses.split(' ') {
                assert_eq!(Scope::of(address.parse().unwrap()), scope, "{address}");
            }
        }
    }
}
