//! The alert settings that decide which sink receives what, and when.
//!
//! The addresses and message formats of sinks are not part of these settings; the agent keeps them. The agent
//! also converts the schedules of maintenance windows to absolute times.

use std::sync::Arc;

use base::Duration;

use super::hours::Hours;
use super::matcher::Matcher;
use super::quiet::Silence;

/// The settings from the `alerts` and `maintenance` sections of the config in effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The sinks, with unique names.
    pub sinks: Vec<Sink>,
    /// The names of the sinks that this node leaves to other nodes, because it lacks a secret or a file.
    pub elsewhere: Vec<Arc<str>>,
    /// The maintenance windows that have just closed, are open or come next.
    pub windows: Vec<Silence>,
    /// Whether the config has just changed. A change may have fixed a failing sink, so backoffs are reset.
    pub is_new: bool,
}

/// A *sink* is a destination of notifications, such as a chat room or a pager, with the rules for which
/// alerts it receives and when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sink {
    /// The sink's unique name. It has 1 to [`Sink::NAME_MAX`] bytes and no control characters.
    pub name: Arc<str>,
    pub subscriptions: Subscriptions,
    /// The filter: the matchers that an alert must satisfy unless its target names this sink. An empty list
    /// accepts all alerts.
    pub of: Box<[Matcher]>,
    /// Whether the filter accepts nothing, so that only the targets that name the sink reach it.
    pub matches_none: bool,
    /// Whether a target that is added through the API or the web UI names this sink, unless it chooses others.
    pub is_default: bool,
    /// How long an outage must last before the sink is notified. Default 0.
    pub after: Duration,
    /// The interval between reminders of an open incident. Default none.
    pub remind: Option<Duration>,
    /// When new alerts and reminders are sent. Default always.
    pub hours: Option<Hours>,
    /// The interval at which all open incidents are sent again, as Alertmanager requires. Default none.
    pub repeat: Option<Duration>,
    /// The timeout of a request, after which its result is unknown.
    pub deadline: Duration,
    /// Whether the receiving service tracks incidents by [`Item::group`](super::Item::group). If so, all
    /// items of a message must have the same `group`.
    pub is_keyed: bool,
    /// Whether the receiving service is notified once all open alerts of a group are acknowledged.
    pub takes_acknowledgements: bool,
    /// The servers that receive the sink's requests.
    pub servers: Vec<crate::Server>,
}

impl Sink {
    /// The maximum length of a name, in bytes. A store key must hold a sink's name and a target's name.
    pub const NAME_MAX: usize = 100;

    /// Follows the name of a sink that an import could not save, in the `notify` of a target.
    /// Nodes store such names and clients send them, so this text must never change.
    pub const PLACEHOLDER_SUFFIX: &str = " (not imported)";

    #[must_use]
    pub fn is_valid_name(name: &str) -> bool {
        (1..=Self::NAME_MAX).contains(&name.len()) && !name.contains(char::is_control)
    }

    /// A sink that receives all alerts without delay.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            subscriptions: Subscriptions::default(),
            of: Box::default(),
            matches_none: false,
            is_default: false,
            after: Duration::ZERO,
            remind: None,
            hours: None,
            repeat: None,
            deadline: Duration::from_secs(10),
            is_keyed: false,
            takes_acknowledgements: false,
            servers: Vec::new(),
        }
    }

    /// Whether an alert is routed to this sink: its target names the sink in `notify`, or the filter accepts it.
    /// `holds` applies one matcher to the alert.
    pub fn is_routed(&self, notify: &[Arc<str>], holds: impl FnMut(&Matcher) -> bool) -> bool {
        notify.contains(&self.name) || !self.matches_none && self.of.iter().all(holds)
    }
}

/// The kinds of alerts that a sink receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscriptions {
    pub down: bool,
    /// Targets that cannot be checked.
    pub unchecked: bool,
    /// Targets whose outage is unconfirmed, and missing nodes.
    pub unknown: bool,
    /// Recoveries.
    pub up: bool,
    /// All other alerts, such as those about expiring certificates, slow targets and faults of nodes.
    pub warning: bool,
}

impl Subscriptions {
    /// Whether the sink receives any alerts. A recovery is sent only after its alert.
    #[must_use]
    pub const fn has_alerts(self) -> bool {
        self.down || self.unknown || self.warning
    }
}

impl Default for Subscriptions {
    fn default() -> Self {
        Self {
            down: true,
            unchecked: true,
            unknown: true,
            up: true,
            warning: true,
        }
    }
}
