//! The kinds of incidents, with the number, names and phrases of each kind.
//!
//! To add a fault of a node, add a row to the `kinds!` table and a call that reports the fault. To add a
//! condition of a target, add a row, a [`Warning`](super::Warning) and the code that detects it.

use crate::Asset;

/// The constants of one kind of incident, from the `kinds!` table below.
struct Row {
    number: u8,
    name: &'static str,
    alert_name: &'static str,
    begins: &'static str,
    ends: &'static str,
}

/// Generates the enums, their `ALL` lists and their rows from one table, so that no kind can be left out.
macro_rules! kinds {
    (
        targets { $($(#[$doc:meta])* $kind:ident $row:tt,)* }
        conditions { $($(#[$condition_doc:meta])* $condition:ident $adjective:literal $condition_row:tt,)* }
        pauses { $($(#[$pause_doc:meta])* $pause:ident $pause_row:tt,)* }
        nodes { $($(#[$fault_doc:meta])* $fault:ident $fault_row:tt,)* }
    ) => {
        /// The kind of an incident.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $($(#[$doc])* $kind,)*
            /// A target is not down, but has a lesser problem, such as slow responses.
            Condition(Condition),
            $($(#[$pause_doc])* $pause,)*
            /// A part of a node has failed.
            Fault(Fault),
        }

        /// A part of a node that can fail while the node keeps running.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Fault {
            $($(#[$fault_doc])* $fault,)*
        }

        /// A problem of a target that causes a warning for as long as the problem lasts. All conditions
        /// follow the same alerting rules.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Condition {
            $($(#[$condition_doc])* $condition,)*
        }

        impl Condition {
            /// The words that describe a target in this condition, such as "slow" in "The target is slow".
            pub const fn adjective(self) -> &'static str {
                match self {
                    $(Self::$condition => $adjective,)*
                }
            }
        }

        impl Fault {
            /// All faults.
            pub const ALL: &[Self] = &[$(Self::$fault,)*];
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Self] = &[
                $(Self::$kind,)*
                $(Self::Condition(Condition::$condition),)*
                $(Self::$pause,)*
                $(Self::Fault(Fault::$fault),)*
            ];

            const fn row(self) -> Row {
                let (number, name, alert_name, begins, ends) = match self {
                    $(Self::$kind => $row,)*
                    $(Self::Condition(Condition::$condition) => $condition_row,)*
                    $(Self::$pause => $pause_row,)*
                    $(Self::Fault(Fault::$fault) => $fault_row,)*
                };
                Row { number, name, alert_name, begins, ends }
            }
        }
    };
}

// Each row has the kind's stored number, its name, its name in Alertmanager, and the phrases that a message
// title uses when the incident begins and when it ends.
kinds! {
    targets {
        /// A target is down or cannot be checked, or a node is missing.
        Outage(1, "outage", "TargetDown", "are down", "are up again"),
        /// A target goes down repeatedly.
        Flapping(2, "flapping", "TargetFlapping", "are flapping", "stopped flapping"),
        /// A certificate expires soon.
        Certificate(3, "certificate", "CertificateEndsSoon",
            "have expiring certificates", "no longer have certificate warnings"),
        /// The registration of a domain expires soon.
        Domain(12, "domain", "DomainEndsSoon", "have expiring domains", "have renewed domains"),
    }
    conditions {
        /// A target's latency exceeds `warn.latency`.
        Slow "slow" (4, "slow", "TargetSlow", "are slow", "are no longer slow"),
        /// Some zones see a target as down, but too few for the target to count as down overall.
        Partial "down from some zones" (5, "partial", "TargetDownFromSomeZones",
            "are down from some zones", "are no longer reported down from any zone"),
        /// A container has crashed, and was restarted before its target went down.
        Crashed "restarted after a crash" (14, "crash", "ContainerCrashed",
            "crashed and were restarted", "have not crashed again"),
        /// The container of a long-running service was removed or has ended at a reboot, and has not returned.
        Gone "gone" (15, "gone", "ContainerGone", "are gone", "have returned"),
    }
    pauses {
        /// A target has been paused for a week, and the pause has no end time.
        LongPause(6, "pause", "TargetPausedTooLong",
            "have been paused for over a week", "no longer have a week-old pause"),
    }
    nodes {
        /// The data directory cannot be written.
        Disk(7, "disk", "DiskFailing", "cannot write to disk", "can write to disk again"),
        /// A discovery list cannot be read or applied.
        Discovery(8, "discovery", "DiscoveryFailing",
            "cannot update discovered targets", "no longer report a discovery failure"),
        /// A secret file cannot be read.
        Secret(9, "secret", "SecretUnreadable",
            "cannot read a secret file", "can read all secret files again"),
        /// The config file was rejected, and the previous config remains in effect.
        Reload(10, "reload", "ReloadFailed", "cannot reload the config", "can load the config again"),
        /// The node cannot start all checks that are due.
        Overload(11, "overload", "NodeOverloaded",
            "cannot keep up with the checks", "can keep up with the checks again"),
        /// The replicated store has used half of its origins, of which each start of a node takes one.
        Origins(13, "origins", "OriginsRunningOut",
            "will run out of store origins", "have enough store origins again"),
        /// The node's previous run allowed reads without credentials, and the default now refuses them.
        ReadsClosed(16, "reads", "ReadsClosed",
            "stopped accepting reads without credentials", "ended the one-time warning about read access"),
        /// The replicated store has refused an entry as too large, so a state or a setting is not in effect.
        Write(17, "write", "WriteRefused", "cannot store an entry", "can store all entries again"),
        /// A sink from the API is invalid, or its template does not send what it seems to.
        Sink(18, "sink", "SinkNeedsEditing",
            "cannot use a saved sink as written", "can use all saved sinks again"),
    }
}

impl Kind {
    /// The kind's name in messages and labels.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.row().name
    }

    /// The alert name in Alertmanager. Missing nodes and zones use other names; see [`super::alert_name`].
    pub const fn alert_name(self) -> &'static str {
        self.row().alert_name
    }

    /// The phrase for a title about several subjects, such as "are down", or "are up again" if `has_ended`.
    #[must_use]
    pub const fn predicate(self, has_ended: bool) -> &'static str {
        if has_ended {
            self.row().ends
        } else {
            self.row().begins
        }
    }

    /// Whether this kind is a fault of a node's own operation.
    #[must_use]
    pub const fn is_fault(self) -> bool {
        matches!(self, Self::Fault(_))
    }

    /// Whether this kind reports a single event, so that its end is no news to a person.
    #[must_use]
    pub const fn is_event(self) -> bool {
        matches!(
            self,
            Self::Condition(Condition::Crashed | Condition::Gone) | Self::Fault(Fault::ReadsClosed)
        )
    }

    /// The asset whose expiry this kind is about, if any.
    #[must_use]
    pub const fn asset(self) -> Option<Asset> {
        match self {
            Self::Certificate => Some(Asset::Certificate),
            Self::Domain => Some(Asset::Domain),
            _ => None,
        }
    }

    /// The kind's number in stored records.
    #[must_use]
    pub fn number(self) -> u64 {
        self.row().number.into()
    }

    #[must_use]
    pub fn from_number(number: u64) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.number() == number)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_two_kinds_share_a_number_or_a_name() {
        let labels =
            |it: &Kind| [&it.number().to_string(), it.name(), it.alert_name()].map(String::from);
        let distinct = BTreeSet::from_iter(Kind::ALL.iter().flat_map(labels));
        assert_eq!(distinct.len(), Kind::ALL.len() * 3);
    }
}
