//! Reports the join addresses that do not lead to a member, and why.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::joining::{JoinFailure, Joining};
use base::{Duration, Time};
use health::ClusterView;
use health::MemberState;
use tokio::sync::watch;
use tokio::task::JoinSet;
use transport::{JoinCause, Sender};

use super::join::Entry;

const UPDATE_EVERY: Duration = Duration::from_millis(500);
const DIAGNOSE_EVERY: Duration = Duration::from_secs(10);
/// The most addresses that are tested and reported.
const ADDRESSES_MAX: usize = 64;
/// Nodes rarely start at the same moment, so a younger failure is not logged. A node with peers
/// does not report it at all.
const GRACE: Duration = Duration::from_secs(15);
/// The least time between warnings.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// The time after which a node without peers repeats an unchanged warning.
const REPEAT_EVERY: Duration = Duration::from_mins(10);

/// Keeps [`NodeHandle::joining`] current and logs failures.
pub(super) async fn watch(
    entries: watch::Receiver<Vec<Entry>>,
    sender: Sender,
    handle: Arc<NodeHandle>,
) {
    let mut monitor = Monitor::default();
    let mut diagnoses = JoinSet::new();
    loop {
        tokio::time::sleep(UPDATE_EVERY).await;
        let view = handle.view_owned();
        let Some(cluster_view) = view.cluster_view() else {
            continue;
        };

        while let Some(Ok((address, cause))) = diagnoses.try_join_next() {
            monitor.diagnosed(address, cause);
        }

        let now = handle.clock().now();
        let joining = monitor.update(now, &entries.borrow(), &Members::of(cluster_view));
        for address in monitor.due(now) {
            let sender = sender.clone();
            diagnoses.spawn(async move { (address, sender.diagnose(address).await) });
        }

        monitor.log(now, &joining);
        handle.publish_joining(Arc::new(joining));
    }
}

/// The part of the member list that decides which join addresses have failed.
#[derive(Debug, Default)]
struct Members {
    has_peers: bool,
    /// Includes dead members, which are reported as such.
    addresses: BTreeSet<SocketAddr>,
    /// Join addresses that turned out to lead to this node.
    own: Vec<SocketAddr>,
}

impl Members {
    fn of(cluster_view: &ClusterView) -> Self {
        let mut others = cluster_view
            .members
            .iter()
            .filter(|member_view| member_view.name != cluster_view.me);
        Self {
            has_peers: others.any(|member_view| {
                matches!(member_view.state, MemberState::Alive | MemberState::Suspect)
            }),
            addresses: cluster_view
                .members
                .iter()
                .map(|member_view| member_view.address)
                .collect(),
            own: cluster_view.own_addresses.clone(),
        }
    }
}

#[derive(Debug, Default)]
struct Monitor {
    /// The addresses to test: when the next test is due, and the result of the last.
    tests: BTreeMap<SocketAddr, (Time, Option<JoinCause>)>,
    /// When each failure began, by [`JoinFailure::address`].
    since: BTreeMap<String, Time>,
    /// The last warning, until all failures have ended.
    logged: Option<Joining>,
    logged_at: Option<Time>,
}

impl Monitor {
    fn diagnosed(&mut self, address: SocketAddr, cause: JoinCause) {
        if let Some((_, result)) = self.tests.get_mut(&address) {
            *result = Some(cause);
        }
    }

    fn due(&mut self, now: Time) -> Vec<SocketAddr> {
        let due = self.tests.iter_mut().filter(|(_, (at, _))| *at <= now);
        let postponed = due.map(|(address, (at, _))| {
            *at = now + DIAGNOSE_EVERY;
            *address
        });
        postponed.collect()
    }

    fn update(&mut self, now: Time, entries: &[Entry], members: &Members) -> Joining {
        let tests = std::mem::take(&mut self.tests);
        let since = std::mem::take(&mut self.since);
        let mut joining = Joining::default();

        for (entry, resolved) in missing(entries, members).take(ADDRESSES_MAX) {
            joining.is_alone = !members.has_peers;
            let cause = resolved.map_or(Some(JoinCause::Unresolved), |address| {
                let test = tests.get(&address).copied().unwrap_or((now, None));
                self.tests.insert(address, test);
                test.1
            });
            // A working address without a member leads to one that advertises another address.
            let cause = cause.filter(|cause| joining.is_alone || *cause != JoinCause::NoResponse);
            let Some(cause) = cause else { continue };

            let failure = JoinFailure {
                entry: entry.name.clone(),
                resolved,
                cause,
            };
            let began = since.get(&failure.address()).copied().unwrap_or(now);
            let is_first = self.since.insert(failure.address(), began).is_none();
            if is_first && (joining.is_alone || now.since(began) >= GRACE) {
                joining.failures.push(failure);
            }
        }
        joining
    }

