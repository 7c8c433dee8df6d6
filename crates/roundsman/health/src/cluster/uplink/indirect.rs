//! Seeks indirect proof of a path whose own witnesses are silent, before that path counts as lost.
//!
//! All targets and sinks on a path may run on one hypervisor. Any path beyond the link then proves the link,
//! and a name server proves the way to itself. Only responses count here: the silence of these hosts never
//! excuses a timeout.

use std::net::{IpAddr, SocketAddr};

use base::Time;
use model::{Connection, Distance, Network, Server};

use super::host::Host;
use super::witness::Witness;
use super::{Contact, Finding, NOWHERE, Path, PathId, Uplink, is_link, is_outward};

const DNS_PORT: u16 = 53;

impl Uplink {
    /// Keeps one witness for each name server on another machine.
    pub(super) fn place_name_servers(&mut self) {
        let listed = self.subnets.iter().flat_map(|it| &it.name_servers);
        let remote: Vec<IpAddr> = listed
            .copied()
            .filter(|it| self.locate(*it).is_some())
            .collect();
        self.name_servers.retain(|it, _| remote.contains(it));
        for address in remote {
            self.name_servers.entry(address).or_insert_with(|| {
                let server = Server {
                    address: SocketAddr::new(address, DNS_PORT).to_string().into(),
                    proxy: None,
                    is_name_server: true,
                };
                let contact = Contact::Server(server, address.is_ipv6());
                Witness::new(contact, None, Host::Address(address))
            });
        }
    }

    pub(super) fn name_server_contacted(&mut self, now: Time, who: &Contact, result: &Connection) {
        let mut outputs = Vec::new();
        if let Some(witness) = self.name_servers.values_mut().find(|it| it.contact == *who) {
            witness.record(now, result, false, &mut outputs);
        }
        self.outputs.extend(outputs);
    }

    /// Whether this is a public name server. A connection to one proves nothing, because many routers
    /// redirect port 53 to themselves.
    pub(crate) fn needs_query(&self, server: &Server) -> bool {
        let is_public = |it: SocketAddr| Distance::of(it.ip(), &self.subnets) == Distance::Public;
        server.is_name_server && server.address.parse().is_ok_and(is_public)
    }

    /// Starts tests for the paths that need indirect proof, and applies their results. Returns whether the
    /// paths must run again.
    pub(super) fn seek_indirect_proof(&mut self, now: Time) -> bool {
        let inquiries: Vec<(PathId, Time)> = self
            .paths
            .values_mut()
            .filter_map(|it| Some((it.id, it.update_inquiry(now)?)))
            .collect();
        let mut has_changed = false;
        for (id, began) in inquiries {
            has_changed |= self.inquire(now, id, began);
        }
        has_changed
    }

    fn inquire(&mut self, now: Time, id: PathId, began: Time) -> bool {
        let path = &self.paths[&id];
        let beyond = self.paths.values().filter(|it| is_beyond(it.id, id));
        let addresses: Vec<IpAddr> = self
            .name_servers
            .keys()
            .copied()
            .filter(|it| self.proves(*it, path))
            .collect();
        let name_servers = addresses.iter().map(|it| &self.name_servers[it]);

        let passed = name_servers
            .clone()
            .filter(|it| it.finding == Some(Finding::Responds));
        let proofs = passed
            .filter_map(|it| it.tested)
            .chain(beyond.clone().filter_map(Path::proven));
        if let Some(at) = proofs
            .max()
            .filter(|at| *at >= began && Some(*at) > path.proven())
        {
            self.path(id).prove_indirectly(now, at);
            return true;
        }

        let may_respond = beyond.clone().any(Path::may_respond)
            || name_servers
                .clone()
                .any(|it| !it.has_failed() || it.tested < Some(began));
        if !may_respond {
            self.path(id).accept_loss(now);
        }
        if !self.path(id).take_inquiry_round(now) {
            return false;
        }

        let is_lost = self.path(id).is_lost();
        for (address, witness) in &mut self.name_servers {
            if addresses.contains(address) {
                self.outputs.extend(witness.start(now, false, is_lost));
            }
        }
        for other in self.paths.values_mut().filter(|it| is_beyond(it.id, id)) {
            other.request(true);
        }
        true
    }

    /// Whether a response of this name server shows that the silent hosts of `path` could be reached.
    fn proves(&self, name_server: IpAddr, path: &Path) -> bool {
        let mut silent = path.silent_hosts().filter_map(Host::address);
        if is_link(path.id) {
            // A name server behind another interface may be a container or a VPN client on this machine.
            let subnets = self
                .subnets
                .iter()
                .filter(|it| it.name_servers.contains(&name_server));
            silent.any(|host| subnets.clone().any(|it| it.contains(host)))
        } else if is_outward(path.id) {
            self.locate(name_server)
                .is_some_and(|(id, _)| id == path.id)
        } else {
            // The name server of the node's own site says nothing about a VPN.
            let is_on_path = self
                .locate(name_server)
                .is_some_and(|(id, _)| id == path.id);
            is_on_path && silent.any(|host| Network::of(host) == Network::of(name_server))
        }
    }

    /// The hosts other than its own witnesses whose test has last proven a path.
    pub(crate) fn indirect_witnesses<'a>(
        &'a self,
        path: &'a Path,
    ) -> impl Iterator<Item = &'a Witness> {
        let beyond = self.paths.values().filter(|it| is_beyond(it.id, path.id));
        let farther = beyond
            .flat_map(|it| &it.witnesses)
            .filter(|it| it.tested >= path.proven());
        let name_servers = self
            .name_servers
            .values()
            .filter(|it| it.tested == path.proven());
        farther
            .chain(name_servers)
            .filter(|it| it.finding == Some(Finding::Responds) && path.proven().is_some())
    }
}

/// Whether the packets of the path `outer` cross the path `inner`.
const fn is_beyond(outer: PathId, inner: PathId) -> bool {
    is_link(inner) && !is_link(outer) && outer != NOWHERE
}
