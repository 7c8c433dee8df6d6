//! What holds back alerts of a target, and the ways to hold them back or not.
//!
//! The forms work through `quiet.js`, which shows the node's token. Does not know who is told.

use maud::{Markup, html};

use crate::handle::NodeHandle;
use crate::web::api::{TargetDetails, held_back, warnings};

/// How long alerts may be held back by a click.
const SPANS: [(&str, &str); 5] = [
    ("3600", "1 hour"),
    ("7200", "2 hours"),
    ("28800", "8 hours"),
    ("86400", "a day"),
    ("604800", "a week"),
];

pub(super) fn card(handle: &NodeHandle, details: &TargetDetails) -> Markup {
    let held = held_back(handle, &details.row);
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
                    "Held back: " (what)
                    @if let Some(why) = text("why").filter(|why| !why.is_empty()) { ", " (why) }
                }
                None => p.quiet { "Nothing holds them back." }
            }
            @if is_open {
                form.hush data-target=(details.row.name()) {
                    select name="span" aria-label="For how long" {
                        @for (seconds, format) in SPANS { option value=(seconds) { (format) } }
                    }
                    input name="why" placeholder="Why" aria-label="Why" autocomplete="off";
                    input name="by" placeholder="Your name" aria-label="Your name" autocomplete="nickname";
                    input name="token" type="password" placeholder="The node's token" aria-label="The node's token" autocomplete="current-password";
                    button value="silence" { "Silence" }
                    @if details.row.is_outage() { button value="ack" { "I have it in hand" } }
                    @if let Some(id) = text("id").filter(|_| matches!(text("kind"), Some("silence" | "acknowledgement"))) {
                        button value="end" data-id=(id) { "End it" }
                    }
                    output role="status" data-key="answer" {}
                }
            }
        }
    }
}
