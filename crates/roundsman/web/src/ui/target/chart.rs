//! Small SVG charts. Sizes are attributes, because the content security policy forbids inline
//! styles.

use health::text;
use health::{Phase, Phases};
use maud::{Html, html};

use crate::ui::common::parts;

/// The phases of one check, side by side, as long as they took.
pub(super) fn phases(phases: &Phases) -> Html {
    let shares = Phase::ALL.map(|phase| (phase.name(), phases.0[phase as usize]));
    html! {
        @if !phases.total().is_zero() { (parts::shares("phases", &shares)) }
        ul.legend {
            @for phase in Phase::ALL {
                @let span = phases.get(phase);
                li .none[span.is_zero()] {
                    span class={ "swatch " (phase.name()) } {}
                    (title(phase)) " " b { @if span.is_zero() { "–" } @else { (text::latency(span)) } }
                }
            }
            li.total { "total " b { (text::latency(phases.total())) } }
        }
    }
}

/// The name of a phase on a page. Metrics and JSON keep the names of blackbox_exporter.
const fn title(phase: Phase) -> &'static str {
    match phase {
        Phase::Processing => "server response",
        Phase::Resolve | Phase::Connect | Phase::Tls | Phase::Transfer => phase.name(),
    }
}

/// Shows a counter's progress as filled dots, or only as numbers if there are too many.
pub(super) fn pips(count: u16, of: u16, class: &str) -> Html {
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
