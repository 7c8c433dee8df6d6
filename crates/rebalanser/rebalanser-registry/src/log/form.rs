//! A server's side of forming and joining a log. Start reading at [`Formation::step`].
//!
//! Two logs where one was intended would each have a quorum. A log is therefore formed only if every listed server
//! responds, belongs to no log and lists the same servers, and if no existing log claims this server's address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use openraft::BasicNode;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use super::gate::Gate;
use super::link::{Contact, View, Views};
use super::lock;
use super::node::{Membership, Node, contains};
use super::wire::{Greeting, Request, Response, differ};
use crate::Identity;

const INTERVAL: Duration = Duration::from_millis(100);
/// How long an empty server waits for former peers before it forms a log. They reconnect every 200 ms.
const CLAIM_WAIT: Duration = Duration::from_secs(1);
/// Covers the leader's connection to this server, and its change of the membership.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
/// A reason for waiting is logged after this long, and then at this interval.
const LOG_DELAYS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(10)];

pub(super) struct Formation {
    node: Arc<Node>,
    listens: SocketAddr,
    /// With TLS, the host name that this server listens on, and the port. Its certificate may lack the IP address.
    name: Option<String>,
    /// This server's address as the others know it, once it has reached itself there.
    own: Option<String>,
    /// No log is formed before this time.
    not_before: Instant,
    gate: Gate,
}

impl Formation {
    /// `listen` is the configured address, and `listens` the bound one.
    pub(super) fn new(node: Arc<Node>, listens: SocketAddr, listen: &str) -> Self {
        let is_named = node.tls.is_some() && listen.parse::<SocketAddr>().is_err();
        let host = listen.rsplit_once(':').filter(|_| is_named);
        // No log can be looking for a port that the system chose.
        let wait = if listen.ends_with(":0") {
            Duration::ZERO
        } else {
            CLAIM_WAIT
        };
        Self {
            gate: Gate::new(node.clone()),
            node,
            listens,
            name: host.map(|(host, _)| format!("{host}:{}", listens.port())),
            own: None,
            not_before: Instant::now() + wait,
        }
    }

    pub(super) async fn run(mut self) {
        let mut next_log = Instant::now() + LOG_DELAYS[0];
        loop {
            let refusal = self.gate.update().await;
            let waiting = match refusal {
                None => self.step().await.err(),
                Some(_) => None,
            };
            let now = Instant::now();
            match (&refusal, &waiting) {
                (None, None) => next_log = now + LOG_DELAYS[0],
                _ if now < next_log => {}
                (Some(refusal), _) => error!(event = "log_refusing_to_serve", "{refusal}"),
                (None, Some(waiting)) => warn!(event = "log_waiting_to_join", "{waiting}"),
            }
            if now >= next_log {
                next_log = now + LOG_DELAYS[1];
            }
            lock(&self.node.state).waiting = waiting;
            sleep(INTERVAL).await;
        }
    }

    /// One attempt to be a member under the current address. The error describes what this server waits for.
    async fn step(&mut self) -> Result<(), String> {
        let views = self.node.links.views();
        let membership = self.node.membership();
        if contains(&membership, self.node.id) && membership.nodes().count() > 1 {
            // It has rejoined. A stale claim would stop it if it ever became the only voter.
            lock(&self.node.state).claimants.clear();
        }

        let mut listed = [&self.node.join[..], &lock(&self.node.state).claimants].concat();
        let logged = membership.membership().get_node(&self.node.id);
        let logged = logged.map(|it| it.addr.clone());
        let own = self.own_address(&views, listed.iter().chain(&logged))?;
        listed.sort();
        listed.dedup();
        let wanted: BTreeSet<&String> = self.node.join.iter().chain([&own]).collect();
        lock(&self.node.state).wanted = wanted.into_iter().cloned().collect();

        let others = views
            .contacts()
            .filter(|(_, it)| it.greeting.id != self.node.id);
        let formed: Vec<_> = others.filter(|(_, it)| it.greeting.formed).collect();
        let formed: Vec<_> = formed
            .iter()
            .map(|(target, it)| (&*target.server, &***it))
            .collect();

        match (self.node.has_entries(), logged) {
            (true, Some(logged)) if logged == own => Ok(()),
            (true, Some(_)) => self.announce(&views, &membership, &own).await,
            (true, None) => Err("waiting for the leader to send the log".to_owned()),
            (false, _) if formed.is_empty() => self.form(&views, &listed, &own).await,
            (false, _) => self.join(&formed, &own).await,
        }
    }

