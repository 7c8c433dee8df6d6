//! Warns when a reload removes a sink that targets from the API name. The file's own warnings cannot see those.

use std::collections::BTreeMap;

use config::Config;
use config::replicated::ALERTS;
use health::Source;

use super::NodeHandle;

/// One warning for each such sink. `config` must not be in effect yet.
pub(super) fn warnings(handle: &NodeHandle, config: &Config) -> Vec<String> {
    let running = handle.applied().running_owned();
    let items = handle.items_owned();
    let stays = |name: &str| {
        let mut sinks = config.shared.items(ALERTS).iter();
        sinks.any(|sink| *sink.name == *name) || items.get(ALERTS, name).is_some()
    };
    let current = running
        .sections
        .get(ALERTS)
        .into_iter()
        .flat_map(|it| &it.items);
    let removed = Vec::from_iter(current.map(|sink| &sink.name).filter(|name| !stays(name)));
    let view = handle.view_owned();
    // A member's file without sinks usually leaves them to other files.
    let is_left_to_others = config.alerting.sinks.is_empty() && view.cluster_view().is_some();
    if removed.is_empty() || is_left_to_others {
        return Vec::new();
    }

    let mut first_users = BTreeMap::new();
    for row in view.rows(None).filter(|row| row.source == Source::Api) {
        let target = row.definition();
        if super::found_by(&target).is_some() {
            continue;
        }
        for sink in removed.iter().filter(|sink| target.notify().contains(sink)) {
            first_users.entry(sink).or_insert(row.title());
        }
    }
    let warning = |(sink, target)| {
        format!(
            "sink '{sink}' is no longer in this config, but targets from the web UI or the API name it, such as \
             '{target}'; restore the sink, or choose another one for them"
        )
    };
    first_users.into_iter().map(warning).collect()
}
