//! The kinds of sink. A chat, push or paging service implements `Service`; any other kind
//! implements `SinkKind`.

mod endpoint;
pub(crate) mod kind;
pub(crate) mod lint;
mod service;

mod alertmanager;
mod alive;
mod apprise;
mod discord;
mod exec;
mod gotify;
mod mail;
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
