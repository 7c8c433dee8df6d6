//! The table of zones of a target with `each`.

use agent::handle::{NodeHandle, latency};
use base::{Duration, Wall};
use health::text;
use health::{Audience, Row};
use maud::{Html, html};
use net::text::encode_segment;
use service::reports::uptime::History;
use service::targets::order;
use service::targets::zones::{zone_error, zone_title};

use super::{failure, has_peers};
use crate::ui::common::{parts, timeline};

/// One row per zone, with its uptime in `window`. Each links to the details of its checks.
pub(super) fn card(
    handle: &NodeHandle,
    zones: &[(&str, &Row, History)],
    chosen: Option<&str>,
    (key, window): (&str, Duration),
    wall: Wall,
    audience: Audience,
) -> Html {
    let now = handle.clock().now();
    let has_peers = has_peers(handle);
    html! {
        section.card.zones aria-label="Zones" {
            h2 {
                "Zones "
                small {
                    @match chosen {
                        Some("") => {},
                        Some(zone) => { "showing the checks from " b { (zone) } " · " a href={ "?over=" (key) } { "show overall" } },
                        None => "select one to see its checks",
                    }
                }
            }
            table {
                thead { tr {
                    th scope="col" { "State" } th scope="col" { "Zone" } th.since scope="col" { "Duration" }
                    th.beats scope="col" { "Uptime, " (key) } th.latency scope="col" { "Latency" }
                    th.error scope="col" { "Error" }
                } }
                tbody { @for (zone, row, history) in zones {
                    @let uptime = history.uptime(window, wall);
                    @let status = handle.status(row, now);
                    tr data-key={ "z" (zone) } {
                        td {
                            (parts::status(&status))
                            @if handle.is_stale(row, now) { " " span.badge.stale { (parts::shape("stale")) "stale" } }
                        }
                        th scope="row" {
                            a href={ "?zone=" (encode_segment(zone)) "&over=" (key) }
                                aria-current=[(chosen == Some(*zone)).then_some("true")] { (zone_title(zone)) }
                            @if let Some(owner) = order(handle, row).first().filter(|_| has_peers) { span.address { "checked by " (owner) } }
                        }
                        td.since { (parts::ago(status.since, wall)) }
                        td.beats { (timeline::bar(&Vec::from_iter(history.periods(&uptime)), &uptime)) span { (uptime.label()) } }
                        td.latency { @if let Some(latency) = latency::last_known(handle, row) { (text::latency(latency)) } }
                        td.error { @if let Some(error) = zone_error(handle, row, audience) { (failure::joined(&error)) } }
                    }
                } }
            }
        }
    }
}
