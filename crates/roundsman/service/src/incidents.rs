//! Searches the stored incidents. Start reading at [`find`].

pub mod exclusions;
pub mod notes;
pub mod notices;

use std::sync::Arc;

use agent::handle::items::ApiItems;
use api::{
    IncidentAcknowledgement, IncidentNotification, IncidentObservation, IncidentVote, Incidents,
};
use base::Wall;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use health::journal::{Cursor, Incident, IncidentKind, Journal, Observation, Selection};
use health::{Audience, Reason, View, Vote};

use crate::access::Principal;
use crate::error::{Error, ErrorKind};
use crate::format::time;
use crate::parameters::Parameters;
use crate::state::Service;
use crate::state::overview::Freshness;
use crate::targets;
use crate::targets::failure::{failure, shown_detail};

pub const LIMIT_MAX: usize = 1_000;

pub fn parse_kind(query: &Parameters) -> Result<Option<IncidentKind>, Error> {
    let expected = "'outage', 'gap', 'node', 'zone' or 'uplink'";
    query.parse("kind", expected, IncidentKind::from_name)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    All,
    Ongoing,
    /// The incidents that have ended.
    Past,
}

/// One page of incidents. Only a caller with a token gets excerpts and notes.
pub async fn find(
    service: &Service,
    caller: &Principal,
    selection: Selection,
    part: Part,
) -> Result<Incidents, Error> {
    let handle = Arc::clone(&service.handle);
    let caller = caller.clone();
    // Each search holds a copy of the journal's index, and a full journal takes too long for a request thread.
    let permit = Arc::clone(&service.searches).acquire_owned().await;
    let overview = service.overview(Freshness::ThisView);

    let run = move || {
        let _permit = permit;
        let (found, next) = search(&handle.journal(), &overview.view, selection, part);
        let view = &*overview.view;
        let items = handle.items_owned();
        let now = handle.clock().wall();
        Incidents {
            next,
            items: Vec::from_iter(
                found
                    .iter()
                    .map(|it| describe(it, (view, &items), now, &caller)),
            ),
        }
    };

    let found = tokio::task::spawn_blocking(run).await;
    found.map_err(|why| Error::new(ErrorKind::Internal, why.to_string()))
}

/// Also returns the cursor of the next page.
fn search(
    journal: &Journal,
    view: &View,
    mut selection: Selection,
    part: Part,
) -> (Vec<Incident>, Option<String>) {
    let limit = selection.limit;
    match part {
        Part::All => {}
        Part::Ongoing => selection.since = Some(Wall(i64::MAX)),
        Part::Past => selection.has_ended = true,
    }
    selection.limit += 1;
    selection.target = selection.target.map(|it| view.name_of(&it).into());
    let mut found = journal.incidents(view, &selection);
    let has_more = found.len() > limit;
    found.truncate(limit);
    let next = found.last().filter(|_| has_more).map(format_cursor);
    (found, next)
}

fn format_cursor(incident: &Incident) -> String {
    let (began, target, zone) = incident.cursor();
    URL_SAFE_NO_PAD.encode(serde_json::json!([began.0, &*target, zone.as_deref()]).to_string())
}

/// Reads the ID of an incident, which also marks its position in a list.
pub fn parse_cursor(text: &str) -> Option<Cursor> {
    let (began, target, zone): (i64, String, Option<String>) =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()?;
    Some((Wall(began), target.into(), zone.map(Arc::from)))
}

fn describe(
    incident: &Incident,
    (view, items): (&View, &ApiItems),
    now: Wall,
    caller: &Principal,
) -> api::Incident {
    let audience = caller.audience();
    let excerpt = incident.excerpt().filter(|_| caller.reads_internal_notes());
    let end = incident.ended.map_or(now, |(at, _)| at);

    let code = |seen: &Observation| match incident.kind {
        IncidentKind::Outage => seen.reason.code(),
        IncidentKind::Gap => Reason::Unchecked.code(),
        IncidentKind::Node | IncidentKind::Zone | IncidentKind::Uplink => {
            Reason::Unreachable.code()
        }
    };

    let observations = incident
        .observations
        .iter()
        .map(|(at, seen)| IncidentObservation {
            at: time(*at),
            reason: code(seen),
            error: error(seen, audience),
            node: Some(seen.node.to_string()).filter(|node| !node.is_empty()),
            votes: seen.votes.iter().map(|it| vote(it, view)).collect(),
        });
    let notifications = incident
        .notifications
        .iter()
        .map(|(at, it)| IncidentNotification {
            at: time(*at),
            sink: it.sink.to_string(),
            recovery: it.is_recovery,
            key: it.group.map(|group| format!("{group:016x}")),
        });
    let acknowledgements =
        incident
            .acknowledgements
            .iter()
            .map(|(at, it)| IncidentAcknowledgement {
                at: time(*at),
                by: it.by.to_string(),
                comment: it.comment.to_string(),
            });

    let zones = incident.zones.iter();
    let mut described = api::Incident {
        id: format_cursor(incident),
        kind: incident.kind.name().into(),
        target: incident.target.to_string(),
        title: targets::field(view, &incident.target).filter(|_| incident.kind.is_of_target()),
        zone: incident.zone.as_deref().map(String::from),
        began_at: time(incident.began),
        ended_at: incident.ended.map(|(at, _)| time(at)),
        ending: incident.ended.map(|(_, how)| how.name().into()),
        duration_ms: u64::try_from(end.0.saturating_sub(incident.began.0)).unwrap_or(0),
        reason: code(incident.cause()),
        error: error(incident.cause(), audience),
        excerpt: excerpt.and_then(|it| it.show(audience)).map(String::from),
        observations: observations.collect(),
        zones: zones
            .map(|it| describe(it, (view, items), now, caller))
            .collect(),
        notifications: notifications.collect(),
        acknowledgements: acknowledgements.collect(),
        note: None,
        exclusion: None,
    };

    if caller.reads_internal_notes() {
        described.note = notes::get(items, &described);
        described.exclusion = exclusions::get(items, &described);
    }
    described
}

/// Unlike [`failure`], this keeps all lines of the detail, such as the output of a job.
fn error(seen: &Observation, audience: Audience) -> String {
    let detail = shown_detail(seen.reason, seen.detail.as_ref(), audience);
    if let Some(summary) = &seen.summary {
        return detail.map_or_else(|| summary.to_string(), |it| format!("{summary}: {it}"));
    }
    match (seen.reason, detail) {
        (Reason::None, Some(detail)) => detail.to_owned(),
        (reason, Some(detail)) => format!("{}: {detail}", reason.description()),
        (reason, None) => reason.description(),
    }
}

fn vote(vote: &Vote, view: &View) -> IncidentVote {
    let mut members = view.members().iter();
    let member = members.find(|member| member.name == vote.node && !member.zone.is_empty());
    IncidentVote {
        node: vote.node.to_string(),
        zone: member.map(|member| member.zone.to_string()),
        passed: vote.passed,
        error: failure(vote.reason, None),
    }
}
