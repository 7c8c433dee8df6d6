//! The interface of a kind of sink, and the macro that registers the kinds.

use std::sync::Arc;

use base::Duration;
use config_reader::yaml::Node;
use model::alerting::{Answer, Message};
use net::http_client::HttpClient;

use crate::message::content::{Content, Format, log_fallback};
use crate::message::style::Style;
use crate::sinks::parser::Parser;
use crate::{Bulletin, Channel, Origin};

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

#[derive(Clone, Copy)]
pub(crate) struct Delivery<'a> {
    pub(crate) message: &'a Message,
    pub(crate) origin: &'a Origin,
    pub(crate) client: &'a Arc<HttpClient>,
    pub(crate) style: &'a Style,
    /// Replaces the content of `message`, which then has no items.
    pub(crate) bulletin: Option<&'a Bulletin>,
}

impl<'a> Delivery<'a> {
    /// The title and body to send. If a template fails, this logs the error and uses the default.
    pub(crate) fn content(&self, format: Format) -> Content<'a> {
        if let Some(bulletin) = self.bulletin {
            return bulletin.content(format);
        }

        let (content, failure) = Content::or_default(self.message, self.origin, self.style, format);
        if let Some(failure) = failure {
            log_fallback(&self.message.sink, &failure.to_string());
        }
        content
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
