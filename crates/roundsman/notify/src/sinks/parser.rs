//! The state that a kind of sink reads and adjusts while it parses its settings.

use std::collections::BTreeSet;

use base::Duration;
use config_reader::decode::Decoder;
use config_reader::error::Position;
use config_reader::{Message, message, term};
use model::alerting::{Sink, Subscriptions};
use net::http_client::Route;

use crate::message::style::Style;

/// The warning for `tls` on a connection without TLS.
pub(crate) fn unused_tls() -> Message {
    message!(
        "{} has no effect on an unencrypted connection; remove it from",
        term::key("tls")
    )
}

pub(crate) const NO_STATES: Subscriptions = Subscriptions {
    down: false,
    unchecked: false,
    unknown: false,
    up: false,
    warning: false,
};

/// Where the settings of a sink come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    File,
    Request,
    /// An earlier request, which was validated then. Templates are not rendered again, because that is slow.
    Store,
}

/// The entry of `alerts` that is being read, with the shared settings, which a kind may adjust.
pub(crate) struct Parser<'a, 'e> {
    pub(crate) decoder: &'a mut Decoder<'e>,
    pub(crate) kind: &'static str,
    pub(crate) at: Position,
    pub(crate) sink: Sink,
    /// The keys `proxy` and `tls`, if either is set. A kind must use or reject them.
    pub(crate) route: Option<Route>,
    pub(crate) every: Option<Duration>,
    pub(crate) hosts: Vec<String>,
    pub(crate) source: Source,
    pub(crate) style: Style,
    pub(crate) template_warnings: BTreeSet<&'static str>,
    /// The one of `template_warnings` that is about syntax in an expression.
    pub(crate) quoted_syntax: Option<&'static str>,
}

impl Parser<'_, '_> {
    /// Reports a setting of the sink that has no effect.
    pub(crate) fn warn(&mut self, message: impl Into<Message>) {
        self.decoder.warnings.add(message, &self.sink.name);
    }

    /// Reports a template that may not send what its author intends. It may well work, so the API accepts it.
    pub(crate) fn warn_about_template(&mut self, message: &'static str) {
        self.template_warnings.insert(message);
        if self.source == Source::File {
            self.warn(message);
        }
    }
}