    /// The first of `candidates` that leads to this server only, or else the address that it listens on.
    fn own_address<'a>(
        &mut self,
        views: &Views,
        candidates: impl Iterator<Item = &'a String>,
    ) -> Result<String, String> {
        let mut pending = None;
        let mut provisional = None;

        for address in candidates {
            let found = views
                .contacts()
                .filter(|(target, _)| target.server == *address);
            let (own, others): (Vec<_>, Vec<_>) =
                found.partition(|(_, it)| it.greeting.id == self.node.id);
            match own.first().filter(|_| self.own.is_none()) {
                // A name for several servers cannot be the address of one.
                Some((target, _)) if !others.is_empty() => {
                    let name = self.name.clone().filter(|name| name != address);
                    self.own = name.or_else(|| target.address.map(|it| it.to_string()));
                }
                // A silent address may turn out to be another server.
                Some(_) if !silent(views, address).is_empty() => {
                    provisional = provisional.or(Some(address))
                }
                Some(_) => self.own = Some(address.clone()),
                None => {}
            }

            if own.is_empty() && others.is_empty() && views.is_connecting(address) {
                pending = Some(address);
            }
        }

        match (self.own.as_ref().or(provisional), pending) {
            (Some(own), _) => Ok(own.clone()),
            (None, Some(address)) => Err(format!("connecting to {address}")),
            (None, None) if self.listens.ip().is_unspecified() => Err(format!(
                "no address in the join list resolves to this server, and other servers \
                     cannot reach it at {}; add its reachable address to the list ({})",
                self.listens,
                unreachable(views, &self.node.join).join(", ")
            )),
            (None, None) => Ok(self
                .name
                .clone()
                .unwrap_or_else(|| self.listens.to_string())),
        }
    }

    async fn form(&self, views: &Views, listed: &[String], own: &str) -> Result<(), String> {
        let node = &self.node;
        if node.log().is_some() || !lock(&node.state).claimants.is_empty() {
            return Err(format!(
                "this address belongs to an existing log; waiting to rejoin it through {}",
                listed.join(",")
            ));
        }

        let missing = unreachable(views, listed);
        if !missing.is_empty() {
            return Err(format!(
                "waiting for {} to form the log",
                missing.join(", ")
            ));
        }

        let wanted = lock(&node.state).wanted.clone();
        let mut members = BTreeMap::from([(node.id, BasicNode::new(own))]);
        for (target, contact) in views.contacts().filter(|(_, it)| it.greeting.id != node.id) {
            if contact.greeting.wanted != wanted {
                return Err(format!(
                    "the join lists differ: {target} has {}, but this server has {}; \
                         start all initial servers with the same addresses",
                    contact.greeting.wanted.join(","),
                    wanted.join(",")
                ));
            }
            members.insert(contact.greeting.id, BasicNode::new(&target.server));
        }

        if members.len() > wanted.len() {
            return Err(
                "a name in the join list resolves to several servers; list each initial \
                 server separately"
                    .to_owned(),
            );
        }

        let is_alone = members.len() == 1;
        // A list with a separate name for each of several empty servers is complete, even if a name has a dead address.
        if is_alone || members.len() < wanted.len() {
            require_all_addresses(views, listed)?;
        }

        if Instant::now() < self.not_before {
            return Err(
                "waiting for servers of an existing log before forming a new one".to_owned(),
            );
        }

        if is_alone {
            self.gate.anticipate();
        }
        // All first servers do this with the same members. For a late one it fails, because it has voted already.
        let formed = node.raft.initialize(members).await;
        formed.map_err(|error| format!("the log is being formed: {error}"))?;
        info!(
            event = "log_formed",
            members = wanted.join(","),
            "formed a new log"
        );
        Ok(())
    }

    /// Joins an existing log with an empty disk.
    async fn join(&self, formed: &[(&str, &Contact)], own: &str) -> Result<(), String> {
        let logs = formed
            .iter()
            .filter_map(|(address, it)| Some((it.log()?, *address)));
        let logs: BTreeMap<u128, &str> = logs.collect();
        if logs.len() > 1 {
            let describe =
                |(log, address): (&u128, _)| format!("{address} belongs to {}", Identity(*log));
            return Err(format!(
                "the join list names different logs: {}; list the servers of one log only",
                logs.iter().map(describe).collect::<Vec<_>>().join(", ")
            ));
        }
        let log = logs.into_keys().next();
        let is_same_log = |it: &Greeting| !differ(it.status.log, log);
        self.request(formed.iter().copied(), own, is_same_log).await
    }

    /// Reports a new address, but only to servers that are known to belong to this server's log.
    async fn announce(
        &self,
        views: &Views,
        membership: &Membership,
        own: &str,
    ) -> Result<(), String> {
        let log = self.node.log();
        let is_same_log =
            |it: &Greeting| contains(membership, it.id) || (log.is_some() && it.status.log == log);
        if self.node.leads() {
            let admitted = self.node.admit(self.node.id, own.to_owned()).await;
            return joined(admitted)
                .map_err(|error| format!("cannot change the address to {own}: {error}"));
        }
        let peers = views.contacts().filter(|(_, it)| is_same_log(&it.greeting));
        let peers: Vec<_> = peers.map(|(target, it)| (&*target.server, &**it)).collect();
        self.request(peers.into_iter(), own, is_same_log).await
    }

    async fn request<'a>(
        &self,
        servers: impl Iterator<Item = (&'a str, &'a Contact)>,
        own: &str,
        is_same_log: impl Fn(&Greeting) -> bool,
    ) -> Result<(), String> {
        let request = Request::Join {
            id: self.node.id,
            address: own.to_owned(),
        };

        let mut why = "waiting for a log server to respond".to_owned();
        for (address, contact) in servers {
            let response = contact.session.call_leader(&request, &is_same_log);
            let response = timeout(JOIN_TIMEOUT, contact.session.while_responsive(response)).await;
            match response
                .unwrap_or_else(|late| Err(late.into()))
                .and_then(joined)
            {
                Ok(()) => {
                    info!(
                        event = "log_joined",
                        through = address,
                        "joined an existing log"
                    );
                    // The entry that admits this server is still on its way.
                    sleep(CLAIM_WAIT).await;
                    return Ok(());
                }
                Err(error) => why = format!("cannot join the log through {address}: {error}"),
            }
        }

        sleep(2 * INTERVAL).await;
        Err(why)
    }
}

