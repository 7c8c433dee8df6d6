//! Which sinks a target can name, and which ones its outages reach.

use std::sync::Arc;

use agent::handle::NodeHandle;
use config::items::sink::{filter_of, kind_of};
use health::Definition;
use health::alerting::{Kind, Patterns, Sink};
use serde_json::Value;

use crate::items::SINKS;

/// The sinks that receive alerts, from files and from the API.
#[derive(Debug)]
pub struct Routing(Vec<Sink>);

impl Routing {
    pub fn of(handle: &NodeHandle) -> Self {
        let mut sinks = Vec::from_iter(SINKS.list(handle).into_iter().filter_map(alerted));
        sinks.sort_by_cached_key(|sink| sink.name.to_lowercase());
        if let Some(defaults) = &handle.settings().defaults {
            for sink in &mut sinks {
                sink.is_default |= defaults.notify().contains(&sink.name);
            }
        }
        Self(sinks)
    }

    /// The sinks in alphabetical order.
    #[must_use]
    pub fn sinks(&self) -> &[Sink] {
        &self.0
    }

    /// The sinks that a new target names unless it chooses others: those with `default`, and those in `defaults`.
    pub fn defaults(&self) -> impl Iterator<Item = Arc<str>> {
        let defaults = self.0.iter().filter(|sink| sink.is_default);
        defaults.map(|sink| Arc::clone(&sink.name))
    }

    /// Whether there are sinks, but none would receive an outage of `target`.
    #[must_use]
    pub fn leaves_out(&self, target: &Definition) -> bool {
        !self.0.is_empty() && !self.0.iter().any(|sink| receives_outages(sink, target))
    }
}

/// Whether a sink with this name exists and receives alerts.
pub fn can_be_named(handle: &NodeHandle, name: &str) -> bool {
    SINKS.get(handle, name).ok().and_then(alerted).is_some()
}

#[must_use]
pub fn receives_outages(sink: &Sink, target: &Definition) -> bool {
    sink.subscriptions.down && is_outage_routed(sink, target, target.notify())
}

/// Whether a sink's filter selects the outages of a target, so that naming the sink adds nothing.
#[must_use]
pub fn is_matched(sink: &Sink, target: &Definition) -> bool {
    is_outage_routed(sink, target, &[])
}

fn is_outage_routed(sink: &Sink, target: &Definition, notify: &[Arc<str>]) -> bool {
    let patterns = Patterns(notify::pattern_matches);
    sink.is_routed(notify, |it| it.selects(target, Kind::Outage, patterns))
}

/// The filter of a sink, unless that is a dead man's switch or a channel for customers.
fn alerted(item: api::Item) -> Option<Sink> {
    let settings = Value::from(item.settings);
    let sink = filter_of(&item.name, &settings);
    (kind_of(&settings) != "alive" && sink.subscriptions.has_alerts()).then_some(sink)
}
