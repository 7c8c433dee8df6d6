//! The names and short texts with which the pages describe an incident.

use api::{Incident, Time};
use base::Wall;
use health::alerting::{AlertKind, OpenAlert};
use health::journal::IncidentKind;
use maud::Html;
use net::text::parse_rfc3339;

use crate::ui::Viewer;
use crate::ui::common::failure::reword;
use crate::ui::common::parts;

/// What an incident or an alert is about.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub(super) name: String,
    pub(super) path: String,
    pub(super) is_target: bool,
}

impl Subject {
    pub(super) fn target(name: &str, title: &str) -> Self {
        Self {
            name: title.to_owned(),
            path: parts::target_path(name),
            is_target: true,
        }
    }

    fn member(name: String) -> Self {
        Self {
            name,
            path: "/nodes".to_owned(),
            is_target: false,
        }
    }

    fn node(viewer: &Viewer, name: &str) -> Self {
        let is_own = *viewer.app.handle.identity().name == *name;
        if is_own && !has_several_nodes(viewer) {
            Self::member("This server".to_owned())
        } else {
            Self::member(format!("node {name}"))
        }
    }

    pub(super) fn of_incident(viewer: &Viewer, incident: &Incident) -> Self {
        let name = &incident.target;
        match kind(incident) {
            IncidentKind::Outage | IncidentKind::Gap => {
                Self::target(name, incident.title.as_ref().unwrap_or(name))
            }
            IncidentKind::Node | IncidentKind::Uplink => Self::node(viewer, name),
            IncidentKind::Zone => Self::member(format!("zone {name}")),
        }
    }

    pub(super) fn of_alert(viewer: &Viewer, alert: &OpenAlert) -> Self {
        let name = &alert.id.name;
        if alert.id.kind.is_of_target() {
            Self::target(name, alert.subject.title())
        } else if alert.id.kind == AlertKind::Zone {
            Self::member(format!("zone {name}"))
        } else {
            Self::node(viewer, name)
        }
    }
}

/// Whether the names of nodes tell the reader anything.
pub(super) fn has_several_nodes(viewer: &Viewer) -> bool {
    viewer.app.handle.view().members().len() > 1
}

/// The cards and the overview show every failure through this function.
pub(in crate::ui) fn failure(text: &str) -> Html {
    parts::with_moments(&reword(text))
}

pub(super) fn wall(at: &Time) -> Wall {
    parse_rfc3339(at).unwrap_or(Wall(0))
}

/// The kind of an incident that this node has described.
pub(super) fn kind(incident: &Incident) -> IncidentKind {
    IncidentKind::from_name(&incident.kind).unwrap_or(IncidentKind::Outage)
}

/// Whether an incident counts against its target's uptime.
pub(super) fn is_downtime(incident: &Incident) -> bool {
    kind(incident) == IncidentKind::Outage && incident.zone.is_none()
}

pub(super) const fn label(kind: IncidentKind) -> &'static str {
    match kind {
        IncidentKind::Outage => "Outage",
        IncidentKind::Gap => "Cannot be checked",
        IncidentKind::Node => "Node lost",
        IncidentKind::Zone => "Zone lost",
        IncidentKind::Uplink => "Network path lost",
    }
}

pub(super) fn ending(incident: &Incident) -> &'static str {
    let kind = kind(incident);
    match incident.ending.as_deref() {
        Some("recovered") if kind == IncidentKind::Gap => "Checked again",
        Some("recovered") if !kind.is_of_target() => "Back",
        Some("deleted") if !kind.is_of_target() => "Removed",
        Some("down") => "Down",
        Some("recovered") => "Recovered",
        Some("paused") => "Paused",
        Some("deleted") => "Deleted",
        _ => "State unknown",
    }
}