fn joined(response: Response) -> std::io::Result<()> {
    match response {
        Response::Joined => Ok(()),
        other => Err(other.into_error()),
    }
}

/// The addresses at which no server responds, each with the reason.
fn unreachable(views: &Views, addresses: &[String]) -> Vec<String> {
    let describe = |address: &String| {
        let error = views
            .at(address)
            .next()
            .map(View::error)
            .unwrap_or_default();
        let is_down = views.at(address).all(|view| view.contact().is_none());
        is_down.then(|| format!("{address} ({error})"))
    };
    addresses.iter().filter_map(describe).collect()
}

/// Fails while a name may hide servers of an existing log.
fn require_all_addresses(views: &Views, listed: &[String]) -> Result<(), String> {
    for name in listed {
        if let Some(address) = silent(views, name).first() {
            return Err(format!(
                "waiting for {name} ({address}), which may be a server of an existing \
                     log; to form a new log, list each initial server by its own address"
            ));
        }
    }
    Ok(())
}

/// The IP addresses behind `name` that do not respond although another one does.
fn silent(views: &Views, name: &str) -> Vec<SocketAddr> {
    let behind = views.0.iter().filter(|(target, _)| target.server == name);
    let behind =
        behind.filter_map(|(target, view)| Some((target.address?, view.contact().is_some())));
    silent_in_family(&behind.collect::<Vec<_>>())
}

/// Takes each address and whether it responds. A name often has an IPv6 address on which nothing listens, so only
/// families with a response count.
fn silent_in_family(addresses: &[(SocketAddr, bool)]) -> Vec<SocketAddr> {
    let is_used = |is_ipv4| {
        addresses
            .iter()
            .any(|(it, is_up)| *is_up && it.is_ipv4() == is_ipv4)
    };
    let silent = addresses
        .iter()
        .filter(|(it, is_up)| !is_up && is_used(it.is_ipv4()));
    silent.map(|(address, _)| *address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_from_one_address_of_a_name_does_not_cover_the_others_of_its_family() {
        let [own, other, ipv6] =
            ["127.0.0.1:1", "127.0.0.2:1", "[::1]:1"].map(|it| it.parse().unwrap());
        assert_eq!(
            silent_in_family(&[(own, true), (other, false), (ipv6, false)]),
            [other]
        );
        assert_eq!(
            silent_in_family(&[(own, true), (other, true), (ipv6, false)]),
            []
        );
    }
}
