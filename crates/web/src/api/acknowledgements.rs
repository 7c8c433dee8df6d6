//! Finds open alerts and acknowledges them, for the API and the web UI.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use api::{Acknowledged, Acknowledgement, AcknowledgementRequest, SilenceId};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use health::alerting::{
    AlertId, AlertKind, AlertQuery, Kind, OpenAlert, OpenAlerts, Quieting, Scope, Silence,
};

use super::extract::{read_body, read_json};
use super::silences::{TEXT_MAX, derived_id, store_all};
use super::{App, Authorized, JsonResult, NoQuery, Problem, TargetName};

/// `POST /v1/targets/{name}/ack`.
pub(super) async fn of_target(
    State(app): App,
    token: Authorized,
    TargetName(name): TargetName,
    _: NoQuery,
    body: Body,
) -> JsonResult<SilenceId> {
    let body = read_body(body).await?;
    let given: Result<Acknowledgement, _> = match body.trim() {
        "" => Ok(Acknowledgement::default()),
        text => serde_json::from_str(text),
    };
    let given = given.map_err(|why| {
        Problem::bad_request(format!(
            "the body must be a JSON object with optional \"by\" and \"why\": {why}"
        ))
    })?;
    let by = token.author(&app.handle, &given.by);
    let id = acknowledge_target(&app.handle, &name, &by, &given.why).await?;
    Ok(Json(SilenceId { id, targets: None }))
}

/// Returns the ID of the acknowledgement of the target's worst alert.
pub(crate) async fn acknowledge_target(
    handle: &NodeHandle,
    name: &str,
    by: &str,
    why: &str,
) -> Result<String, Problem> {
    let mut alerts = find(handle, AlertQuery::Targets(vec![name.into()]))
        .await?
        .items;
    alerts.retain(|it| it.cause.is_none() || !it.is_acknowledged);
    let ids = acknowledge(handle, &alerts, by, why).await?;
    ids.into_iter().next().ok_or_else(|| no_alert(handle, name))
}

