//! The key `notify`, and which sinks suit it.

use std::collections::BTreeSet;
use std::sync::Arc;

use config_reader::{Decoder, Kind, Node};
use serde_json::Value;

use super::name;
use crate::items::sink::{filter_of, kind_of};

const SINKS_MAX: usize = 10;

pub(super) fn read(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<Arc<str>> {
    let at = node.at;
    let nodes = match node.kind {
        Kind::List(nodes) => nodes,
        _ => vec![node],
    };
    decoder.at_most(at, "notify", nodes.len(), "entries", SINKS_MAX);
    let names = nodes.iter().filter_map(|it| name(decoder, "notify", it));
    BTreeSet::from_iter(names).into_iter().collect()
}

/// Checks a sink in `notify`, given its settings if it exists. Returns a warning if customers would receive its
/// alerts too, and an error if it cannot receive the page's messages.
pub fn check_sink(name: &str, settings: Option<&Value>) -> Result<Option<String>, String> {
    let settings = settings
        .ok_or_else(|| format!("there is no sink '{name}'; add it, or remove it from 'notify'"))?;
    if !notify::carries_bulletins(kind_of(settings)) {
        return Err(format!(
            "the sink '{name}' cannot receive notices; use mail, chat, a push service or a webhook in 'notify'"
        ));
    }
    let has_alerts = filter_of(name, settings).subscriptions.has_alerts();
    Ok(has_alerts.then(|| {
        format!(
            "the sink '{name}' also receives alerts, which show internal names and errors; \
             if customers read it, set 'alerts: false' on the sink"
        )
    }))
}
