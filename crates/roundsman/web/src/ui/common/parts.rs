//! Small pieces that several pages show.

use base::Wall;
use config_reader::yaml;
use health::redact::HIDDEN;
use health::{Definition, State, Status};
use maud::{Html, html};
use net::text::{encode_segment, encode_target, parse_rfc3339, rfc3339};
use service::targets::nearest;

use super::document::BARE_LABEL;
use super::format;

pub(crate) fn state(state: State) -> Html {
    sign(state.name(), state.name())
}

/// Like [`state`], but an unconfirmed outage is styled as an outage.
pub(crate) fn status(status: &Status) -> Html {
    if status.is_unconfirmed() {
        sign(look(status), "unconfirmed")
    } else {
        state(status.state)
    }
}

/// The state of a heartbeat that has never arrived.
pub(crate) fn waiting() -> Html {
    html! { span.state.paused { (shape("stale")) "waiting" } }
}

fn sign(look: &str, word: &str) -> Html {
    html! { span class={ "state " (look) } { (shape(look)) (word) } }
}

/// The state whose colour and shape a status has.
pub(crate) fn look(status: &Status) -> &'static str {
    if status.is_unconfirmed() {
        State::Down.name()
    } else {
        status.state.name()
    }
}

/// The icon of a state (or of "stale", "warning", "open" or "done"), so that colour is not the only indicator.
pub(crate) fn shape(name: &str) -> Html {
    html! { svg class={ "shape " (name) } aria-hidden="true" { use href={ "#s-" (name) }; } }
}

/// The shapes, once per page.
pub(crate) fn shapes() -> Html {
    html! {
        svg.sprite aria-hidden="true" {
            symbol id="s-down" viewBox="0 0 12 12" { path d="M.6 1.6h10.8L6 11.2z"; }
            symbol id="s-unknown" viewBox="0 0 12 12" { path d="M6 .2 11.8 6 6 11.8.2 6z"; }
            symbol id="s-up" viewBox="0 0 12 12" { circle cx="6" cy="6" r="5"; }
            symbol id="s-paused" viewBox="0 0 12 12" { path d="M2 1.2h3v9.6H2zM7 1.2h3v9.6H7z"; }
            symbol id="s-warning" viewBox="0 0 12 12" {
                path d="M6 .4 12 11.2H0zM5.3 4v3.7h1.4V4zM5.3 8.5v1.4h1.4V8.5z" fill-rule="evenodd";
            }
            symbol id="s-open" viewBox="0 0 12 12" { circle cx="6" cy="6" r="5.4" fill="none" stroke="currentColor"; }
            symbol id="s-done" viewBox="0 0 12 12" {
                path d="M6 0a6 6 0 1 0 0 12A6 6 0 0 0 6 0zM2.7 6.3l.9-.9 1.5 1.5 3.3-3.3.9.9-4.2 4.2z" fill-rule="evenodd";
            }
            symbol id="s-stale" viewBox="0 0 12 12" {
                path d="M6 .8a5.2 5.2 0 1 0 0 10.4A5.2 5.2 0 0 0 6 .8zM5.2 2.8h1.5v3l2.2 1.7-.9 1.2-2.8-2.2z"
                    fill-rule="evenodd";
            }
        }
    }
}

/// The time since `at`, which the script keeps updating.
pub(crate) fn ago(at: Wall, now: Wall) -> Html {
    html! {
        time datetime=(rfc3339(at)) data-span title={ (format::moment(at)) " UTC" } {
            (format::span(format::between(at, now)))
        }
    }
}

/// A time with its zone: UTC, or the reader's if scripts run.
pub(crate) fn moment(at: Wall) -> Html {
    html! { time datetime=(rfc3339(at)) data-as="second" { (format::moment(at)) " UTC" } }
}

