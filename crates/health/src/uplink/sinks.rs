//! Keeps notifications from the sinks that fail their tests.
//!
//! A request to an unreachable sink could hang until the uplink returns, and then deliver outdated alerts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time};
use model::Server;
use model::alerting::Sink;

use super::paths::{Level, Paths};
use super::{Finding, Witness};

/// After an outage of at least this length ends, a server gets no notifications for [`SETTLE`].
const OUTAGE_MIN: Duration = Duration::from_secs(5);
/// The time that a reconnected node needs to find its peers and to check its targets again. If the uplink
/// fails again meanwhile, the next wait is halved, down to [`OUTAGE_MIN`].
pub(super) const SETTLE: Duration = Duration::from_secs(20);
/// Servers behind a lossy link are avoided for at most this long, because there may be no better link.
const LOSSY_MAX: Duration = Duration::from_mins(5);

/// The servers to which notifications must not be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Avoided {
    /// Servers that cannot be reached now, with their errors.
    pub(crate) unreachable: BTreeMap<Server, Arc<str>>,
    /// Servers behind a link that loses most packets. They get no alerts about the gaps that it causes.
    pub(crate) lossy: BTreeSet<Server>,
}

impl Avoided {
    /// Why a sink cannot be reached, if none of its servers can.
    pub(crate) fn error(&self, sink: &Sink) -> Option<Arc<str>> {
        let errors = sink.servers.iter().map(|it| self.unreachable.get(it));
        errors.collect::<Option<Vec<_>>>()?.pop().cloned()
    }

    pub(crate) fn is_lossy(&self, sink: &Sink) -> bool {
        sink.servers.iter().any(|it| self.lossy.contains(it))
    }
}

/// A server's current or latest outage.
#[derive(Debug, Default)]
struct Hold {
    since: Option<Time>,
    error: Arc<str>,
    until: Time,
    wait: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Holds {
    by_server: BTreeMap<Server, Hold>,
    avoided: Avoided,
}

impl Holds {
    /// Returns the servers to avoid, if they have changed.
    pub(super) fn update(&mut self, now: Time, all: &[Witness], paths: &Paths) -> Option<Avoided> {
        let mut avoided = Avoided::default();
        let mut failures: BTreeMap<&Server, Option<&Witness>> = BTreeMap::new();
        for witness in all {
            let Some((server, id)) = witness.server().zip(witness.path) else {
                continue;
            };
            let path = &paths[id];
            let is_unreachable = match witness.finding {
                // A proxy may forward a sink's requests although it opens no tunnel to its port.
                Some(Finding::Silent) => witness.has_passed || server.proxy.is_none(),
                Some(Finding::Refuses) => path.level == Level::Lost,
                _ => false,
            };
            let failure = failures.entry(server).or_insert(Some(witness));
            *failure = failure.filter(|_| is_unreachable);
            let is_lossy = path.is_cut() && path.is_lossy(now) && witness.loses_most_packets();
            if is_lossy && now.since(path.cut_at) < LOSSY_MAX {
                avoided.lossy.insert(server.clone());
            }
        }
        self.by_server.retain(|it, _| failures.contains_key(it));
        for (server, failure) in failures {
            let hold = self.by_server.entry(server.clone()).or_default();
            if let Some(witness) = failure {
                hold.since.get_or_insert(witness.tested);
                hold.error = Arc::clone(&witness.error);
            } else if let Some(since) = hold.since.take()
                && now.since(since) >= OUTAGE_MIN
                && now >= hold.until
            {
                // A failure is noticed late, so one just after the previous wait has interrupted it too.
                let is_interrupted = !hold.wait.is_zero() && since <= hold.until + OUTAGE_MIN;
                hold.wait = match is_interrupted {
                    true => OUTAGE_MIN.max(hold.wait / 2),
                    false => SETTLE,
                };
                hold.until = now + hold.wait;
            }
            if hold.since.is_some() || now < hold.until {
                avoided
                    .unreachable
                    .insert(server.clone(), Arc::clone(&hold.error));
            }
        }
        (avoided != self.avoided).then(|| {
            self.avoided.clone_from(&avoided);
            avoided
        })
    }
}
