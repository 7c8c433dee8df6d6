//! The transitions of one target, and a snapshot of its details.

mod explanation;

use std::sync::Arc;

use agent::handle::{NodeHandle, OwnerStatsResult};
use agent::telemetry::statistics::Reading;
use api::{Checks, Counters, Last, Phases, Provider, TlsFallback};
use base::{Duration, Time, Wall};
use health::MemberState;
use health::alerting::Warning;
use health::journal::{IncidentKind, Selection};
use health::text::{millis, result_code, result_name, whole_millis};
use health::{
    Audience, CheckRecord, CheckResult, Explanation, Missing, OpenRow, Phase, Private, Reason,
    State as Condition, Transition,
};

use super::failure::{code, last_detail, shown_failure};
use super::{order, pauses};
use crate::format::{strings, time};
use crate::published::readable::Labels;
use crate::state::Service;
use crate::targets;
pub use explanation::DescribeFailure;

/// A transition with its error detail, if that is still known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub transition: Transition,
    pub detail: Option<Private>,
}

impl Change {
    pub fn describe(&self, audience: Audience) -> api::Transition {
        let transition = &self.transition;
        api::Transition {
            number: transition.number,
            at: time(transition.at),
            from: transition.from.name().into(),
            to: transition.to.name().into(),
            reason: code(transition.reason),
            error: shown_failure(transition.reason, self.detail.as_ref(), audience),
        }
    }
}

/// The transitions of `row`, oldest first: the eight that its status carries, and those before
/// that the event log still holds without a gap.
pub fn transitions(handle: &NodeHandle, row: &OpenRow) -> Vec<Change> {
    let log = handle.events().after(None).events;
    let mine: Vec<_> = log.iter().filter(|e| *e.target == *row.name()).collect();
    let detail = |wanted: &Transition| {
        let found = mine.iter().find(|e| e.transition == *wanted);
        match found {
            Some(event) => event.detail.clone(),
            None if wanted.number == row.status.transition => row.status.detail.clone(),
            None => None,
        }
    };

    let carried = row.status.recent.iter().map(|transition| Change {
        transition: *transition,
        detail: detail(transition),
    });
    let mut changes: Vec<Change> = carried.collect();

    // An earlier target of the same name has other numbers or later times.
    for event in mine.iter().rev() {
        let earlier = &event.transition;
        let continues = changes.first().is_some_and(|first| {
            let first = &first.transition;
            earlier.number + 1 == first.number && earlier.to == first.from && earlier.at <= first.at
        });
        if continues {
            let transition = *earlier;
            let detail = event.detail.clone();
            changes.insert(0, Change { transition, detail });
        }
    }
    changes
}

/// Takes a job's messages from its incidents where the event log has lost them, as it does in a restart.
pub async fn restore_messages(service: &Service, name: &str, changes: &mut [Change]) {
    let is_lost =
        |it: &&mut Change| it.detail.is_none() && it.transition.reason == Reason::Reported;
    let lost = Vec::from_iter(changes.iter_mut().filter(is_lost));
    let Some(first) = lost.first() else { return };

    let selection = Selection {
        kind: Some(IncidentKind::Outage),
        target: Some(name.into()),
        since: Some(first.transition.at),
        limit: 1_000,
        ..Selection::default()
    };
    let handle = Arc::clone(&service.handle);
    let permit = Arc::clone(&service.searches).acquire_owned().await;
    let search = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        handle.journal().incidents(&handle.view_owned(), &selection)
    });
    let incidents = search.await.unwrap_or_default();

    for change in lost {
        let mut all = incidents.iter().flat_map(|it| &it.observations);
        let seen = all.find(|(at, _)| *at == change.transition.at);
        change.detail = seen.and_then(|(_, it)| it.detail.clone());
    }
}

/// Names the node that supplied the details, or says why none did.
pub fn provider(by: Result<&str, &Missing>) -> Provider {
    Provider {
        by: by.ok().map(String::from),
        partial: by.is_err(),
        missing: by.err().map(missing),
    }
}

/// Says why the owner's details are missing.
pub fn missing(why: &Missing) -> String {
    match why {
        Missing::NoTarget => "the target no longer exists".to_owned(),
        Missing::Unowned => "no reachable node owns the target".to_owned(),
        Missing::Silent(owner) => format!("the owner {owner} did not respond within 500 ms"),
        Missing::Disowned(node) => {
            format!("{node} no longer owns the target; a handover is in progress")
        }
        Missing::TooMany => "too many requests are pending on this node; try again".to_owned(),
    }
}

