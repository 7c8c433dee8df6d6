//! The health, readiness and metrics of `run`, derived from the library's [`Statistics`].

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rebalanser::{Member, Statistics};

use crate::monitor::{Check, Metrics, Sample, Source};

/// The member's event loop runs at least once a second, even without a registry. It counts as stuck after this time.
const STUCK: Duration = Duration::from_secs(10);

/// The counters that the command supervisors update.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    starts: AtomicU64,
    kills: AtomicU64,
    invalid_lines: AtomicU64,
}

impl Counters {
    pub(crate) fn started(&self) {
        self.starts.fetch_add(1, Relaxed);
    }

    pub(crate) fn killed(&self) {
        self.kills.fetch_add(1, Relaxed);
    }

    pub(crate) fn invalid_line(&self) {
        self.invalid_lines.fetch_add(1, Relaxed);
    }
}

/// Reports on the member from the start of the process, before there is one.
#[derive(Clone, Debug)]
pub(crate) struct Observer {
    group: String,
    member: Arc<Mutex<Option<(String, rebalanser::Monitor)>>>,
    pub(crate) counters: Arc<Counters>,
    is_list_invalid: Arc<AtomicBool>,
}

impl Observer {
    pub(crate) fn new(group: &str) -> Self {
        Self {
            group: group.to_owned(),
            member: Arc::default(),
            counters: Arc::default(),
            is_list_invalid: Arc::default(),
        }
    }

    pub(crate) fn watch(&self, member: &Member) {
        *self.member() = Some((member.name().to_owned(), member.monitor()));
    }

    /// Raises or clears the warning about the file in `--resources`.
    pub(crate) fn set_list_invalid(&self, is_invalid: bool) {
        self.is_list_invalid.store(is_invalid, Relaxed);
    }

    fn member(&self) -> MutexGuard<'_, Option<(String, rebalanser::Monitor)>> {
        self.member.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn statistics(&self) -> Statistics {
        let member = self.member();
        let statistics = member.as_ref().map(|(_, monitor)| monitor.statistics());
        let mut statistics = statistics.unwrap_or_default();
        if self.is_list_invalid.load(Relaxed) {
            statistics
                .warnings
                .push("the file in --resources is invalid".to_owned());
        }
        statistics
    }
}

fn health(statistics: &Statistics) -> Check {
    match (&statistics.ended, statistics.since_last_turn) {
        (Some(ending), _) => Err(format!("the member has stopped: {ending}")),
        (None, idle) if idle > STUCK => Err(format!(
            "the member's event loop has not run for {}s",
            idle.as_secs()
        )),
        (None, _) => Ok("the member is running".to_owned()),
    }
}

fn readiness(statistics: &Statistics) -> Check {
    if statistics.ready {
        let watch = if statistics.watch_stalled {
            ", but its watch is stalled, so it polls the registry"
        } else {
            ""
        };
        return Ok(format!("the member holds a valid lease{watch}"));
    }

    health(statistics)?;
    let state = if statistics.joined {
        "the member's lease has expired"
    } else {
        "the member has not joined the group"
    };
    let reason = match &statistics.last_error {
        Some(error) => error,
        None if statistics.starting => {
            "its command has not read its standard input yet; see the log"
        }
        // It can read the group, so something else keeps it out.
        None if !statistics.joined && statistics.members > 0 => {
            "another process may be using its name, or it was evicted and is waiting for \
                 one TTL; see the log"
        }
        None => "waiting for the registry to respond",
    };
    Err(format!("{state}: {reason}"))
}

impl Source for Observer {
    fn health(&self) -> Check {
        health(&self.statistics())
    }

    fn readiness(&self) -> Check {
        readiness(&self.statistics())
    }

