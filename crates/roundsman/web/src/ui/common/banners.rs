//! The problems of the checker itself, which every page of the bar shows above its content, and the
//! overview's offer to set a password.

use agent::handle::NodeHandle;
use axum::http::HeaderMap;
use health::MemberState;
use health::{Audience, ClusterView, Detail, Private};
use maud::{Html, html};
use service::access::passwords;

use super::{parts, password};
use crate::caller::cookies::cookies;
use crate::ui::{Form, Viewer};

/// The most nodes, sinks or addresses that are named.
const NAMED: usize = 3;
const WARNINGS_MAX: usize = 50;

/// The value of the overview's parameter `done` after a password was set there.
const PASSWORD_DONE: &str = "password";
/// The name of the button that dismisses the offer to set a password.
pub(crate) const DISMISS: &str = "dismiss";
/// The cookie of a browser in which the offer was dismissed.
pub(crate) const DISMISSED_COOKIE: &str = "roundsman_no_password";

pub(crate) fn show(handle: &NodeHandle, audience: Audience, undo: &Html) -> Html {
    let view = handle.view();
    html! {
        section.banners data-live="banners" aria-label="Problems" {
            (undo)
            @if let Some(cluster) = view.cluster_view() { (nodes(handle, cluster)) }
            (sinks(handle, audience))
            (config(&handle.config_warnings(), audience))
        }
    }
}

pub(super) fn is_offer_dismissed(headers: &HeaderMap) -> bool {
    cookies(headers).any(|(name, _)| name == DISMISSED_COOKIE)
}

/// The form with which a person who has no password sets one. It is outside the live region, so that no
/// update disturbs the typing.
pub(super) fn password_offer(viewer: &Viewer) -> Html {
    if !offers_password(viewer) {
        return html! {};
    }

    let name = viewer.author();
    let fields = html! {
        (password::new(&Form::default(), name, "Password"))
        input type="hidden" name="next" value={ "/?done=" (PASSWORD_DONE) };
        p.buttons {
            button.primary #set-password { "Set password" }
            button #dismiss name=(DISMISS) value="1" formnovalidate { "Not now" }
        }
    };
    html! {
        section.banner #password-offer aria-label="Set a password" {
            p { "Set a password to sign in on other devices with the name " b { (name) } "." }
            (viewer.form("/access/account", &fields))
        }
    }
}

/// Confirms that the offer was accepted, if `done`, a parameter of the overview, says so.
pub(crate) fn password_saved(viewer: &Viewer, done: &str) -> Html {
    let session = viewer.caller.session.as_ref();
    let is_set =
        session.is_some_and(|session| passwords::is_set(&viewer.app.handle, &session.token));
    html! {
        @if done == PASSWORD_DONE && is_set {
            p.why.up role="status" {
                "Your password is saved. On other devices, sign in with the name " b { (viewer.author()) } "."
            }
        }
    }
}

fn offers_password(viewer: &Viewer) -> bool {
    let handle = &*viewer.app.handle;
    let Some(session) = &viewer.caller.session else {
        return false;
    };

    viewer.path == "/"
        && !viewer.has_dismissed_offer
        && !passwords::is_set(handle, &session.token)
        && passwords::check_session(handle, &session.token, session.identity()).is_ok()
}

fn banner(look: &str, text: &Html, link: Option<(&str, &str)>) -> Html {
    html! {
        div class={ "banner " (look) } {
            (parts::shape(look))
            div { (text) @if let Some((path, label)) = link { " " a href=(path) { (label) } } }
        }
    }
}

/// "a, b, c and 4 more".
fn some(names: &[&str]) -> String {
    match names.split_at_checked(NAMED) {
        Some((named, rest @ [_, ..])) => format!("{} and {} more", named.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

fn nodes(handle: &NodeHandle, cluster: &ClusterView) -> Html {
    let link = Some(("/nodes", "Show nodes"));
    let joining = handle.joining();
    let mut dead = Vec::new();
    let mut differing = Vec::new();
    for member in cluster.members.iter() {
        match (member.state, member.file) {
            (MemberState::Dead, _) => dead.push(&*member.name),
            (MemberState::Alive, Some(false)) => differing.push(&*member.name),
            _ => {}
        }
    }

    html! {
        @if joining.is_alone {
            (banner("down", &html! {
                b { "This node has not joined its cluster." }
                @for failure in joining.failures.iter().take(NAMED) { " Cannot join " (failure) "." }
            }, link))
        }
        @if !dead.is_empty() {
            (banner("down", &html! {
                @if let [name] = dead[..] { b { "Node " (name) " is unreachable." } }
                @else { b { (dead.len()) " nodes are unreachable:" } " " (some(&dead)) "." }
            }, link))
        }
        @if !differing.is_empty() {
            (banner("warning", &html! { b { "The config file of " (some(&differing)) " is not in effect." } }, link))
        }
    }
}

fn sinks(handle: &NodeHandle, audience: Audience) -> Html {
    let alert_status = handle.alert_status();
    let sinks = alert_status.sinks.iter();
    let failing = sinks.filter_map(|it| Some((it, it.failure.as_ref().or(it.rejected.as_ref())?)));
    let failing = Vec::from_iter(failing);
    let link = Some(("/notifications", "Show notifications"));
    html! {
        @for (sink, failure) in failing.iter().take(NAMED) {
            // The linked page has the advice, in the words of the sink's form.
            @let (finding, _) = Detail::split_advice(failure.why.show_error(audience));
            (banner("down", &html! {
                b { "Notifications to " (sink.name) " are failing" } " since " (parts::moment(failure.since)) ": " (finding.trim_end_matches('.')) "."
            }, link))
        }
        @if failing.len() > NAMED {
            (banner("down", &html! { b { "Notifications to " (failing.len() - NAMED) " more are failing." } }, link))
        }
        @if !handle.has_sink_for_alerts() {
            (banner("warning", &html! { "Nobody is notified of outages." }, Some(("/notifications", "Set up notifications"))))
        }
    }
}

fn config(all: &[Private], audience: Audience) -> Html {
    let warnings = Vec::from_iter(all.iter().filter_map(|it| it.show(audience)));
    let text = match &warnings[..] {
        [] if all.is_empty() => return html! {},
        [] => html! { b { "The config has warnings." } " Sign in to see them." },
        [warning] => html! { b { "Config warning:" } " " (warning) },
        _ => html! {
            details #config-warnings {
                summary { b { (warnings.len()) " config warnings" } }
                @for warning in warnings.iter().take(WARNINGS_MAX) { p { (warning) } }
                @if warnings.len() > WARNINGS_MAX { p { code { "roundsman validate" } " lists all." } }
            }
        },
    };
    banner("warning", &text, None)
}
