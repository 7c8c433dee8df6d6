//! Renders the times, strings and notices of a page.

use base::Wall;
use config::status_page::StatusPage;
use config::status_page::strings::{Text, substitute};
use health::notice::Update;
use maud::{Markup, PreEscaped, html};
use net::text::rfc3339;
use service::status_pages::dates;

use crate::markdown;

pub(super) fn time(page: &StatusPage, at: Wall) -> Markup {
    html! { time datetime=(rfc3339(at)) { (dates::text(page, at)) } }
}

/// An update's text as block elements.
pub(super) fn text(update: &Update) -> Markup {
    markdown::html(&update.text)
}

/// The string stays text, and only the values are markup.
pub(super) fn with_markup(page: &StatusPage, text: Text, values: &[(&str, Markup)]) -> Markup {
    let template = html! { (page.strings.get(text)) }.into_string();
    let values = Vec::from_iter(values.iter().map(|(name, it)| (*name, it.0.as_str())));
    PreEscaped(substitute(&template, &values))
}
