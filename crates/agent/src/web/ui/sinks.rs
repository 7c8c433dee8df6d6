//! The list of sinks to which notifications cannot be delivered.

use health::alerting::AlertStatus;
use maud::{Markup, html};

use super::parts;

pub(super) fn strip(board: &AlertStatus) -> Markup {
    let failing = board
        .sinks
        .iter()
        .filter_map(|sink| Some((sink, sink.failure.as_ref().or(sink.rejected.as_ref())?)));
    let failing: Vec<_> = failing.collect();
    html! {
        section.groups data-live="sinks" aria-label="Alerts" {
            @if !failing.is_empty() {
                h2 { "Failing alert sinks" }
                ul {
                    @for (sink, failure) in &failing {
                        li {
                            span.group title=(failure.why) {
                                span.name { (parts::shape("down")) " " (sink.name) } " "
                                span.tally { span.down { (failure.why) } }
                            }
                        }
                    }
                }
            }
        }
    }
}
