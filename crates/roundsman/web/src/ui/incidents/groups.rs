//! Reads one page of incidents. Those that were notified under one key, or that began together in one group of
//! targets, count as one entry.

use std::collections::{BTreeMap, BTreeSet};

use api::{Incident, Incidents};
use base::Wall;
use health::View;
use health::journal::{IncidentKind, Selection};
use service::incidents::{LIMIT_MAX, Part, find};

use super::wording::{kind, wall};
use crate::problem::Problem;
use crate::ui::Viewer;

/// The outages of a group form a burst if each begins within this many milliseconds of the next.
const BURST_GAP_MS: u64 = 120_000;
/// Fewer targets are easier to read as separate entries.
const BURST_MIN: usize = 5;

#[derive(Debug, Default)]
pub(super) struct Page {
    /// The incidents of each entry, newest first.
    pub(super) entries: Vec<Vec<Incident>>,
    pub(super) next: Option<String>,
}

impl Page {
    /// The limit of `selection` counts entries, so that a page does not end within a group.
    pub(super) async fn find(
        viewer: &Viewer,
        mut selection: Selection,
        part: Part,
    ) -> Result<Self, Problem> {
        let limit = selection.limit;
        selection.limit += 1;
        loop {
            let found = find(&viewer.app, &viewer.caller, selection.clone(), part).await?;
            let end = found.next.clone();
            let bursts = bursts(&viewer.app.handle.view(), &found.items);
            let page = Self::of(found, &bursts, limit);
            if end.is_none() || page.next != end || selection.limit == LIMIT_MAX {
                return Ok(page);
            }
            selection.limit = LIMIT_MAX.min(selection.limit * 7);
        }
    }

    /// Whether all incidents of later pages began before `time`.
    pub(super) fn reaches_before(&self, time: Wall) -> bool {
        let mut incidents = self.entries.iter().flatten();
        self.next.is_none() || incidents.any(|incident| wall(&incident.began_at) < time)
    }

    fn of(found: Incidents, bursts: &BTreeMap<String, String>, limit: usize) -> Self {
        let mut entries: Vec<Vec<Incident>> = Vec::new();
        let mut by_key: BTreeMap<String, usize> = BTreeMap::new();
        let mut last = None;

        for incident in found.items {
            let burst = bursts.get(&incident.id).map(String::as_str);
            let known = burst
                .into_iter()
                .chain(keys(&incident))
                .find_map(|key| by_key.get(key).copied());
            let index = known.unwrap_or(entries.len());
            if index == limit {
                return Self {
                    entries,
                    next: last,
                };
            }

            if known.is_none() {
                entries.push(Vec::new());
            }
            for key in keys(&incident).chain(burst) {
                by_key.entry(key.to_owned()).or_insert(index);
            }
            last = Some(incident.id.clone());
            entries[index].push(incident);
        }

        Self {
            entries,
            next: found.next,
        }
    }
}

/// Maps the ID of each outage in a burst to that of the burst's newest outage. `incidents` are newest first.
fn bursts(view: &View, incidents: &[Incident]) -> BTreeMap<String, String> {
    let mut by_group: BTreeMap<&str, Vec<&Incident>> = BTreeMap::new();
    for outage in incidents
        .iter()
        .filter(|it| kind(it) == IncidentKind::Outage)
    {
        if let Some(group) = view.get(&outage.target).and_then(|row| row.group()) {
            by_group.entry(group).or_default().push(outage);
        }
    }
    let are_close = |newer: &&Incident, older: &&Incident| {
        wall(&newer.began_at).0.abs_diff(wall(&older.began_at).0) <= BURST_GAP_MS
    };
    by_group
        .values()
        .flat_map(|outages| outages.chunk_by(are_close))
        .filter(|burst| BTreeSet::from_iter(burst.iter().map(|it| &it.target)).len() >= BURST_MIN)
        .flat_map(|burst| burst.iter().map(|it| (it.id.clone(), burst[0].id.clone())))
        .collect()
}

fn keys(incident: &Incident) -> impl Iterator<Item = &str> {
    incident
        .notifications
        .iter()
        .filter_map(|it| it.key.as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_counts_a_group_once_and_continues_after_its_last_incident() {
        let keys = [Some("a"), None, Some("a"), None, Some("a"), Some("b")];
        let incidents = keys.iter().enumerate().map(|(number, key)| Incident {
            id: number.to_string(),
            notifications: vec![api::IncidentNotification {
                key: key.map(String::from),
                ..Default::default()
            }],
            ..Incident::default()
        });
        let page = Page::of(
            Incidents {
                items: incidents.collect(),
                next: None,
            },
            &BTreeMap::new(),
            3,
        );
        assert_eq!(Vec::from_iter(page.entries.iter().map(Vec::len)), [3, 1, 1]);
        assert_eq!(page.next.as_deref(), Some("4"));
    }
}
