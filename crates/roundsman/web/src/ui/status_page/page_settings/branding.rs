//! The fields for the look and the language of a status page.

use config::status_page::strings::Text;
use maud::{Html, html};

use crate::ui::Form;
use crate::ui::common::document::{Control, Setting};
use crate::ui::common::form::Field;

/// A setting whose field has the name of its key.
const fn setting(
    keys: &'static [&'static str],
    control: Control,
    [label, example, hint]: [&'static str; 3],
) -> Setting {
    Setting {
        field: Field::new(keys[0], label, example, hint),
        keys,
        control,
    }
}

const MARKDOWN: &str = "Markdown: paragraphs, lists, **bold** and [links](https://example.org).";
const IMAGE: &str = "data:image/png;base64,…";
const LOGO: Setting = setting(&["logo"], Control::Text, ["Logo", IMAGE, ""]);
const ICON: Setting = setting(
    &["icon"],
    Control::Text,
    [
        "Icon",
        IMAGE,
        "For the browser's tab. Defaults to the logo.",
    ],
);
const DESCRIPTION: Setting = setting(
    &["description"],
    Control::Template,
    ["Description", "", MARKDOWN],
);
const FOOTER: Setting = setting(&["footer"], Control::Template, ["Footer", "", MARKDOWN]);
const SUPPORT: Setting = setting(
    &["support_url"],
    Control::Text,
    [
        "Support link",
        "https://help.example.org",
        "A web address, or mailto: and an email address.",
    ],
);
pub(super) const SUBSCRIBE: Setting = setting(
    &["subscribe_url"],
    Control::Text,
    [
        "Link to your mailing list",
        "https://lists.example.org/subscribe",
        "Visitors find it under Get updates.",
    ],
);
const HIDE_TITLE: Setting = setting(
    &["hide_title"],
    Control::Flag(true),
    ["Show the logo instead of the title", "", ""],
);
const ACCENT: Setting = setting(&["accent"], Control::Text, ["Accent colour", "#0a66c2", ""]);
const STYLESHEET: Setting = setting(
    &["stylesheet"],
    Control::Template,
    ["Stylesheet", "", "CSS that applies after the page's own."],
);
const LANGUAGE: Setting = setting(
    &["language"],
    Control::Text,
    [
        "Language",
        "en",
        "A tag such as de or pt-BR. It does not translate the texts.",
    ],
);
const TIMEZONE: Setting = setting(
    &["timezone"],
    Control::Text,
    [
        "Time zone",
        "UTC",
        "A name such as Europe/Berlin. The page's days begin at midnight there.",
    ],
);
const STRINGS: Setting = setting(
    &["strings"],
    Control::Pairs,
    [
        "Texts",
        "",
        "One per line. Copy a line from the list below, and replace the text after the colon.",
    ],
);

pub(super) const SETTINGS: [Setting; 12] = [
    LOGO,
    HIDE_TITLE,
    SUBSCRIBE,
    ICON,
    DESCRIPTION,
    FOOTER,
    SUPPORT,
    ACCENT,
    STYLESHEET,
    LANGUAGE,
    TIMEZONE,
    STRINGS,
];

pub(super) fn logo(form: &Form) -> Html {
    html! {
        (image(form, LOGO))
        (HIDE_TITLE.show(form))
    }
}

/// The folded fields.
pub(super) fn show(form: &Form) -> Html {
    let has_any = |all: &[Setting]| all.iter().any(|it| !form.get(it.field.name).is_empty());
    let look = [DESCRIPTION, SUPPORT, FOOTER, ACCENT, STYLESHEET];
    let language = [LANGUAGE, TIMEZONE, STRINGS];
    html! {
        details.optional #page-look open[has_any(&look) || has_any(&[ICON])] {
            summary { "Description, colour and icon" }
            @for setting in &look { (setting.show(form)) }
            (image(form, ICON))
        }
        details.optional #page-language open[has_any(&language)] {
            summary { "Language, time zone and texts " span.quiet #zone-shown {} }
            @for setting in &language { (setting.show(form)) }
            details {
                summary { "All texts" }
                pre { @for text in Text::ALL { (text.key()) ": " (text.default_text()) "\n" } }
            }
        }
    }
}

/// The script replaces the field with the buttons.
fn image(form: &Form, setting: Setting) -> Html {
    let name = setting.field.name;
    let url = Some(form.get(name)).filter(|url| url.starts_with("data:image/"));
    html! {
        div.logo {
            (setting.show(form))
            div.buttons {
                img id={ (name) "-preview" } src=[url] alt={ "The current " (name) } hidden[url.is_none()];
                input id={ (name) "-file" } type="file" accept="image/*" hidden;
                button id={ (name) "-choose" } type="button" { "Choose image" }
                button id={ (name) "-remove" } type="button" hidden[form.get(name).is_empty()] { "Remove" }
                span.invalid id={ (name) "-error" } role="status" {}
            }
        }
    }
}
