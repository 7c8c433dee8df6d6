//! The internal notes of incidents. They are items, because the journal holds only what nodes have observed.

use std::cmp::Reverse;
use std::sync::Arc;

use agent::handle::items::{ApiItems, StoredItem};
use api::{Incident, IncidentNote};
use health::journal::{IncidentKind, Selection};
use serde_json::json;

use super::{Part, find, parse_cursor};
use crate::access::Principal;
use crate::error::Error;
use crate::format::time;
use crate::items::records::NOTES;
use crate::state::Service;

/// The name of the note that is written for `incident` if it began `later_ms` later. A target's name may be too
/// long for the name of an item.
pub(crate) fn key(incident: &Incident, later_ms: u64) -> String {
    let (began, _, rest) = parse_cursor(&incident.id).unwrap_or_default();
    // A node can lose several paths at once. The first cause of any other incident may change with its start.
    let path = rest.filter(|_| incident.kind == IncidentKind::Uplink.name());
    let subject = json!([
        incident.kind,
        incident.target,
        incident.zone,
        path.as_deref()
    ])
    .to_string();
    let at = began.0.saturating_add_unsigned(later_ms);
    format!("{:016x}-{at:012x}", base::hash64(subject.as_bytes()))
}

/// The notes of an incident, newest first. When nodes exchange their records after a partition, incidents that
/// overlap become one, so its notes may have been written for any start during it.
pub(crate) fn stored<'a>(
    items: &'a ApiItems,
    incident: &Incident,
) -> Vec<(&'a Arc<str>, &'a Arc<StoredItem>)> {
    let [first, last] = [0, incident.duration_ms.saturating_sub(1)].map(|it| key(incident, it));
    let is_own = |name: &str| (first.as_str()..=last.as_str()).contains(&name);
    let mut own = Vec::from_iter(NOTES.items(items).filter(|it| is_own(it.0)));
    own.sort_by_key(|it| Reverse(it.1.at));
    own
}

/// The newest note of an incident.
pub fn get(items: &ApiItems, incident: &Incident) -> Option<IncidentNote> {
    let item = stored(items, incident).first()?.1;
    Some(IncidentNote {
        text: NOTES.read(item)?.text,
        by: item.by.to_string(),
        at: time(item.at),
    })
}

pub async fn incident(service: &Service, caller: &Principal, id: &str) -> Result<Incident, Error> {
    let missing = || Error::not_found("there is no such incident");
    let (began, target, rest) = parse_cursor(id).ok_or_else(missing)?;
    // No other cursor lies between this one and the incident's.
    let rest = rest.map_or_else(String::new, |it| format!("{it}\0"));
    // Only a search by target finds the outages that have no record, and only one without finds lost nodes.
    for only in [Some(Arc::clone(&target)), None] {
        let selection = Selection {
            target: only,
            after: Some((began, Arc::clone(&target), Some(rest.as_str().into()))),
            limit: 1,
            ..Selection::default()
        };
        let mut found = find(service, caller, selection, Part::All).await?.items;
        if let Some(incident) = found.pop().filter(|it| it.id == id) {
            return Ok(incident);
        }
    }
    Err(missing())
}
