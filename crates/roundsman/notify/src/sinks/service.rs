//! The interface of a chat, push or paging service, and the code that all services share.

use base::Duration;
use config_reader::Message;
use config_reader::secret::Secret;
use config_reader::yaml::{self, Node};
use model::alerting::{Act, Answer};
use net::http_client::HttpRequest;

use crate::message::content::{Content, Format};
use crate::message::description::{Scope, whole_incident};
use crate::sinks::endpoint::{self, BAD_SINK, Endpoint, Keys, Response, UNKNOWN};
use crate::sinks::kind::{Delivery, SinkKind};
use crate::sinks::parser::Parser;

/// A service, implemented by the type that holds the settings for its payload.
pub(crate) trait Service: Sized {
    /// The key that selects this service in an entry of `alerts`.
    const NAME: &'static str;
    const FORMAT: Format = Format::PLAIN;
    /// Without a default, the config must specify a URL.
    const DEFAULT_URL: Option<&'static str> = None;
    /// If set, a string that is not a URL is accepted as the key for [`Self::DEFAULT_URL`].
    const FROM_KEY: Option<fn(Secret) -> Self> = None;
    /// See [`crate::Channel::keeps_open`].
    const KEEPS_OPEN: bool = false;
    /// See [`model::alerting::Sink::takes_acknowledgements`]. Such a service overrides [`Self::acknowledgement`].
    const TAKES_ACKNOWLEDGEMENTS: bool = false;
    /// The time that the service requires between a server error and the next request.
    const PAUSE_AFTER_ERROR: Duration = Duration::ZERO;

    /// Reads the keys besides `url` and `headers`. The error completes "'NAME' needs …".
    fn parse(keys: &mut Keys<'_, '_, '_>) -> Result<Self, Message>;

    /// Builds the request, or returns `None` if the service needs none for this notification.
    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest>;

    /// Builds the request that acknowledges the incident of this alert group.
    fn acknowledgement(&self, _endpoint: &Endpoint, _group: u64) -> Option<HttpRequest> {
        None
    }

    /// The effective status of a response whose status line is misleading.
    fn error(_response: &Response) -> Option<u16> {
        None
    }
}

/// A [`Service`] with its endpoint.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ServiceSink<S>(Endpoint, S);

impl<S: Service> ServiceSink<S> {
    fn request(&self, delivery: Delivery<'_>) -> Option<HttpRequest> {
        let Self(endpoint, service) = self;
        let message = delivery.message;
        if message.act == Act::Acknowledges {
            return service.acknowledgement(endpoint, message.items.first()?.group);
        }

        let whole = match S::FORMAT.scope {
            Scope::Incident => whole_incident(message),
            Scope::Change => None,
        };
        let message = whole.as_ref().unwrap_or(message);
        let delivery = Delivery {
            message,
            ..delivery
        };
        let content = delivery.content(S::FORMAT);
        service.request(endpoint, &content)
    }
}

impl<S: Service> SinkKind for ServiceSink<S> {
    const NAME: &'static str = S::NAME;
    const KEEPS_OPEN: bool = S::KEEPS_OPEN;
    const FORMAT: Option<Format> = Some(S::FORMAT);

    fn parse(parser: &mut Parser<'_, '_>, node: Node<'_>) -> Option<Self> {
        parser.sink.is_keyed = S::KEEPS_OPEN;
        parser.sink.takes_acknowledgements = S::TAKES_ACKNOWLEDGEMENTS;
        let url = S::DEFAULT_URL.map(|url| url.parse().expect("the default URL is valid"));
        if let (Some(from_key), yaml::Kind::Scalar { text, .. }) = (S::FROM_KEY, &node.kind)
            && !text.contains("://")
        {
            let key = Secret::new(&parser.decoder.expanded(S::NAME, &node)?);
            let mut endpoint =
                Endpoint::new(url.expect("a key needs a default URL"), &parser.route);
            endpoint.redacted.push(key.clone());
            parser.connects_to(&endpoint);
            return Some(Self(endpoint, from_key(key)));
        }
        let (endpoint, service) = Endpoint::parse(parser, node, url, S::parse)?;
        Some(Self(endpoint, service))
    }

    async fn send(&self, delivery: Delivery<'_>) -> Answer {
        let Some(request) = self.request(delivery) else {
            return Answer::Delivered;
        };
        let mut has_failed = false;
        let classify = |response: &Response| {
            has_failed = response.status >= 500;
            classify(S::error(response), response)
        };
        let answer = endpoint::send(delivery.client, &request, &self.0.secrets(), classify).await;
        if has_failed {
            // No node retries before it has the result.
            tokio::time::sleep(S::PAUSE_AFTER_ERROR).await;
        }
        answer
    }
}

/// The effective status of a response, given the one that a service's own rules assign to it.
pub(crate) fn classify(specific: Option<u16>, response: &Response) -> Option<u16> {
    let error = &response.json["error"];
    let has_error = error.is_object() || error.as_str().is_some_and(|e| !e.is_empty());
    match specific.unwrap_or(response.status) {
        // The URL is the same for every message, so the webhook was deleted or mistyped.
        404 | 410 => Some(BAD_SINK),
        // No service responds with HTML: this is a login page or a proxy's error page.
        200..=299 if has_error || response.text.starts_with('<') => Some(UNKNOWN),
        _ => specific,
    }
}

/// The length in UTF-16 code units, which is never less than the length in characters.
pub(crate) fn utf16_len(text: &str) -> usize {
    text.encode_utf16().count()
}
