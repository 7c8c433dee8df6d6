//! Targets with `from`: their zones, and the state and history of each zone.

use agent::handle::{NodeHandle, latency};
use agent::telemetry::statistics::Reading;
use api::{Each, Status, Zone};
use base::Time;
use health::text::{millis, whole_millis};
use health::{Audience, DownIf, Locations, MemberView, Overview, Row, View};

use super::failure::{code, error_of, shown_detail};
use super::order;
use crate::error::Error;
use crate::format::{strings, time};
use crate::parameters::Parameters;

/// Describes each zone of `row`; `None` without `each`.
pub(super) fn all(
    handle: &NodeHandle,
    row: &Row,
    now: Time,
    audience: Audience,
) -> Option<Vec<Zone>> {
    let view = row.is_overall().then(|| handle.view())?;
    let zones = view.zone_rows(row).map(|(zone, row)| {
        let status = handle.status(row, now);
        Zone {
            zone: zone.to_owned(),
            status: Status {
                state: status.state.name().into(),
                since: time(status.since),
                reason: code(status.reason),
                error: zone_error(handle, row, audience),
                owner: order(handle, row).into_iter().next(),
                age_ms: handle.age(row, now).map(whole_millis),
                stale: handle.is_stale(row, now),
                latency_ms: latency::last_known(handle, row).map(millis),
            },
            detail: shown_detail(status.reason, status.detail.as_ref(), audience)
                .map(str::to_owned),
        }
    });
    Some(zones.collect())
}

/// The error of a per-zone check. Only its owner's statistics describe it.
pub fn zone_error(handle: &NodeHandle, row: &Row, audience: Audience) -> Option<String> {
    if handle.is_checked_here(row) {
        error_of(row, &handle.reading(row), audience)
    } else {
        error_of(row, &Reading::default(), audience)
    }
}

/// `from` in the form of the config file.
pub(super) fn locations(from: &Locations) -> api::Locations {
    match from {
        Locations::Only(zones) => api::Locations::Only(strings(&**zones)),
        Locations::Each(zones, down_if) => api::Locations::Each {
            each: zones
                .as_deref()
                .map_or(Each::All, |it| Each::Named(strings(it))),
            down_if: down_if.name().into(),
        },
    }
}

/// Describes which zones may check a target, and how they decide its state.
pub fn locations_text(from: &Locations) -> String {
    if let Some(node) = from.node() {
        return format!("only node {node} checks it");
    }
    match from {
        Locations::Only(zones) => {
            format!(
                "only nodes in zone {} check it and vote",
                zones.join(" or ")
            )
        }
        Locations::Each(zones, down_if) => {
            let zones = zones
                .as_ref()
                .map(|zones| format!("each of {}", zones.join(", ")));
            let share = match down_if {
                DownIf::Any => "any",
                DownIf::Majority => "more than half",
                DownIf::All => "all",
            };
            format!(
                "checked from {}; down if {share} of the zones with fresh data report it down (down_if: {})",
                zones.as_deref().unwrap_or("every zone"),
                down_if.name()
            )
        }
    }
}

/// The name to show for a zone. It is empty in a cluster where no node has a zone.
pub const fn zone_title(zone: &str) -> &str {
    if zone.is_empty() { "all nodes" } else { zone }
}

/// The row of a target, or that of its check from the zone in the parameter `zone`.
pub fn selected<'a>(view: &'a View, name: &str, query: &Parameters) -> Result<&'a Row, Error> {
    let row = view.get(name).ok_or_else(|| Error::no_target(name))?;
    let Some(wanted) = query.get("zone") else {
        return Ok(row);
    };
    if !row.is_overall() {
        return Err(Error::malformed(format!(
            "target '{name}' has no results per zone; 'zone' requires 'from.each' in its definition"
        )));
    }
    let found = view.zone_rows(row).find(|(zone, _)| *zone == wanted);
    found.map(|(_, row)| row).ok_or_else(|| {
        let zones: Vec<&str> = view.zone_rows(row).map(|it| zone_title(it.0)).collect();
        Error::not_found(format!(
            "target '{name}' is not checked from zone '{wanted}' (it is checked from {})",
            zones.join(", ")
        ))
    })
}

/// The targets and the per-zone checks that a member owns. Its seat counts both together.
pub fn owned(member_view: &MemberView, overview: &Overview) -> (u32, u32) {
    let checks = overview.zone_checks.get(&member_view.name);
    let checks = checks.map_or(0, |count| member_view.owned.min(*count as u32));
    (member_view.owned - checks, checks)
}
