//! Places the sinks, the servers of `node.uplink` and some peers on their paths, as witnesses.

use std::net::IpAddr;

use base::Time;
use model::alerting::LostPath;
use model::{Connection, Server, host_id};

use super::witness::{LOSSES_MAX, Witness};
use super::{Avoided, Contact, Finding, Host, NOWHERE, PUBLIC, PathId, Uplink, is_private};
use crate::timing::{IDLE_TEST_EVERY, LOSSY_MAX};

/// How many peers are tested on each path.
const PEERS_MAX: usize = 3;

impl Uplink {
    /// Keeps one witness for each server and address family, for `node.uplink` also for each proxy in use, and
    /// for some peers. A new server is tested at once, so that a blocked one is known before a target fails.
    pub(super) fn place_witnesses(&mut self, now: Time) {
        let used = self.paths.values().filter(|it| it.used_until.is_some());
        let proxies = used.filter_map(|it| it.proxy.clone()).map(Some);
        let mut servers = Vec::new();
        for proxy in proxies.chain([None]) {
            for address in self.configured.iter().cloned() {
                let proxy = proxy.clone();
                let server = Server {
                    address,
                    proxy,
                    is_name_server: false,
                };
                servers.push((None, server));
            }
        }
        servers.extend(self.sinks.iter().cloned().map(|it| (Some(it.0), it.1)));

        let mut wanted: Vec<(PathId, Witness)> = Vec::new();
        for (peer, name, address) in self.peers.iter().cloned() {
            if let Some((id, host)) = self.locate(address)
                && wanted.iter().filter(|it| it.0 == id).count() < PEERS_MAX
            {
                wanted.push((id, Witness::new(Contact::Peer(peer), Some(name), host)));
            }
        }

        for (name, server) in servers {
            // A server counts as public until a test has found its address.
            let through = server.proxy.as_ref().map(|it| vec![self.through(it)]);
            for id in through.unwrap_or_else(|| vec![PUBLIC, PUBLIC + 1]) {
                let contact = Contact::Server(server.clone(), id == PUBLIC + 1);
                if wanted.iter().all(|it| it.1.contact != contact) {
                    let host = Host::Name(host_id(&server.address));
                    wanted.push((id, Witness::new(contact, name.clone(), host)));
                }
            }
        }

        for (id, path) in &mut self.paths {
            path.witnesses.retain(|it| {
                let is_same = |(on, new): &mut (PathId, Witness)| {
                    new.contact == it.contact && new.name == it.name && (it.is_server() || on == id)
                };
                it.is_target() || wanted.extract_if(.., is_same).next().is_some()
            });
        }

        for (id, mut new) in wanted {
            if new.is_server() {
                self.outputs.extend(new.start(now, false, false));
            }
            self.path(id).witnesses.push(new);
        }
    }

    /// Contacts one server of `node.uplink`, and one that may have got a usable address.
    pub(super) fn test_idle(&mut self, now: Time) {
        if now < self.idle_at {
            return;
        }
        self.idle_at = now + IDLE_TEST_EVERY;
        self.paths.retain(|_, it| {
            it.used_until.take_if(|at| *at <= now);
            it.used_until.is_some() || !it.witnesses.iter().all(Witness::is_target)
        });
        self.place_witnesses(now);
        for is_located in [true, false] {
            let due = self.witnesses(is_located);
            let due = due.filter(|it| !is_located || it.is_configured());
            let attempt = due.min_by_key(|it| it.contacted);
            let attempt = attempt.and_then(|it| it.start(now, true, false));
            self.outputs.extend(attempt);
        }
    }

    pub(super) fn glance(&mut self, now: Time) {
        let named = self.witnesses(true).filter(|it| it.name.is_some());
        let attempts = Vec::from_iter(named.filter_map(|it| it.start(now, true, false)));
        self.outputs.extend(attempts);
    }

    /// The witnesses that are on a path, or those that are on none.
    fn witnesses(&mut self, on: bool) -> impl Iterator<Item = &mut Witness> {
        let paths = self.paths.values_mut();
        (paths.filter(move |it| (it.id != NOWHERE) == on)).flat_map(|it| &mut it.witnesses)
    }

    /// Passes the result of an attempt to its witness, after moving a server to the path of its address.
    pub(super) fn contacted(
        &mut self,
        now: Time,
        who: &Contact,
        address: Option<IpAddr>,
        result: &Connection,
    ) {
        if matches!(who, Contact::Server(server, _) if server.is_name_server) {
            return self.name_server_contacted(now, who, result);
        }

        let mut all = self.paths.values();
        let Some((from, index)) = all.find_map(|it| Some((it.id, it.awaiting(who)?))) else {
            return;
        };

        let mut witness = self.path(from).witnesses.remove(index);
        let (id, host) = match (address, who) {
            (_, Contact::Target(_)) if *result == Connection::Untestable => return,
            _ if *result == Connection::Untestable => (NOWHERE, witness.host),
            (Some(address), _) => self.locate(address).unwrap_or((NOWHERE, Host::Local)),
            // A server that has never responded over IPv6 may have no such address.
            (None, Contact::Server(_, true)) if !witness.has_passed => (NOWHERE, witness.host),
            (None, Contact::Server(server, _)) => {
                let proxy = server.proxy.as_ref();
                (proxy.map_or(from, |it| self.through(it)), witness.host)
            }
            (None, _) => (from, witness.host),
        };

        witness.place(host, address, id != from);
        let path = self.path(id);
        let index = index.min(path.witnesses.len());
        path.witnesses.insert(index, witness);

        if path.record(now, index, result) && id != NOWHERE {
            // The other hosts show whether this one is at fault, or its path, or the whole uplink.
            self.request_all(false);
        }
    }

    /// The servers that are unreachable in every address family, or behind a link that loses most packets.
    pub(super) fn avoided(&self, now: Time) -> Avoided {
        let mut avoided = Avoided::default();
        let mut reachable = Vec::new();
        let paths = self.paths.values().filter(|it| it.id != NOWHERE);
        for (path, it) in paths.flat_map(|path| path.witnesses.iter().map(move |it| (path, it))) {
            let Contact::Server(server, _) = &it.contact else {
                continue;
            };

            // A proxy may forward a sink's requests although it opens no tunnel to its port.
            let is_certain = it.has_passed || server.proxy.is_none();
            let is_silent = is_certain && it.finding == Some(Finding::Silent);
            if is_silent || it.refuses() && path.is_lost() || now < path.hold.0 {
                let loss = if is_private(path.id) {
                    LostPath::Network
                } else {
                    LostPath::Uplink
                };
                let error = it
                    .error
                    .clone()
                    .unwrap_or_else(|| loss.description().into());
                avoided.unreachable.insert(server.clone(), error);
            } else {
                reachable.push(server);
            }

            let is_lossy = path.is_cut() && path.is_lossy(now) && it.losses > LOSSES_MAX / 2;
            if is_lossy && now.since(path.cut_at) < LOSSY_MAX {
                avoided.lossy.insert(server.clone());
            }
        }

        avoided.unreachable.retain(|it, _| !reachable.contains(&it));
        avoided
    }
}
