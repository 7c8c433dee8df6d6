//! Finds open alerts, acknowledges them, and undoes that.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use health::alerting::{
    AlertId, AlertKind, AlertQuery, Kind, OpenAlert, OpenAlerts, Quieting, Scope, Silence,
};

use super::silences::{save, store_all};
use crate::error::Error;
use crate::items::submission::derived_id;

/// Returns the ID of the acknowledgement of the target's worst alert.
pub async fn acknowledge_target(
    handle: &NodeHandle,
    name: &str,
    by: &str,
    why: &str,
) -> Result<String, Error> {
    let mut alerts = find(handle, AlertQuery::Targets(vec![name.into()]))
        .await?
        .items;
    alerts.retain(|it| it.cause.is_none() || !it.is_acknowledged);
    let ids = acknowledge(handle, &alerts, by, why).await?;
    ids.into_iter().next().ok_or_else(|| no_alert(handle, name))
}

/// Reads the key of a group, also with the prefix that pagers show.
pub fn parse_key(text: &str) -> Option<u64> {
    let digits = text.strip_prefix("roundsman-").unwrap_or(text);
    u64::from_str_radix(digits, 16)
        .ok()
        .filter(|_| digits.len() == 16)
}

/// Whether a target, a member or a zone has this name.
pub fn exists(handle: &NodeHandle, name: &str) -> bool {
    let view = handle.view();
    view.get(name).is_some()
        || view
            .members()
            .iter()
            .any(|it| *it.name == *name || *it.zone == *name)
}

/// The error for a name that has nothing to acknowledge.
pub fn no_alert(handle: &NodeHandle, name: &str) -> Error {
    let row = handle.view().get(name).map(health::Row::open);
    match row {
        Some(row) => {
            let state = handle.state(&row, handle.clock().now()).name();
            Error::conflict(format!(
                "'{}' is {state}: there is no outage to acknowledge",
                row.title()
            ))
        }
        None if exists(handle, name) => {
            Error::conflict(format!("'{name}' has no alert to acknowledge"))
        }
        None => Error::no_target(name),
    }
}

pub async fn find(handle: &NodeHandle, query: AlertQuery) -> Result<OpenAlerts, Error> {
    let targets: BTreeSet<Arc<str>> = match &query {
        AlertQuery::Targets(names)
        | AlertQuery::Names(names)
        | AlertQuery::Explained(names)
        | AlertQuery::GroupsOf(names) => names.iter().cloned().collect(),
        AlertQuery::Ids(ids) => ids
            .iter()
            .filter(|it| it.kind == AlertKind::Outage)
            .map(|it| Arc::clone(&it.name))
            .collect(),
        AlertQuery::Key(_) | AlertQuery::Notified => BTreeSet::new(),
    };

    let mut found = handle
        .call(|reply| NodeRequest::OpenAlerts(query, reply))
        .await?;

    // A node without sinks tracks no alerts, but its outages can be acknowledged too.
    let tracked = found
        .items
        .iter()
        .filter(|it| matches!(it.id.kind, AlertKind::Outage | AlertKind::Gap));
    let tracked: BTreeSet<_> = tracked.map(|it| Arc::clone(&it.id.name)).collect();
    found.items.extend(
        targets
            .difference(&tracked)
            .filter_map(|name| outage_in_view(handle, name)),
    );
    Ok(found)
}

fn outage_in_view(handle: &NodeHandle, name: &str) -> Option<OpenAlert> {
    let now = handle.clock().wall();
    let subject = handle
        .view()
        .get(name)?
        .open()
        .subject(now, probes::PROBE_KINDS);
    let mut alert = OpenAlert::of(&Arc::new(subject), Kind::Outage, now)?;
    let alert_status = handle.alert_status();
    alert.is_acknowledged = alert_status.quiet.silences.values().any(|it| {
        matches!(it.kind, Quieting::Acknowledgement(_))
            && it.suppresses(
                &alert.subject,
                Kind::Outage,
                now,
                alert_status.quiet.patterns,
            )
    });
    Some(alert)
}

/// Stores one acknowledgement per alert, and returns their IDs.
pub async fn acknowledge(
    handle: &NodeHandle,
    alerts: &[OpenAlert],
    by: &str,
    why: &str,
) -> Result<Vec<String>, Error> {
    let now = handle.clock().wall();
    let mut ids = Vec::new();
    let mut silences = Vec::new();
    for alert in alerts {
        let id = derived_id(&format!("acknowledgement {} {}", alert.began.0, alert.id));
        ids.push(id.to_string());
        silences.push(alert.acknowledgement(id, by, why, now));
    }
    store_all(handle, silences).await?;
    Ok(ids)
}

/// The unexpired acknowledgements of these alerts.
pub fn stored(handle: &NodeHandle, alerts: &BTreeSet<AlertId>) -> Vec<Arc<Silence>> {
    let now = handle.clock().wall();
    let names = BTreeSet::from_iter(alerts.iter().map(|id| &*id.name));
    // Comparing the name first saves reading the scope of most silences.
    let has_name = |silence: &Silence| {
        let subject = silence.of.first();
        subject.is_some_and(|matcher| names.contains(&*matcher.value))
    };

    let alert_status = handle.alert_status();
    alert_status
        .quiet
        .silences
        .values()
        .filter(|silence| now < silence.until && has_name(silence))
        .filter(|silence| Scope::of(silence).is_some_and(|scope| alerts.contains(&scope.alert)))
        .cloned()
        .collect()
}

/// Ends the acknowledgements of these alerts, so that their reminders and escalations resume.
pub async fn undo(handle: &NodeHandle, alerts: &BTreeSet<AlertId>, by: &str) -> Result<(), Error> {
    let now = handle.clock().wall();
    let mut ended = Vec::new();
    for silence in stored(handle, alerts) {
        let id = &*silence.id;
        tracing::info!(event = "silence_ended", id, by, "silence ended");
        ended.push(Silence {
            until: now,
            updated: now,
            ..Silence::clone(&silence)
        });
    }
    save(handle, ended).await
}

/// Names an alert for a user, such as "shop (cannot be checked)".
pub fn label(kind: AlertKind, title: &str) -> String {
    match kind {
        AlertKind::Outage => title.to_owned(),
        AlertKind::Gap => format!("{title} (cannot be checked)"),
        AlertKind::Node | AlertKind::Zone => format!("{} {title}", kind.name()),
        AlertKind::Warning(Kind::Fault(_)) => format!("node {title} (warning: {})", kind.name()),
        AlertKind::Warning(_) => format!("{title} (warning: {})", kind.name()),
    }
}
