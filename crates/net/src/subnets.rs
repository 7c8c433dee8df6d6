//! Finds the addresses of this machine, and the subnets that it reaches without a gateway.

use model::{Distance, Subnet};

/// The machine's own addresses, followed by its subnets; empty if the interfaces cannot be read.
#[must_use]
pub fn of_this_machine() -> Vec<Subnet> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let (mut own, mut links) = (Vec::new(), Vec::new());
    for interface in interfaces.iter().filter(|it| !it.is_loopback()) {
        let (full, length) = match &interface.addr {
            if_addrs::IfAddr::V4(it) => (32, it.prefixlen),
            if_addrs::IfAddr::V6(it) => (128, it.prefixlen),
        };
        let subnet = |length, distance| Subnet {
            address: interface.ip(),
            length,
            distance,
        };
        own.push(subnet(full, Distance::Local));
        // The subnet of a tunnel, such as WireGuard's, is at the far end of the uplink.
        links.extend((!interface.is_p2p()).then(|| subnet(length, Distance::Link)));
    }
    own.append(&mut links);
    own
}
