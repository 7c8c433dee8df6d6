//! The kinds of sink. A chat, push or paging service implements `Service`; any other kind
//! implements `SinkKind`.

// What the kinds share.
pub(crate) mod endpoint;
pub(crate) mod kind;
pub(crate) mod lint;
pub(crate) mod parser;
mod service;

// One module for each kind.
mod alertmanager;
mod alive;
mod apprise;
mod discord;
mod exec;
mod gotify;
pub(crate) mod mail;
mod ntfy;
mod pagerduty;
mod pushover;
mod slack;
mod teams;
mod telegram;
mod webhook;

use kind::{Entry, SinkKind, sink_kinds};
use service::ServiceSink;

sink_kinds! {
    Webhook(webhook::Webhook),
    Alertmanager(alertmanager::Alertmanager),
    Mail(mail::Mail),
    Exec(exec::Exec),
    Slack(ServiceSink<slack::Slack>),
    Discord(ServiceSink<discord::Discord>),
    Teams(ServiceSink<teams::Teams>),
    Ntfy(ServiceSink<ntfy::Ntfy>),
    Gotify(ServiceSink<gotify::Gotify>),
    Pushover(ServiceSink<pushover::Pushover>),
    Telegram(ServiceSink<telegram::Telegram>),
    PagerDuty(ServiceSink<pagerduty::PagerDuty>),
    Apprise(apprise::Apprise),
    Alive(alive::Alive),
}

/// Whether a sink of this kind takes a title and a text for people, and opens no incident for them.
#[must_use]
pub fn carries_bulletins(kind: &str) -> bool {
    let mut for_people = (KINDS.iter()).filter(|it| it.format.is_some() && !it.keeps_open);
    kind == "webhook" || for_people.any(|it| it.name == kind)
}