fn network_path(path: &health::PathReport) -> api::NetworkPath {
    let hosts = path.hosts.iter().map(|it| api::ConsultedHost {
        host: it.host.to_string(),
        result: it.finding.name().into(),
        age_ms: whole_millis(it.age),
    });
    api::NetworkPath {
        name: path.name.to_string(),
        lost: path.is_lost,
        hosts: hosts.collect(),
    }
}

pub fn outcome(record: &CheckRecord) -> api::Outcome {
    api::Outcome {
        at: time(record.at),
        result: result_name(record.result).into(),
        reason: result_code(record.result),
        latency_ms: millis(record.latency),
    }
}

pub fn phases_ms(phases: &health::Phases) -> Phases {
    Phases {
        resolve: millis(phases.get(Phase::Resolve)),
        connect: millis(phases.get(Phase::Connect)),
        tls: millis(phases.get(Phase::Tls)),
        processing: millis(phases.get(Phase::Processing)),
        transfer: millis(phases.get(Phase::Transfer)),
    }
}

/// A snapshot of everything known about one target.
#[derive(Debug)]
pub struct TargetDetails {
    /// The target's definition and stored status.
    pub row: OpenRow,
    /// The status to show, which is `unknown` instead of a stale `up`.
    pub shown: health::Status,
    /// What the last check has measured.
    pub reading: Reading,
    /// Whether its certificate or domain has an expiry warning.
    pub expires_soon: bool,
    pub recent: Vec<CheckRecord>,
    /// `None` when the owner's part is missing.
    pub counters: Option<Explanation>,
    /// The node that provided the details, or the reason why they are missing.
    pub by: Result<String, Missing>,
    /// Nodes that are temporarily excluded from the ownership order.
    unable: Vec<Arc<str>>,
    /// For a `push` target: the time since its last heartbeat.
    pub heartbeat_age: Option<Duration>,
    /// For a `push` target: what its job last reported.
    pub job: Option<health::JobReport>,
    /// The network path of the target's checks, and the evidence about it.
    pub path: Option<health::PathReport>,
    /// Why the target is paused, if it is.
    paused_by: String,
    /// Reports of unresponsive members that may affect this target.
    pub accusations: Vec<Accusation>,
    /// The transitions, oldest first.
    pub changes: Vec<Change>,
    /// When the details were read, on the node's clock.
    pub now: Time,
    /// The same moment as a time of day.
    pub wall: Wall,
    pub audience: Audience,
}

impl TargetDetails {
    /// Combines local state with the owner's details. Returns `None` if the target does not exist.
    pub fn new(
        handle: &NodeHandle,
        name: &str,
        result: OwnerStatsResult,
        audience: Audience,
    ) -> Option<Self> {
        let view = handle.view_owned();
        let row = &view.find(name)?.open();
        // An overall row is not probed, so it has neither results nor counters.
        let owner_stats = result.as_ref().ok().filter(|_| !row.is_overall());
        let results = owner_stats.map(|owner_stats| &owner_stats.results);
        let warnings = handle.warnings(&row.definition.name);

        Some(Self {
            row: row.clone(),
            expires_soon: warnings.iter().any(|it| matches!(it, Warning::Expiry(..))),
            shown: handle.status(row, handle.clock().now()),
            reading: results.map(Reading::from).unwrap_or_default(),
            recent: results.map_or_else(Vec::new, |results| results.recent.clone()),
            counters: owner_stats.map(|owner_stats| owner_stats.explanation),
            unable: owner_stats.map_or_else(Vec::new, |owner_stats| owner_stats.unable.clone()),
            heartbeat_age: owner_stats.and_then(|owner_stats| owner_stats.heartbeat_age),
            job: owner_stats.and_then(|owner_stats| owner_stats.job.clone()),
            path: owner_stats.and_then(|owner_stats| owner_stats.path.clone()),
            paused_by: pauses::cause(&view, row, Labels::of(handle, audience)),
            accusations: accusations(handle, row),
            by: match &result {
                Ok(owner_stats) if owner_stats.by.is_empty() => {
                    Ok(handle.identity().name.to_string())
                }
                Ok(owner_stats) => Ok(owner_stats.by.to_string()),
                Err(why) => Err(why.clone()),
            },
            changes: transitions(handle, row),
            now: handle.clock().now(),
            wall: handle.clock().wall(),
            audience,
        })
    }

