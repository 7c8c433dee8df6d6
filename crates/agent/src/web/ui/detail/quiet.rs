//! Shows why a target's alerts are suppressed, with a form to silence or acknowledge them.
//!
//! `quiet.js` submits the form with the node's token.

use maud::{Markup, html};

use crate::handle::NodeHandle;
use crate::web::api::{TargetDetails, suppression, warnings};

/// The silence durations that the form offers.
const SPANS: [(&str, &str); 5] = [
    ("3600", "1 hour"),
    ("7200", "2 hours"),
    ("28800", "8 hours"),
    ("86400", "a day"),
    ("604800", "a week"),
];

pub(super) fn card(handle: &NodeHandle, details: &TargetDetails) -> Markup {
    let held = suppression(handle, &details.row);
    let text = |key: &str| held.as_ref().and_then(|held| held[key].as_str());
    let is_open = handle.settings.load().token.is_some();
    html! {
        section.card.wide aria-label="Alerts" {
            h2 { "Alerts" }
            @for warning in warnings(handle, &details.row) {
                p.unknown { "Warning: " (warning["text"].as_str().unwrap_or_default()) }
            }
            @match text("text") {
                Some(what) => p {
                    "Suppressed: " (what)
                    @if let Some(why) = text("why").filter(|why| !why.is_empty()) { ", " (why) }
                }
                None => p.quiet { "Alerts are not suppressed." }
            }
            @if is_open {
                form.hush data-target=(details.row.name()) {
                    select name="span" aria-label="Duration" {
                        @for (seconds, label) in SPANS { option value=(seconds) { (label) } }
                    }
                    input name="why" placeholder="Reason" aria-label="Reason" autocomplete="off";
                    input name="by" placeholder="Your name" aria-label="Your name" autocomplete="nickname";
                    input name="token" type="password" placeholder="API token" aria-label="API token" autocomplete="current-password";
                    button value="silence" { "Silence" }
                    @if details.row.is_outage() { button value="ack" { "Acknowledge" } }
                    @if let Some(id) = text("id").filter(|_| matches!(text("kind"), Some("silence" | "acknowledgement"))) {
                        button value="end" data-id=(id) { "Expire" }
                    }
                    output role="status" data-key="answer" {}
                }
            }
        }
    }
}
