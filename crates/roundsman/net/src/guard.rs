//! Restricts the addresses of API targets and sinks, and of discovered targets whose source has an allow-list.
//!
//! The check runs after resolution, for every connection and redirect, so a name that resolves to
//! loopback is denied too. Targets from files are exempt.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use base::Duration;
use config_reader::Diagnostic;
use ipnet::IpNet;

use crate::resolver::lookup_host;

/// How long [`Guard::check_host`] waits for a name server.
const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// The start of the YAML that allows an address.
const CONFIG_LINE: &str = "api: { allow_targets: [";

/// The origin of a target, which determines the addresses that it may reach.
#[derive(Clone, Debug)]
pub enum Trust {
    /// Defined in the config file; unrestricted.
    File,
    /// Created through the API.
    Api(Arc<Guard>),
}

/// The denied ranges and their configured exceptions.
#[derive(Clone, Debug, Default)]
pub struct Guard {
    /// `api.allow_targets`: these are not denied.
    pub allow: Vec<IpNet>,
    /// All other addresses are denied too.
    is_exclusive: bool,
}

/// Cloud metadata services, which expose credentials.
const METADATA: [IpAddr; 4] = [
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
];

impl Guard {
    /// Denies the internal ranges, except for `allow`.
    #[must_use]
    pub const fn opening(allow: Vec<IpNet>) -> Self {
        Self {
            allow,
            is_exclusive: false,
        }
    }

    /// Denies everything except [`model::Definition::networks`].
    pub fn only(networks: &str) -> Self {
        let allow = networks.split(' ').filter_map(|one| one.parse().ok());
        Self {
            allow: allow.collect(),
            is_exclusive: true,
        }
    }

    /// The setting that would allow a denied address.
    pub(crate) const fn setting(&self) -> &'static str {
        if self.is_exclusive {
            "allow_targets of the discovery source"
        } else {
            "api.allow_targets"
        }
    }

    /// The name of the denied range that contains `address`; `None` if it is allowed.
    #[must_use]
    pub fn denies(&self, address: IpAddr) -> Option<&'static str> {
        let inner = embedded(address);
        let opened = |ip: IpAddr| self.allow.iter().any(|net| net.contains(&ip));
        if opened(address) || inner.is_some_and(|ip| opened(ip.into())) {
            return None;
        }
        range_of(inner.map_or(address, IpAddr::V4)).or(self.is_exclusive.then_some("not allowed"))
    }

    /// Like [`Self::denies`]. The error ends with the config line that also allows `address`.
    pub fn check(&self, address: IpAddr) -> Result<(), Diagnostic> {
        let Some(range) = self.denies(address) else {
            return Ok(());
        };
        let needed = IpNet::from(embedded(address).map_or(address, IpAddr::V4));
        let networks = self.allow.iter().chain([&needed]).map(|net| match net {
            IpNet::V4(_) => net.to_string(),
            IpNet::V6(_) => format!("\"{net}\""),
        });
        let networks = Vec::from_iter(networks).join(", ");
        Err(Diagnostic::needs_file(format!(
            "{address} is a restricted address ({range}); to allow it, set this in the config file \
             and reload: {CONFIG_LINE}{networks}] }}"
        )))
    }

    /// Splits off the config line at the end of an error of [`Self::check`]. A sink's errors are stored as text.
    #[must_use]
    pub fn split_config_line(error: &str) -> Option<(&str, &str)> {
        error.find(CONFIG_LINE).map(|start| error.split_at(start))
    }

    /// The remedy of an error of [`Self::check`] that was stored as text. Other errors have none.
    #[must_use]
    pub fn remedy_of(error: &str) -> Option<config_reader::Remedy> {
        Self::split_config_line(error).map(|_| config_reader::Remedy::AddToFile)
    }

    /// Fails like [`Self::check`] if `host`, a name or an IP address, has only denied addresses.
    ///
    /// This reports a mistake early, but does not replace the check of each connection: a name
    /// that cannot be resolved passes.
    pub async fn check_host(&self, host: &str) -> Result<(), Diagnostic> {
        let found = tokio::time::timeout(LOOKUP_MAX, lookup_host(host, 0)).await;
        let found = found.ok().and_then(Result::ok).unwrap_or_default();
        self.allowed_of(found).map(drop)
    }

    /// Removes the denied addresses. Fails if that leaves none.
    pub(crate) fn allowed_of(
        &self,
        mut all: Vec<SocketAddr>,
    ) -> Result<Vec<SocketAddr>, Diagnostic> {
        // Local servers are more likely to listen on IPv4.
        let preferred = all.iter().map(SocketAddr::ip).min_by_key(IpAddr::is_ipv6);
        all.retain(|it| self.denies(it.ip()).is_none());
        if let Some(denied) = preferred.filter(|_| all.is_empty()) {
            self.check(denied)?;
        }
        Ok(all)
    }
}