    /// The explanation as the API returns it.
    pub fn checks(&self, handle: &NodeHandle) -> Checks {
        let rule = self.row.definition.rule;
        let counters = self.counters.as_ref();
        let next_due = counters.and_then(|c| c.next_due);
        let order = order(handle, &self.row);
        let accused = self.accusations.iter().map(|it| api::Accusation {
            member: it.member.to_string(),
            by: it.by.to_string(),
            at: time(it.at),
        });

        Checks {
            why: self.why(),
            owner: order.first().cloned(),
            order,
            unable: strings(&self.unable),
            counters: Counters {
                failures: counters.map(|c| c.failures),
                fall: rule.fall,
                of: rule.of,
                successes: counters.map(|c| c.successes),
                rise: rule.rise,
            },
            in_flight: counters.map(|c| c.in_flight),
            next_due_in_ms: next_due.map(|at| whole_millis(at.since(self.now))),
            next_is_retry: self.pending_retry().is_some(),
            retry_interval_ms: self.row.definition.retry_interval.map(whole_millis),
            last: self.last(),
            recent: self.recent.iter().map(outcome).collect(),
            transitions: self
                .changes
                .iter()
                .map(|it| it.describe(self.audience))
                .collect(),
            votes: targets::votes(&self.row),
            accused: accused.collect(),
            path: self.path.as_ref().map(network_path),
            provider: provider(self.by.as_deref()),
        }
    }

    /// The target's retry interval, if its next check is a retry.
    #[must_use]
    pub fn pending_retry(&self) -> Option<Duration> {
        let definition = &self.row.definition;
        let counters = self.counters.as_ref()?;
        let is_streak_incomplete = match counters.state {
            Condition::Up | Condition::Unknown => {
                (1..definition.rule.fall).contains(&counters.failures)
            }
            Condition::Down => counters.successes > 0,
            Condition::Paused => false,
        };

        // An inconclusive result leaves the streak to the next scheduled check.
        let last_result = self.reading.last.map(|last| last.result);
        let is_inconclusive = matches!(last_result, Some(CheckResult::Inconclusive(_)));

        let is_retried = is_streak_incomplete && !is_inconclusive;
        definition.retry_interval.filter(|_| is_retried)
    }

    fn last(&self) -> Option<Last> {
        let reading = &self.reading;
        Some(Last {
            outcome: outcome(&reading.last?),
            detail: last_detail(reading, self.audience).map(String::from),
            phases_ms: phases_ms(&reading.phases),
            address: reading.address.map(|address| address.to_string()),
            http_status: reading.http_status,
            cert_expires: reading.cert_expiry.map(time),
            domain_expires: reading.domain_expiry.map(time),
            tls_fallback: reading.tls_fallback.as_ref().map(|tls| TlsFallback {
                version: tls.version.to_string(),
                cipher: tls.cipher.to_string(),
            }),
        })
    }
}

/// A report by one node that another did not respond.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accusation {
    pub member: Arc<str>,
    /// The member that reported it.
    pub by: Arc<str>,
    /// When this node received the report.
    pub at: Wall,
    /// The member has responded since.
    pub is_back: bool,
}

/// The reports about nodes in the target's ownership order and about members that are not alive.
/// Either can explain a change of owner.
fn accusations(handle: &NodeHandle, row: &OpenRow) -> Vec<Accusation> {
    let view = handle.view();
    let Some(cluster_view) = view.cluster_view() else {
        return Vec::new();
    };
    let is_alive = |name: &str| {
        let mut member_views = cluster_view.members.iter();
        member_views.any(|member_view| {
            &*member_view.name == name && member_view.state == MemberState::Alive
        })
    };
    let order: Vec<&Arc<str>> = view.owners(row.slot).collect();
    let matters = |name: &Arc<str>| order.contains(&name) || !is_alive(name);
    let all = cluster_view.accusations.iter();
    all.filter(|accusation| matters(&accusation.member))
        .map(|accusation| Accusation {
            is_back: is_alive(&accusation.member),
            member: Arc::clone(&accusation.member),
            by: Arc::clone(&accusation.by),
            at: handle.clock().wall_at(accusation.at),
        })
        .collect()
}
