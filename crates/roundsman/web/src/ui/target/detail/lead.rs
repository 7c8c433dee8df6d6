//! The row of figures that leads a target's page. It does not depend on the period of the chart.

use agent::handle::NodeHandle;
use base::{Duration, Wall};
use health::{CheckResult, State, text};
use maud::{Html, html};
use service::reports::uptime::Uptime;
use service::targets::detail::TargetDetails;

use super::source::Source;
use crate::ui::common::format;

const DAY: Duration = Duration::from_hours(24);
const MONTH: Duration = Duration::from_hours(30 * 24);

/// `zones` has the checks of a target that is checked from each zone, and is otherwise empty.
pub(super) fn show(handle: &NodeHandle, target: &Source<'_>, zones: &[TargetDetails]) -> Html {
    let details = target.details;
    let checked = if zones.is_empty() {
        std::slice::from_ref(details)
    } else {
        zones
    };

    let day = target.history.uptime(DAY, details.wall);
    let month = target.history.uptime(MONTH, details.wall);
    let certificate = checked.iter().filter_map(|own| own.reading.cert_expiry);
    let domain = checked.iter().filter_map(|own| own.reading.domain_expiry);
    let expires_soon = details.expires_soon || checked.iter().any(|own| own.expires_soon);

    html! {
        dl #lead {
            @if !details.row.definition.probe.is_push() {
                (response_time("Response now", current(handle, checked)))
                (response_time("Usual response", day.latency(50)))
            }
            (uptime("Uptime, 24 hours", &day))
            (uptime("Uptime, 30 days", &month))
            @if let Some(ends) = certificate.min() { (expiry("Certificate", ends, details.wall, expires_soon)) }
            @else if let Some(ends) = domain.min() { (expiry("Domain", ends, details.wall, expires_soon)) }
        }
    }
}

/// The response time of the last check if it is recent and has passed. The slowest zone counts.
fn current(handle: &NodeHandle, checked: &[TargetDetails]) -> Option<Duration> {
    let active = checked
        .iter()
        .filter(|own| own.row.state() != State::Paused && !handle.is_stale(&own.row, own.now));
    active
        .filter_map(|own| own.reading.last)
        .filter(|last| last.result == CheckResult::Passed)
        .map(|last| last.latency)
        .max()
}

fn response_time(title: &str, time: Option<Duration>) -> Html {
    html! { div { dt { (title) } dd { (time.map_or_else(|| "–".to_owned(), text::latency)) } } }
}

fn uptime(title: &str, uptime: &Uptime) -> Html {
    // A caveat such as "(97 % observed)" may follow the percentage.
    let label = uptime.label();
    let caveat_start = label.find('(').unwrap_or(label.len());
    let percent = &label[..caveat_start];
    let caveat = &label[caveat_start..];

    html! { div { dt { (title) } dd { (percent) @if !caveat.is_empty() { small { (caveat) } } } } }
}

fn expiry(title: &str, ends: Wall, now: Wall, expires_soon: bool) -> Html {
    let left = format::between(now, ends);
    let days = (left.as_secs() / DAY.as_secs()) as usize;
    html! {
        div {
            dt { (title) }
            @if left.is_zero() { dd.down { "expired" } }
            @else {
                dd .unknown[expires_soon] {
                    @if days == 0 { (format::span(left)) } @else { (format::count(days, "day")) } " left"
                }
            }
        }
    }
}
