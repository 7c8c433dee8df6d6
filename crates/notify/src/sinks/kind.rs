//! The interface of a kind of sink, and the macro that registers the kinds.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Duration;
use config_reader::decode::Decoder;
use config_reader::error::Position;
use config_reader::yaml::Node;
use model::alerting::{Answer, Message, Sink};
use net::http_client::{HttpClient, Route};

use crate::config::Source;
use crate::message::content::Format;
use crate::message::style::Style;
use crate::sinks::endpoint::Endpoint;
use crate::{Bulletin, Channel, Origin};

pub(crate) const UNUSED_TLS: &str =
    "'tls' has no effect on an unencrypted connection; remove it from";

/// A kind of sink, implemented by the type that holds its settings.
pub(crate) trait SinkKind: Sized {
    /// The key that selects this kind in an entry of `alerts`.
    const NAME: &'static str;
    /// The default for the sink's `timeout`.
    const TIMEOUT: Duration = Duration::from_secs(10);
    /// See [`Channel::keeps_open`].
    const KEEPS_OPEN: bool = false;
    /// Whether the receiver forwards a message to several services, of which some get it although it times out.
    const FANS_OUT: bool = false;
    /// How the kind presents a message to people. Without a format, it does not accept `message`.
    const FORMAT: Option<Format> = None;

    /// Reads the value of the key [`Self::NAME`]. Errors go to `parser.decoder`.
    fn parse(parser: &mut Parser<'_, '_>, node: Node<'_>) -> Option<Self>;

    /// See [`Channel::labels`].
    fn labels(&self) -> Vec<String> {
        Vec::new()
    }

    async fn send(&self, delivery: Delivery<'_>) -> Answer;
}

/// The arguments of [`Channel::deliver`].
#[derive(Clone, Copy)]
pub(crate) struct Delivery<'a> {
    pub(crate) message: &'a Message,
    pub(crate) origin: &'a Origin,
    pub(crate) client: &'a Arc<HttpClient>,
    pub(crate) style: &'a Style,
    /// Replaces the content of `message`, which then has no items.
    pub(crate) bulletin: Option<&'a Bulletin>,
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
}

impl Parser<'_, '_> {
    /// Notes that the sink is reached through `endpoint`.
    pub(crate) fn connects_to(&mut self, endpoint: &Endpoint) {
        self.sink.servers.extend(endpoint.server());
        self.hosts.extend(endpoint.hosts());
        if endpoint.url.scheme() == "http" && self.route.as_ref().is_some_and(|it| it.tls.is_some())
        {
            self.warn(UNUSED_TLS);
        }
        let mut names = endpoint.headers.iter().map(|(name, _)| name);
        if !endpoint.url.username().is_empty()
            && names.any(|it| it.eq_ignore_ascii_case("authorization"))
        {
            self.warn(
                "the credentials in the URL are not sent beside others; remove one of them from",
            );
        }
    }

    /// Reports a setting of the sink that has no effect.
    pub(crate) fn warn(&mut self, message: &'static str) {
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

/// The static parts of a [`SinkKind`], for lookups by name.
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) timeout: Duration,
    pub(crate) format: Option<Format>,
    pub(crate) keeps_open: bool,
    pub(crate) parse: fn(&mut Parser<'_, '_>, Node<'_>) -> Option<Channel>,
}

/// Generates `Channel` and `KINDS` from a list of `Variant(Type)`.
macro_rules! sink_kinds {
    ($($variant:ident($kind:ty),)*) => {
        /// The destination of one sink's notifications.
        #[derive(Clone, PartialEq, Eq)]
        pub struct Channel(AnyKind, crate::message::style::Style);

        #[derive(Clone, PartialEq, Eq)]
        enum AnyKind {
            $($variant(Box<$kind>),)*
        }

        pub(crate) static KINDS: &[Entry] = &[$(Entry {
            name: <$kind>::NAME,
            timeout: <$kind>::TIMEOUT,
            format: <$kind>::FORMAT,
            keeps_open: <$kind>::KEEPS_OPEN,
            parse: |parser, node| {
                let kind = AnyKind::$variant(<$kind>::parse(parser, node)?.into());
                Some(Channel(kind, parser.style.clone()))
            },
        },)*];

        impl Channel {
            /// Sends a notification. The caller enforces the timeout. Rendering templates and
            /// reading files may block.
            pub async fn deliver(
                &self,
                message: &model::alerting::Message,
                origin: &crate::Origin,
                client: &std::sync::Arc<net::http_client::HttpClient>,
            ) -> model::alerting::Answer {
                let delivery = crate::sinks::kind::Delivery { message, origin, client, style: &self.1, bulletin: None };
                match self.send(delivery).await {
                    // The cause may be invalid markup in a template.
                    model::alerting::Answer::Rejected(why) if self.1.has_templates() => {
                        crate::message::content::log_fallback(&message.sink, &why);
                        let style = &self.1.without_templates();
                        self.send(crate::sinks::kind::Delivery { style, ..delivery }).await
                    }
                    answer => answer,
                }
            }

            /// Sends a bulletin to the recipients of `sink` that it has not `reached`. The caller enforces
            /// the timeout.
            pub async fn publish(
                &self,
                (sink, reached): (std::sync::Arc<str>, Vec<u64>),
                bulletin: &crate::Bulletin,
                origin: &crate::Origin,
                client: &std::sync::Arc<net::http_client::HttpClient>,
            ) -> model::alerting::Answer {
                if !crate::carries_bulletins(self.kind()) {
                    let why = format!("a sink of the kind '{}' cannot carry the messages of a status page", self.kind());
                    return model::alerting::Answer::Rejected(why.into());
                }
                // As with a recovery, an address that does not exist is not tried again.
                let act = model::alerting::Act::Ends;
                let message = &model::alerting::Message { reached, ..model::alerting::Message::new(bulletin.id, sink, act, Vec::new()) };
                let style = &self.1;
                let bulletin = Some(bulletin);
                self.send(crate::sinks::kind::Delivery { message, origin, client, style, bulletin }).await
            }

            /// The key that selects the sink's kind.
            pub const fn kind(&self) -> &'static str {
                match self.0 { $(AnyKind::$variant(_) => <$kind>::NAME,)* }
            }

            async fn send(&self, delivery: crate::sinks::kind::Delivery<'_>) -> model::alerting::Answer {
                match &self.0 { $(AnyKind::$variant(it) => it.send(delivery).await,)* }
            }

            /// The labels that the sink's templates refer to as `labels.NAME`.
            pub fn labels(&self) -> Vec<String> {
                let mut labels = match &self.0 { $(AnyKind::$variant(it) => it.labels(),)* };
                labels.extend(self.1.templates().flat_map(|it| it.labels()));
                labels
            }

            /// Whether the receiver keeps an incident open until it receives the recovery.
            pub const fn keeps_open(&self) -> bool {
                match self.0 { $(AnyKind::$variant(_) => <$kind>::KEEPS_OPEN,)* }
            }

            /// Whether a request that times out may have reached some of its recipients.
            pub const fn fans_out(&self) -> bool {
                match self.0 { $(AnyKind::$variant(_) => <$kind>::FANS_OUT,)* }
            }
        }

        /// Shows only the kind, because the settings contain secrets.
        impl std::fmt::Debug for Channel {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.kind())
            }
        }
    };
}

pub(crate) use sink_kinds;
