//! Finds the addresses of this machine, the subnets that it reaches without a gateway, and the interface
//! that leads to each name server.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use if_addrs::{IfAddr, Interface};
use model::{Distance, Scope, Subnet};

use crate::connect::source_towards;
use crate::resolver::name_servers;

/// How the names of VPN interfaces usually begin. They identify a tunnel on a system without sysfs.
const TUNNEL_PREFIXES: [&str; 4] = ["tap", "tun", "wg", "zt"];
/// The name server of Azure's virtual networks. Its address is public, but belongs to each machine's host.
const AZURE_NAME_SERVER: Ipv4Addr = Ipv4Addr::new(168, 63, 129, 16);

/// The machine's own addresses, followed by its subnets; empty if the interfaces cannot be read.
#[must_use]
pub fn of_this_machine() -> Vec<Subnet> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let routes: Vec<(IpAddr, IpAddr)> = name_servers()
        .into_iter()
        .filter(|server| !is_on_host(server.ip()))
        .filter_map(|server| Some((source_towards(server)?, server.ip())))
        .collect();

    let mut own = Vec::new();
    let mut links = Vec::new();
    for interface in interfaces.iter().filter(|it| !it.is_loopback()) {
        let (full, length) = match &interface.addr {
            IfAddr::V4(it) => (32, it.prefixlen),
            IfAddr::V6(it) => (128, it.prefixlen),
        };
        let address = interface.ip();
        let reached = routes.iter().filter(|(source, _)| *source == address);
        let subnet = |length, distance| Subnet {
            address,
            length,
            distance,
            name_servers: reached.clone().map(|(_, server)| *server).collect(),
        };
        own.push(subnet(full, Distance::Local));
        // The subnet of a tunnel, such as WireGuard's, is at the far end of the uplink.
        if !is_tunnel(interface) {
            links.push(subnet(length, Distance::Link));
        }
    }
    own.append(&mut links);
    own
}

/// Whether a name server with this address usually runs on the host of this container or virtual machine.
/// Its responses then prove no path.
fn is_on_host(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(it) => it.is_link_local() || it == AZURE_NAME_SERVER,
        IpAddr::V6(it) => it.is_unicast_link_local(),
    }
}

/// Some VPNs emulate Ethernet, so the point-to-point flag does not find them all.
fn is_tunnel(interface: &Interface) -> bool {
    let name = &interface.name;
    let is_virtual = || {
        TUNNEL_PREFIXES.iter().any(|it| name.starts_with(it))
            || Path::new(&format!("/sys/class/net/{name}/tun_flags")).exists()
    };
    interface.is_p2p() || Scope::of(interface.ip()) == Scope::Private && is_virtual()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_local_name_servers_and_that_of_azure_are_on_the_host() {
        for address in ["169.254.1.1", "fe80::1", "168.63.129.16"] {
            assert!(is_on_host(address.parse().unwrap()), "{address}");
        }
        for address in ["10.0.0.2", "168.63.129.17", "2001:db8::1"] {
            assert!(!is_on_host(address.parse().unwrap()), "{address}");
        }
    }
}
