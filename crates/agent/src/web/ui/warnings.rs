//! The warnings about this node's config.

use maud::{Markup, html};

pub(super) fn strip(warnings: &[String]) -> Markup {
    html! {
        section.groups.warnings data-live="warnings" aria-label="Config" {
            @if !warnings.is_empty() {
                h2 { "Config warnings" }
                @for warning in warnings { p { (warning) } }
            }
        }
    }
}
