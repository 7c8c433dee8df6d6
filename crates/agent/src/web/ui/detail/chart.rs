//! Small SVG charts. Sizes are attributes, because the content security policy forbids inline
//! styles.

use config_reader::text::{self, result_name};
use health::{CheckRecord, CheckResult, Phase, Phases};
use maud::{Markup, html};

use crate::telemetry::statistics::RECENT;
use crate::web::api::failure;
use crate::web::ui::{format, parts};

/// The phases of one check, side by side, as long as they took.
pub(in crate::web::ui) fn phases(phases: &Phases) -> Markup {
    let shares = Phase::ALL.map(|phase| (phase.name(), u64::from(phases.0[phase as usize])));
    html! {
        @if !phases.total().is_zero() { (parts::shares("phases", &shares)) }
        ul.legend {
            @for phase in Phase::ALL {
                @let span = phases.get(phase);
                li .none[span.is_zero()] {
                    span class={ "swatch " (phase.name()) } {}
                    (phase.name()) " " b { @if span.is_zero() { "–" } @else { (text::latency(span)) } }
                }
            }
            li.total { "total " b { (text::latency(phases.total())) } }
        }
    }
}

/// Shows a counter's progress as filled dots, or only as numbers if there are too many.
pub(super) fn pips(count: u16, of: u16, class: &str) -> Markup {
    let count = count.min(of);
    html! {
        @if of <= 12 {
            span class={ "pips " (class) } aria-hidden="true" {
                @for at in 0..of { i .full[at < count] {} }
            }
            " "
        }
        (count) " of " (of)
    }
}

/// Shows recent checks as bars. Heights use a square-root scale, so that one slow check does not
/// flatten the others. Checks that did not pass are underlined.
pub(super) fn recent(recent: &[CheckRecord]) -> Markup {
    let longest = recent
        .iter()
        .map(|record| record.latency.as_secs_f64())
        .fold(1e-6, f64::max);
    let empty = RECENT.saturating_sub(recent.len());
    html! {
        svg.recent viewBox={ "0 0 " (RECENT * 10) " 48" } preserveAspectRatio="none" role="img"
            aria-label={ "Last " (recent.len()) " checks" } {
            @for (at, record) in recent.iter().enumerate() {
                @let height = 4.0 + 36.0 * (record.latency.as_secs_f64() / longest).sqrt();
                @let (x, name) = ((at + empty) * 10, result_name(record.result));
                g class=(name) {
                    title { (format::moment(record.at)) " UTC: " (tooltip(record)) }
                    rect.hit x=(x) width="10" height="48" {}
                    rect x=(x + 1) y=(format!("{:.1}", 42.0 - height)) width="8" height=(format!("{height:.1}")) {}
                    @if name != "passed" { rect x=(x) y="44" width="10" height="4" {} }
                }
            }
        }
        p.quiet { "longest " (text::latency(recent.iter().map(|p| p.latency).max().unwrap_or_default())) }
    }
}

fn tooltip(record: &CheckRecord) -> String {
    let took = text::latency(record.latency);
    match record.result {
        CheckResult::Passed => format!("passed in {took}"),
        CheckResult::Failed(reason) => {
            format!(
                "failed after {took}, {}",
                failure(reason, None).unwrap_or_default()
            )
        }
        CheckResult::Inconclusive(inconclusive) => {
            format!("inconclusive, {}", inconclusive.description())
        }
    }
}
