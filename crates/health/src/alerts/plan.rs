//! What the config says of alerts, as far as it decides which sink receives what, and when.
//!
//! Where a message goes and how it looks is the agent's. Times of maintenance windows come as
//! moments: the agent knows calendars and time zones.

use std::sync::Arc;

use base::Duration;

use super::matcher::Matcher;
use super::quiet::Silence;
use crate::uplink::Avoided;

/// The `alerts` and `maintenance` of the config in effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Every sink once, by name.
    pub sinks: Vec<Sink>,
    /// Sinks of the cluster that this node cannot send to, because it lacks a secret or a file.
    pub elsewhere: Vec<Arc<str>>,
    /// The maintenance windows that have just closed, are open or come next.
    pub windows: Vec<Silence>,
    /// The config has just changed and may have fixed a sink, so back-offs are reset.
    pub is_new: bool,
}

/// Somewhere that alerts go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sink {
    /// Unique; 1 to [`Sink::NAME_MAX`] bytes, no control characters.
    pub name: Arc<str>,
    /// Which kinds of alerts it receives.
    pub subscriptions: Subscriptions,
    /// Of which targets; empty means all.
    pub of: Box<[Matcher]>,
    /// An outage is notified once it has lasted for so long. Default 0.
    pub after: Duration,
    /// What still lasts is notified again after this. Default never.
    pub remind: Option<Duration>,
    /// All that lasts is repeated so often, as Alertmanager wants it. Default never.
    pub repeat: Option<Duration>,
    /// After this a message without an answer counts as lost.
    pub deadline: Duration,
    /// The receiver tracks incidents by group key, so all items of a message must share one.
    pub is_keyed: bool,
    /// The `HOST:PORT` of each server or proxy that its requests connect to.
    pub servers: Vec<Arc<str>>,
}

impl Sink {
    /// The longest name, in bytes: it stands in a key beside a target's.
    pub const NAME_MAX: usize = 100;

    /// Why the sink cannot be reached, if none of its servers can.
    pub(super) fn error(&self, avoided: &Avoided) -> Option<Arc<str>> {
        let errors = self.servers.iter().map(|it| avoided.unreachable.get(it));
        errors.collect::<Option<Vec<_>>>()?.pop().cloned()
    }

    pub(super) fn is_lossy(&self, avoided: &Avoided) -> bool {
        self.servers.iter().any(|it| avoided.lossy.contains(it))
    }

    /// A sink that receives everything at once.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            subscriptions: Subscriptions::default(),
            of: Box::default(),
            after: Duration::ZERO,
            remind: None,
            repeat: None,
            deadline: Duration::from_secs(10),
            is_keyed: false,
            servers: Vec::new(),
        }
    }
}

/// The kinds of alerts that a sink receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscriptions {
    /// Targets that are down.
    pub down: bool,
    /// Targets of which nobody can tell, and nodes that are gone.
    pub unknown: bool,
    /// The end of each of these.
    pub up: bool,
    /// Everything else, such as expiring certificates, slow targets and faults of nodes.
    pub warning: bool,
}

impl Default for Subscriptions {
    fn default() -> Self {
        Self {
            down: true,
            unknown: true,
            up: true,
            warning: true,
        }
    }
}
