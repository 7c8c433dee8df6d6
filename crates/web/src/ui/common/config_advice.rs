//! Follows a message that sends its reader to the config file with the instructions for this node.
//!
//! Such messages come from crates that know neither the node nor the reader, and any page may show them.

use config::Role;
use maud::{Markup, PreEscaped, html};

use super::format::sentence;
use crate::ui::Viewer;

/// Adds the instructions to the first paragraph of `content` that needs them.
pub(crate) fn add(viewer: &Viewer, content: &Markup) -> Markup {
    let source = &viewer.app.handle.config_source;
    let text = &content.0;
    let mut from = 0;
    // User text cannot contain these tags, because it is escaped.
    for (end, _) in text.match_indices("</p>") {
        let paragraph = text[from..end].rsplit("<p").next().unwrap_or_default();
        if let Some(advice) = source.advice(paragraph, viewer.may(Role::Admin)) {
            let (before, after) = text.split_at(end);
            return html! { (PreEscaped(before)) br; (with_code(&advice)) (PreEscaped(after)) };
        }
        from = end;
    }
    content.clone()
}

/// A sentence whose parts between backticks are code.
fn with_code(message: &str) -> Markup {
    html! {
        @for (at, part) in sentence(message).split('`').enumerate() {
            @if at % 2 == 1 { code.advice { (part) } } @else { (part) }
        }
    }
}