/// `POST /v1/ack`.
pub(super) async fn post(
    State(app): App,
    token: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<Acknowledged> {
    let handle = &app.handle;
    let request: AcknowledgementRequest = read_json(body, "acknowledgement").await?;
    let names = resolve(handle, &request.names);
    let found = find(handle, query_of(&request, &names)?).await?;
    let is_open = |name: &str| found.items.iter().any(|it| *it.id.name == *name);
    let closed: Vec<_> = names
        .iter()
        .filter(|it| !found.has_more && !is_open(it))
        .collect();
    // A misspelt name fails the request, but a target that has just recovered does not.
    if let Some(name) = closed
        .iter()
        .find(|it| found.items.is_empty() || !exists(handle, it))
    {
        return Err(no_alert(handle, name));
    }
    if found.items.is_empty() {
        return Err(Problem::not_found(
            "no open alert has this key; its incidents may have ended",
        ));
    }

    let mut rest = Vec::new();
    if !names.is_empty() && !request.together {
        let selected: BTreeSet<_> = found.items.iter().map(|it| &it.id).collect();
        rest = find(handle, AlertQuery::GroupsOf(names.clone()))
            .await?
            .items;
        rest.retain(|it| !it.is_acknowledged && it.cause.is_none() && !selected.contains(&it.id));
    }
    // A named alert is acknowledged again, because the author or the comment may be new.
    let (new, old): (Vec<_>, Vec<_>) = found
        .items
        .into_iter()
        .partition(|it| !it.is_acknowledged || names.contains(&it.id.name));
    acknowledge(
        handle,
        &new,
        &token.author(handle, &request.by),
        &request.why,
    )
    .await?;
    Ok(Json(Acknowledged {
        items: new.iter().map(describe).collect(),
        already_acknowledged: old.len(),
        without_alert: closed.iter().map(ToString::to_string).collect(),
        rest_of_group: rest.iter().map(describe).collect(),
        more: found.has_more,
    }))
}

/// Replaces the titles of targets. A node or zone keeps its name even if a target has that title.
fn resolve(handle: &NodeHandle, texts: &[String]) -> Vec<Arc<str>> {
    let view = handle.view.load();
    let mut names = Vec::new();
    for text in texts {
        let name = view.name_of(text);
        names.push(name.into());
        if name != text && exists(handle, text) {
            names.push(text.as_str().into());
        }
    }
    names
}

fn query_of(request: &AcknowledgementRequest, names: &[Arc<str>]) -> Result<AlertQuery, Problem> {
    if names.len() > OpenAlerts::LIMIT || request.by.len().max(request.why.len()) > TEXT_MAX {
        return Err(Problem::bad_request(
            "the acknowledgement is too large (limits: 1,000 names, 4 KiB per text)",
        ));
    }
    match (&request.key, names) {
        (Some(key), []) => parse_key(key).map(AlertQuery::Key).ok_or_else(|| {
            Problem::bad_request("the key must have 16 hexadecimal digits, as in the notification")
        }),
        (Some(_), _) | (None, []) => Err(Problem::bad_request("specify either 'names' or 'key'")),
        (None, _) if request.together => Ok(AlertQuery::GroupsOf(names.to_vec())),
        (None, _) => Ok(AlertQuery::Names(names.to_vec())),
    }
}

/// Reads the key of a group, also with the prefix that pagers show.
pub(crate) fn parse_key(text: &str) -> Option<u64> {
    let digits = text.strip_prefix("roundsman-").unwrap_or(text);
    u64::from_str_radix(digits, 16)
        .ok()
        .filter(|_| digits.len() == 16)
}

fn exists(handle: &NodeHandle, name: &str) -> bool {
    let view = handle.view.load();
    view.get(name).is_some()
        || view
            .members()
            .iter()
            .any(|it| *it.name == *name || *it.zone == *name)
}

fn no_alert(handle: &NodeHandle, name: &str) -> Problem {
    let row = handle.view.load().get(name).map(health::Row::open);
    match row {
        Some(row) => {
            let state = handle.state(&row, handle.clock.now()).name();
            Problem::conflict(format!(
                "'{}' is {state}: there is no outage to acknowledge",
                row.title()
            ))
        }
        None if exists(handle, name) => {
            Problem::conflict(format!("'{name}' has no alert to acknowledge"))
        }
        None => Problem::no_target(name),
    }
}

pub(crate) async fn find(handle: &NodeHandle, query: AlertQuery) -> Result<OpenAlerts, Problem> {
    let targets: BTreeSet<Arc<str>> = match &query {
        AlertQuery::Targets(names) | AlertQuery::Names(names) | AlertQuery::GroupsOf(names) => {
            names.iter().cloned().collect()
        }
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
    let now = handle.clock.wall();
    let subject = handle
        .view
        .load()
        .get(name)?
        .open()
        .subject(now, probes::PROBE_KINDS);
    let mut alert = OpenAlert::of(&Arc::new(subject), Kind::Outage, now)?;
    let board = handle.board.load();
    alert.is_acknowledged = board.quiet.silences.values().any(|it| {
        matches!(it.kind, Quieting::Acknowledgement(_))
            && it.covers(&alert.subject, Kind::Outage, now, board.quiet.patterns)
    });
    Some(alert)
}

/// Stores one acknowledgement per alert, and returns their IDs.
pub(crate) async fn acknowledge(
    handle: &NodeHandle,
    alerts: &[OpenAlert],
    by: &str,
    why: &str,
) -> Result<Vec<String>, Problem> {
    let now = handle.clock.wall();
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

/// The scope of `silence`, if it acknowledges an open alert of this target that its status does not show.
pub(crate) fn scope_on(handle: &NodeHandle, silence: &Silence, target: &str) -> Option<Scope> {
    if *silence.of.first()?.value != *target || silence.until <= handle.clock.wall() {
        return None;
    }
    let scope =
        Scope::of(silence).filter(|it| !it.follows_status() && it.alert.kind.is_of_target())?;
    (!handle.board.load().lapsed.contains(&silence.id)).then_some(scope)
}

/// Names an alert for a user, such as "shop (cannot be checked)".
pub(crate) fn label(kind: AlertKind, title: &str) -> String {
    match kind {
        AlertKind::Outage => title.to_owned(),
        AlertKind::Gap => format!("{title} (cannot be checked)"),
        AlertKind::Node | AlertKind::Zone => format!("{} {title}", kind.name()),
        AlertKind::Warning(Kind::Fault(_)) => format!("node {title} (warning: {})", kind.name()),
        AlertKind::Warning(_) => format!("{title} (warning: {})", kind.name()),
    }
}

fn describe(alert: &OpenAlert) -> api::OpenAlert {
    let AlertId { kind, name } = &alert.id;
    api::OpenAlert {
        name: name.to_string(),
        kind: kind.name().into(),
        text: label(*kind, alert.subject.title()),
        depends_on: alert.cause.as_ref().map(|it| it.name.to_string()),
    }
}
