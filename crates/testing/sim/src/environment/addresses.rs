//! The IP addresses of targets and servers.

use std::net::IpAddr;

use base::hash64;

use super::{Environment, Route};

impl Route {
    /// The address of the host `name` on this kind of path. Two subnets may collide, as their names are hashed.
    pub(crate) fn address(self, subnet: &str, name: &str) -> IpAddr {
        let [.., c, _] = hash64(subnet.as_bytes()).to_be_bytes();
        let [.., d] = hash64(name.as_bytes()).to_be_bytes();

        match self {
            Self::Link | Self::Proxy => [192, 168, c, d].into(),
            Self::Vpn => [172, 16, c, d].into(),
            Self::Ipv4 => [198, 18, c, d].into(),
            Self::Ipv6 => [0x2001, 0xdb8, 0, 0, 0, 0, u16::from(c), u16::from(d)].into(),
        }
    }
}

impl Environment {
    /// The address of a target as `node` sees it, if its checks reveal one. All targets of one scenario entry
    /// share an address.
    pub(crate) fn address_of_target(&self, node: usize, target: usize) -> Option<IpAddr> {
        let route = self.route_to_target(node, target);
        let settings = self.original(target);
        let subnet = match settings.subnet.as_str() {
            "" => &settings.name,
            subnet => subnet,
        };

        let has_address = !settings.plugin && !settings.domain && !settings.is_job();
        has_address.then(|| route.address(subnet, &settings.name))
    }
}