    fn warns(&mut self, now: Time, joining: &Joining) -> bool {
        let is_lasting = self.since.values().any(|began| now.since(*began) >= GRACE);
        let has_passed = |span| self.logged_at.is_none_or(|at| now.since(at) >= span);
        let is_due = if self.logged.as_ref() == Some(joining) {
            joining.is_alone && has_passed(REPEAT_EVERY)
        } else {
            has_passed(LOG_EVERY)
        };
        if is_lasting && is_due {
            (self.logged, self.logged_at) = (Some(joining.clone()), Some(now));
        }
        is_lasting && is_due
    }

    fn log(&mut self, now: Time, joining: &Joining) {
        if self.warns(now, joining) {
            let failures: Vec<String> = joining
                .failures
                .iter()
                .map(|it| format!("[{it}]"))
                .collect();
            let failures = failures.join(" ");
            if joining.is_alone {
                tracing::warn!(
                    event = "join_failed",
                    failures,
                    "cannot join any node in cluster.join; this node runs alone and keeps trying"
                );
            } else {
                tracing::warn!(
                    event = "join_incomplete",
                    failures,
                    "cannot join some nodes in cluster.join; if they run, the cluster is split"
                );
            }
        } else if *joining == Joining::default() && self.logged.take().is_some() {
            tracing::info!(
                event = "join_recovered",
                "no address in cluster.join fails any longer"
            );
        }
    }
}

/// The addresses that should lead to a member and do not; `None` for an entry that does not resolve.
fn missing<'a>(
    entries: &'a [Entry],
    members: &'a Members,
) -> impl Iterator<Item = (&'a Entry, Option<SocketAddr>)> {
    entries.iter().flat_map(move |entry| {
        let is_only_this_node = entry.lists_this_node && entry.peers.is_empty();
        let unresolved = (!entry.is_resolved && !is_only_this_node).then_some(None);
        let is_missing = move |address: &&SocketAddr| {
            let is_member = members.has_peers && members.addresses.contains(address);
            entry.is_resolved && !is_member && !members.own.contains(address)
        };
        let addresses = entry.peers.iter().filter(is_missing).copied().map(Some);
        addresses
            .chain(unresolved)
            .map(move |address| (entry, address))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    fn peer(n: u8) -> SocketAddr {
        ([10, 0, 0, n], 7718).into()
    }

    fn entry(found: Option<(Vec<SocketAddr>, bool)>) -> Entry {
        let mut entry = Entry::new("peers:7718".parse().unwrap());
        entry.record(found);
        entry
    }

    /// The seconds at which a warning is logged in half an hour, and the final state.
    fn run(entry: Entry, members: &Members, cause: fn(u64) -> JoinCause) -> (Vec<u64>, Joining) {
        let mut monitor = Monitor::default();
        let entries = [entry];
        let mut warnings = Vec::new();
        let mut joining = Joining::default();
        for second in 0..1_800 {
            joining = monitor.update(at(second), &entries, members);
            for address in monitor.due(at(second)) {
                monitor.diagnosed(address, cause(second));
            }
            warnings.extend(monitor.warns(at(second), &joining).then_some(second));
        }
        (warnings, joining)
    }

    #[test]
    fn a_node_without_peers_warns_soon_and_then_rarely() {
        let alone = Members::default();
        let (warnings, joining) = run(entry(None), &alone, |_| unreachable!());
        assert_eq!(warnings, [15, 615, 1_215]);
        assert!(joining.is_alone);
        assert_eq!(joining.failures[0].cause, JoinCause::Unresolved);

        let flapping =
            |second| [JoinCause::Refused, JoinCause::Timeout][usize::from(second % 20 == 0)];
        let (warnings, _) = run(entry(Some((vec![peer(2)], true))), &alone, flapping);
        assert!(warnings.len() > 3, "a new cause is logged");
        assert!(warnings.windows(2).all(|pair| pair[1] - pair[0] >= 60));
    }

    #[test]
    fn a_list_that_names_only_this_node_is_no_failure() {
        let members = Members {
            own: vec![peer(1)],
            ..Members::default()
        };
        let mut during_dns_outage = entry(Some((Vec::new(), true)));
        during_dns_outage.record(None);
        for entry in [during_dns_outage, entry(Some((vec![peer(1)], false)))] {
            let result = run(entry, &members, |_| JoinCause::NoResponse);
            assert_eq!(result, (Vec::new(), Joining::default()));
        }
    }

    #[test]
    fn a_node_with_peers_reports_only_failing_addresses_without_a_member() {
        let members = Members {
            has_peers: true,
            addresses: [peer(2)].into(),
            own: Vec::new(),
        };
        let both = || entry(Some((vec![peer(2), peer(3)], true)));
        let (warnings, joining) = run(both(), &members, |_| JoinCause::Timeout);
        assert_eq!((warnings, joining.is_alone), (vec![16], false));
        let failed: Vec<String> = joining.failures.iter().map(JoinFailure::address).collect();
        assert_eq!(failed, ["10.0.0.3:7718"]);
        let mapped = run(both(), &members, |_| JoinCause::NoResponse);
        assert_eq!(mapped, (Vec::new(), Joining::default()));
    }
}
