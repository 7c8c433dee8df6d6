//! Renders the times, strings and notices of a page.

use base::Wall;
use config::status_page::StatusPage;
use config::status_page::strings::{Text, substitute};
use health::notice::Update;
use maud::{Html, html};
use net::text::rfc3339;
use service::status_pages::dates;

use crate::markdown;

pub(super) fn time(page: &StatusPage, at: Wall) -> Html {
    html! { time datetime=(rfc3339(at)) { (dates::text(page, at)) } }
}

/// An update's text as block elements.
pub(super) fn text(update: &Update) -> Html {
    markdown::html(&update.text)
}

/// The string stays text, and only the values are markup.
pub(super) fn with_markup(page: &StatusPage, text: Text, values: &[(&str, Html)]) -> Html {
    let template = html! { (page.strings.get(text)) }.into_string();
    let render = |(name, value): &(_, Html)| (*name, value.clone().into_string());
    let rendered = Vec::from_iter(values.iter().map(render));
    let values = Vec::from_iter(rendered.iter().map(|(name, text)| (*name, text.as_str())));
    Html::from_already_escaped(substitute(&template, &values))
}
