//! Recognises the addresses that only an internal network can reach.

use url::{Host, Url};

/// The top-level domains that are reserved for private networks, or customary there.
const PRIVATE: [&str; 8] = [
    "arpa",
    "corp",
    "home",
    "internal",
    "lan",
    "local",
    "localdomain",
    "localhost",
];

/// Whether the host of `url` is a private address, a bare or private name, or a Kubernetes Service.
pub(super) fn is_internal(url: &str) -> bool {
    match Url::parse(url).ok().as_ref().and_then(Url::host) {
        Some(Host::Domain(name)) => {
            let labels = Vec::from_iter(name.trim_end_matches('.').split('.'));
            labels.len() == 1
                || labels.get(2) == Some(&"svc")
                || labels.last().is_some_and(|it| PRIVATE.contains(it))
        }
        Some(Host::Ipv4(ip)) => {
            let is_shared = matches!(ip.octets(), [100, 64..128, ..]);
            ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_shared
        }
        Some(Host::Ipv6(ip)) => {
            ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local()
        }
        None => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_of_private_networks_are_internal() {
        for host in [
            "n1:7717",
            "checks.lan",
            "roundsman.monitoring.svc.cluster.local",
            "roundsman.ops.svc.k8s.example.org",
            "10.0.0.9",
            "100.64.0.1",
            "[fd00::9]",
        ] {
            assert!(is_internal(&format!("http://{host}/checks")), "{host}");
        }
        for host in ["checks.example.org", "svc.example.org", "192.0.2.7:7717"] {
            assert!(!is_internal(&format!("https://{host}")), "{host}");
        }
    }
}
