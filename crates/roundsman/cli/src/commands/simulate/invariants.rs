//! The names of the simulator's invariants in reports.

use sim::Invariant;

/// The value of `promise` in JSON. Some invariants keep the names of earlier releases.
pub(super) fn code(invariant: Invariant) -> String {
    match invariant {
        Invariant::NoFalseDown => "no_false_alarm".to_owned(),
        Invariant::TimelyState => "no_missed_outage".to_owned(),
        Invariant::Convergence => "equal".to_owned(),
        Invariant::NoInventedTransition | Invariant::CompleteHistory => "plain_order".to_owned(),
        Invariant::NoBusyLoop => "no_burst".to_owned(),
        other => serde_json::json!(other)
            .as_str()
            .unwrap_or_default()
            .replace('-', "_"),
    }
}

pub(super) const fn title(invariant: Invariant) -> &'static str {
    match invariant {
        Invariant::NoSilence => "every outage is notified",
        Invariant::OutageRings => "every outage rings the pager",
        Invariant::TimelyAlert => "alerts and recoveries are sent in time",
        Invariant::HonestSwitch => "the dead man's switch stops while an alert is missing",
        Invariant::NoFalsePage | Invariant::NoFalseDown => "no false alarm",
        Invariant::NoFalseDowntime => "a healthy target has no downtime",
        Invariant::RecoveryFollowsProblem => "a recovery follows its alert",
        Invariant::RecoveryHasEvidence => "only a passed check ends an alert",
        Invariant::RecoveryIsSent => "every recovery is notified",
        Invariant::NoDuplicate => "each alert is sent once",
        Invariant::NoFalseUp => "a target is up only after a recent check",
        Invariant::HonestUptime => "uptime with unchecked time is partial",
        Invariant::Independence => "unrelated changes affect no notification",
        Invariant::OperatorOwnsConfig => "the targets are those of the config",
        Invariant::OperatorOwnsItems => "sinks and windows from the API are kept",
        Invariant::BoundedTraffic => "replication sends a bounded amount of data",
        Invariant::Convergence => "all nodes report the same state",
        Invariant::AlertsAreRouted => "sinks receive only matching alerts",
        Invariant::ZonesAreNamed => "notifications name the zones",
        Invariant::AlertStatusIsCurrent => "silences and sinks are listed correctly",
        Invariant::TimelyState => "every outage and recovery is detected in time",
        Invariant::NoInventedTransition => "state transitions are in order",
        Invariant::NoFalseStale => "a checked target is not stale",
        Invariant::HonestAge => "reported ages are accurate",
        Invariant::CompleteHistory => "no state transition is lost",
        Invariant::CompleteIncidents => "every outage has an incident",
        Invariant::HonestIncidents => "incidents list only what happened",
        Invariant::ReadYourWrites => "a read is never older than the requested version",
        Invariant::NoneUnchecked => "no target goes unchecked",
        Invariant::NoBurst => "no burst of checks",
        Invariant::ProbesAreAllowed => "checks stay inside a target's zones",
        Invariant::NoFalseDeath => "no running node is declared dead",
        Invariant::MessagesArriveOnce => "messages between nodes arrive once",
        Invariant::BestRoute | Invariant::FlatNetworkIsCheap => "nodes use the most direct route",
        Invariant::UniqueAddress => "no two nodes have one address",
        Invariant::NoBusyLoop => "no busy loop",
    }
}
