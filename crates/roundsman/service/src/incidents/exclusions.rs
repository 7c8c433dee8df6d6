//! The outages that an administrator has marked as "do not count". They are items, because the ledger holds only
//! what nodes have observed.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::items::{ApiItems, StoredItem};
use api::{Incident, IncidentExclusion};
use health::journal::IncidentKind;
use history::ledger::{Course, Span, Spans};
use net::text::parse_rfc3339;

use crate::format::time;
use crate::items::records::{EXCLUSIONS, Exclusion};

impl Exclusion {
    pub(crate) const fn span(&self) -> Span {
        Span {
            from: self.from,
            until: self.until,
        }
    }
}

/// All exclusions, by target.
#[derive(Debug, Default)]
pub(crate) struct Exclusions(BTreeMap<String, Vec<Exclusion>>);

impl Exclusions {
    pub(crate) fn of(items: &ApiItems) -> Self {
        let mut all = BTreeMap::<String, Vec<Exclusion>>::new();
        for exclusion in EXCLUSIONS
            .items(items)
            .filter_map(|(_, item)| EXCLUSIONS.read(item))
        {
            all.entry(exclusion.target.clone())
                .or_default()
                .push(exclusion);
        }
        Self(all)
    }

    pub(crate) fn of_target(&self, name: &str) -> &[Exclusion] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// The course of the target `name` without its excluded outages.
    pub(crate) fn apply(&self, name: &str, course: Course) -> Course {
        match self.of_target(name) {
            [] => course,
            own => course.without(&Spans::from_iter(own.iter().map(Exclusion::span))),
        }
    }
}

/// The time of an incident that counts as downtime; `None` for the other kinds.
pub(crate) fn downtime(incident: &Incident) -> Option<Span> {
    let is_outage = incident.kind == IncidentKind::Outage.name() && incident.zone.is_none();
    let from = parse_rfc3339(&incident.began_at).filter(|_| is_outage)?.0;
    let until = from.saturating_add_unsigned(incident.duration_ms.max(1));
    Some(Span { from, until })
}

/// The exclusions of an incident. After a partition, incidents that overlap become one, so it may have several.
pub(crate) fn stored<'a>(
    items: &'a ApiItems,
    incident: &Incident,
) -> Vec<(&'a Arc<str>, &'a StoredItem, Exclusion)> {
    let Some(span) = downtime(incident) else {
        return Vec::new();
    };
    let own = EXCLUSIONS
        .items(items)
        .filter(|(_, item)| item.settings["target"] == *incident.target);
    let own = own.filter_map(|(name, item)| Some((name, &**item, EXCLUSIONS.read(item)?)));
    own.filter(|(.., exclusion)| !exclusion.span().within(span).is_empty())
        .collect()
}

/// Why an incident does not count, if it does not.
pub fn get(items: &ApiItems, incident: &Incident) -> Option<IncidentExclusion> {
    let (_, item, exclusion) = stored(items, incident).pop()?;
    Some(IncidentExclusion {
        reason: exclusion.reason,
        by: item.by.to_string(),
        at: time(item.at),
    })
}