/// The IPv4 address that an IPv6 address leads to: mapped, compatible or NAT64.
fn embedded(address: IpAddr) -> Option<Ipv4Addr> {
    let IpAddr::V6(v6) = address else { return None };
    match v6.segments() {
        [0, 0, 0, 0, 0, 0xffff, a, b] | [0x64, 0xff9b, 0, 0, 0, 0, a, b] => Some(join(a, b)),
        [0, 0, 0, 0, 0, 0, a, b] if a != 0 => Some(join(a, b)),
        _ => None,
    }
}

fn join(high: u16, low: u16) -> Ipv4Addr {
    Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low))
}

fn range_of(address: IpAddr) -> Option<&'static str> {
    let (link_local, unspecified) = match address {
        IpAddr::V4(v4) => (v4.is_link_local(), v4.octets()[0] == 0 || v4.is_broadcast()),
        IpAddr::V6(v6) => (v6.is_unicast_link_local(), v6.is_unspecified()),
    };
    if METADATA.contains(&address) || address == IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)) {
        Some("cloud metadata")
    } else if address.is_loopback() {
        Some("loopback")
    } else if link_local {
        Some("link-local")
    } else if unspecified {
        Some("unspecified")
    } else if address.is_multicast() {
        Some("multicast")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denied(address: &str) -> Option<&'static str> {
        Guard::default().denies(address.parse().unwrap())
    }

    #[test]
    fn internal_addresses_are_denied_in_every_notation() {
        for (address, range) in [
            ("127.0.0.1", "loopback"),
            ("127.9.9.9", "loopback"),
            ("::1", "loopback"),
            ("::ffff:127.0.0.1", "loopback"),
            ("::127.0.0.1", "loopback"),
            ("64:ff9b::7f00:1", "loopback"),
            ("169.254.169.254", "cloud metadata"),
            ("::ffff:169.254.169.254", "cloud metadata"),
            ("fd00:ec2::254", "cloud metadata"),
            ("169.254.1.1", "link-local"),
            ("fe80::1", "link-local"),
            ("0.0.0.0", "unspecified"),
            ("::", "unspecified"),
            ("::ffff:0.0.0.0", "unspecified"),
            ("255.255.255.255", "unspecified"),
            ("224.0.0.1", "multicast"),
            ("ff02::1", "multicast"),
        ] {
            assert_eq!(denied(address), Some(range), "{address}");
        }
        for address in [
            "10.0.0.1",
            "192.168.1.1",
            "8.8.8.8",
            "2001:db8::1",
            "::ffff:10.0.0.1",
        ] {
            assert_eq!(denied(address), None, "{address}");
        }
    }

    #[test]
    fn the_suggested_line_keeps_the_allowed_ranges() {
        let guard = Guard::opening(vec!["fe80::/10".parse().unwrap()]);
        let error = guard.check("::ffff:127.0.0.1".parse().unwrap());
        let line = r#"api: { allow_targets: ["fe80::/10", 127.0.0.1/32] }"#;
        assert!(error.unwrap_err().message.ends_with(line));
    }

    #[test]
    fn an_allowed_range_opens_itself_and_nothing_else() {
        let guard = Guard::opening(vec!["127.0.0.0/8".parse().unwrap()]);
        assert_eq!(guard.denies("127.0.0.1".parse().unwrap()), None);
        assert_eq!(guard.denies("::ffff:127.0.0.1".parse().unwrap()), None);
        assert!(guard.denies("169.254.0.1".parse().unwrap()).is_some());
    }
}