/// A text of the API, with each time after one of our own phrases as a [`moment`]. Other times may be
/// quoted from a response, so they stay as they are.
pub(crate) fn with_moments(text: &str) -> Html {
    const LENGTH: usize = "2026-01-31T12:00:00.000Z".len();
    let mut pieces = Vec::new();
    let mut from = 0;
    for (space, _) in text.match_indices(' ') {
        let is_ours = ["since", "until", "last received at", "started at"]
            .iter()
            .any(|it| text[..space].ends_with(it));
        let stamp = text.get(space + 1..=space + LENGTH).filter(|_| is_ours);
        if let Some(at) = stamp.and_then(|it| parse_rfc3339(it).filter(|at| rfc3339(*at) == it)) {
            pieces.push((&text[from..=space], at));
            from = space + 1 + LENGTH;
        }
    }
    html! {
        @for (before, at) in pieces { (before) (moment(at)) }
        (&text[from..])
    }
}

/// A bar of segments, each with its class and width.
pub(crate) fn shares(class: &str, segments: &[(&str, u64)]) -> Html {
    let sum = |count| segments[..count].iter().map(|it| it.1).sum::<u64>();
    html! {
        svg class=(class) viewBox={ "0 0 " (sum(segments.len()).max(1)) " 1" } preserveAspectRatio="none" aria-hidden="true" {
            @for (at, (name, width)) in segments.iter().enumerate() {
                @if *width > 0 { rect class=(name) x=(sum(at)) width=(width) height="1" {} }
            }
        }
    }
}

/// A block of text with a button that copies it. Without the script, the button is hidden.
pub(crate) fn copyable(button: &str, text: &str) -> Html {
    html! {
        div.copyable {
            pre tabindex="0" { code { (text) } }
            button type="button" data-copy { (button) }
        }
    }
}

/// An item as it would appear in a config file, collapsed. `file` is the whole file, such as `{"alerts": [..]}`.
pub(crate) fn as_yaml(file: &serde_json::Value) -> Html {
    html! {
        details.yaml {
            summary { "Show as YAML" }
            (copyable("Copy as YAML", &yaml::write::block(file)))
        }
    }
}

pub(crate) fn target_path(name: &str) -> String {
    format!("/targets/{}", encode_target(name))
}

/// States that no target is called `typed`, and links the nearest one to the address that `link` gives for its name.
pub(crate) fn no_target(view: &health::View, typed: &str, link: impl Fn(&str) -> String) -> Html {
    html! {
        p {
            "There is no target “" (typed) "”."
            @if let Some(near) = nearest::nearest(view, typed) {
                " Did you mean " a href=(link(view.name_of(near))) { (near) } "?"
            }
        }
    }
}

/// Like [`moment`], without seconds.
pub(crate) fn time(at: Wall) -> Html {
    html! { time datetime=(rfc3339(at)) data-as="zoned" { (&format::moment(at)[..16]) " UTC" } }
}

/// A target's address. It is a link if a browser can open it as it is shown.
pub(crate) fn address(target: &Definition) -> Html {
    let text = probes::safe_address(&target.probe);
    let is_web = text.starts_with("http://") || text.starts_with("https://");
    let is_complete = !text.contains(HIDDEN) && !text.contains('{');
    html! {
        @if is_web && is_complete { a href=(text) target="_blank" rel="noreferrer" { (text) } } @else { (text) }
    }
}

/// A target's group and its first `limit` labels, as links to the targets that share them.
pub(crate) fn labels(target: &Definition, limit: usize) -> Html {
    html! {
        @if target.group.is_some() || !target.labels.is_empty() {
            ul.labels {
                @if let Some(group) = &target.group {
                    li { a.of-group href={ "/?group=" (encode_segment(group)) } title="Group" { (group) } }
                }
                @for (name, value) in target.labels.iter().take(limit) {
                    li { a href={ "/?label=" (encode_segment(&format!("{name}={value}"))) } {
                        @if **value == *BARE_LABEL { b { (name) } } @else { (name) "=" b { (value) } }
                    } }
                }
                @if target.labels.len() > limit { li.quiet { "+" (target.labels.len() - limit) } }
            }
        }
    }
}

/// The time zones that this node knows. The script enters the browser's into the field `prefilled`.
pub(crate) fn time_zones(prefilled: Option<&str>) -> Html {
    let zones = jiff::tz::db().available().map(|name| name.to_string());
    let is_usual =
        |name: &String| name.contains('/') && name.starts_with(char::is_uppercase) || name == "UTC";
    html! { datalist #zones data-prefills=[prefilled] { @for zone in zones.filter(is_usual) { option value=(zone) {} } } }
}