    fn metrics(&self, metrics: &mut Metrics) {
        let group = ("group", self.group.as_str());
        if let Some((member, _)) = &*self.member() {
            let mut family = metrics.gauge("rebalanser_member_info", "The member's name.");
            family.labeled(&[group, ("member", member)], 1);
        }
        let statistics = self.statistics();
        for (name, help, value) in gauges(&statistics) {
            metrics
                .gauge(&format!("rebalanser_{name}"), help)
                .labeled(&[group], value);
        }
        for (name, help, value) in counters(&statistics, &self.counters) {
            metrics
                .counter(&format!("rebalanser_{name}_total"), help)
                .labeled(&[group], value);
        }
    }
}

#[rustfmt::skip]
fn gauges(of: &Statistics) -> [(&'static str, &'static str, f64); 15] {
    [
        ("ready", "Whether the member holds a valid lease.", of.ready.number()),
        ("coordinator", "Whether the member is the group's coordinator.", of.coordinator.number()),
        ("drained", "Whether the member is marked as drained.", of.drained.number()),
        ("leaving", "Whether the member is shutting down.", of.leaving.number()),
        ("lease_remaining_seconds", "Time until work must stop, unless the lease is renewed.", of.lease_remaining.number()),
        ("loop_idle_seconds", "Time since the member's event loop last ran.", of.since_last_turn.number()),
        ("watch_stalled", "Whether the member polls the registry because its watch is stalled or refused.", of.watch_stalled.number()),
        ("warnings", "Number of problems with the settings, the list of resources or the registry. See the log for details.", of.warnings.len().number()),
        ("group_members", "Members of the group.", of.members.number()),
        ("group_resources", "Resources of the group.", of.resources.number()),
        ("group_resources_unserved", "Resources whose work has not started on any member, or keeps failing.", of.unserved.number()),
        ("group_resources_lost", "Resources that vanished when the registry was wiped or restored.", of.lost.number()),
        ("resources_assigned", "Resources that the plan assigns to this member.", of.assigned.number()),
        ("resources_running", "Resources that run on this member, including those that are stopping.", of.running.number()),
        ("resources_failing", "Resources that keep failing on this member, or kept failing until they were moved.", of.failing.number()),
    ]
}

#[rustfmt::skip]
fn counters(of: &Statistics, commands: &Counters) -> [(&'static str, &'static str, u64); 11] {
    [
        ("work_starts", "Number of times that work on a resource was started.", of.starts),
        ("work_failures", "Failures of work on a resource.", of.failures),
        ("work_hangs", "Number of times that work was stopped because it reported no progress.", of.hangs),
        ("work_abandoned", "Resources that were released although their work had not ended.", of.abandoned),
        ("lease_expirations", "Number of times that all work stopped because the lease was not renewed.", of.lease_expirations),
        ("evictions", "Number of times that the member was evicted or the registry had lost writes.", of.evictions),
        ("registry_requests", "Requests to the registry.", of.registry_requests),
        ("registry_errors", "Requests to the registry that failed.", of.registry_errors),
        ("command_starts", "Processes started for the command.", commands.starts.load(Relaxed)),
        ("command_kills", "Commands that were killed for missing a deadline.", commands.kills.load(Relaxed)),
        ("command_invalid_lines", "Ignored lines from a command under --multiplex.", commands.invalid_lines.load(Relaxed)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn health_fails_when_the_loop_is_stuck_or_has_ended() {
        let observer = Observer::new("orders");
        assert!(observer.health().is_ok() && observer.readiness().is_err());
        let group = rebalanser::Group::in_memory("orders");
        let member = group.join(|_| async {}).unwrap();
        observer.watch(&member);
        member.joined().await.unwrap();
        assert!(observer.health().is_ok() && observer.readiness().is_ok());
        let mut stuck = observer.statistics();
        stuck.since_last_turn = STUCK * 2;
        assert!(health(&stuck).unwrap_err().contains("not run for 20s"));
        member.leave().await;
        assert!(observer.health().is_err() && observer.readiness().is_err());
    }
}
