//! The interface of a chat, push or paging service, and the code that all services share.

use base::{Duration, Wall};
use config_reader::secret::Secret;
use config_reader::yaml::{self, Node};
use model::alerting::{Act, Answer, Item, Kind, Message};
use net::http_client::HttpRequest;

use crate::endpoint::{self, BAD_SINK, Endpoint, Keys, Response, UNKNOWN};
use crate::kind::{Delivery, Parser, SinkKind};
use crate::layout::fitted;
use crate::wording::{Origin, link, title};

/// The longest link to a target's page, in bytes. It is Pushover's limit, and leaves space for
/// text where the link counts against the message.
const LINK_MAX: usize = 512;

/// A service, implemented by the type that holds the settings for its payload.
pub(crate) trait Service: Sized {
    /// The key that selects this service in an entry of `alerts`.
    const NAME: &'static str;
    /// Without a default, the config must specify a URL.
    const DEFAULT_URL: Option<&'static str> = None;
    /// If set, a string that is not a URL is accepted as the key for [`Self::DEFAULT_URL`].
    const FROM_KEY: Option<fn(Secret) -> Self> = None;
    /// See [`crate::Channel::keeps_open`].
    const KEEPS_OPEN: bool = false;
    /// The time that the service requires between a server error and the next request.
    const PAUSE_AFTER_ERROR: Duration = Duration::ZERO;

    /// Reads the keys besides `url` and `headers`. The error completes "'NAME' needs …".
    fn parse(keys: &mut Keys<'_, '_, '_>) -> Result<Self, &'static str>;

    /// Builds the request, or returns `None` if the service needs none for this notification.
    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest>;

    /// The effective status of a response whose status line is misleading.
    fn error(_response: &Response) -> Option<u16> {
        None
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    Outage,
    Warning,
    Recovery,
}

/// The parts from which each service builds its payload.
pub(crate) struct Content<'m> {
    pub(crate) items: &'m [Item],
    pub(crate) now: Wall,
    pub(crate) title: String,
    pub(crate) url: String,
    pub(crate) urgency: Urgency,
}

impl<'m> Content<'m> {
    fn new(message: &'m Message, origin: &Origin) -> Self {
        let items = &message.items;
        let url = Some(link(items, origin)).filter(|url| url.len() <= LINK_MAX);
        Self {
            items,
            now: origin.now,
            title: title(items, origin.now),
            url: url.unwrap_or_else(|| link(&[], origin)),
            urgency: match message.act {
                Act::Ends => Urgency::Recovery,
                _ if items.iter().any(|item| item.kind == Kind::Outage) => Urgency::Outage,
                _ => Urgency::Warning,
            },
        }
    }

    /// Builds a payload from the most detailed text for which it fits. Measuring the result
    /// accounts for escaping and for the other fields.
    pub(crate) fn fit<T>(&self, build: impl Fn(&str) -> T, fits: impl Fn(&T) -> bool) -> T {
        build(&fitted(self.items, self.now, |text| fits(&build(text))))
    }

    /// Like [`Self::fit`], for a chat message that begins with the title. The text about one target
    /// begins with it too, so `build` receives only the rest, with a final line break unless it is empty.
    pub(crate) fn fit_below_title<T>(
        &self,
        build: impl Fn(&str) -> T,
        fits: impl Fn(&T) -> bool,
    ) -> T {
        let below = |text: &str| {
            let rest = text.strip_prefix(&self.title).map_or(text, |rest| {
                let rest = rest.trim_start_matches([':', ';', ',', ' ']);
                rest.trim_start_matches('\n')
            });
            build(&format!(
                "{rest}{}",
                if rest.is_empty() { "" } else { "\n" }
            ))
        };
        self.fit(below, fits)
    }
}

/// A [`Service`] with its endpoint.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ServiceSink<S>(Endpoint, S);

impl<S: Service> SinkKind for ServiceSink<S> {
    const NAME: &'static str = S::NAME;
    const KEEPS_OPEN: bool = S::KEEPS_OPEN;

    fn parse(parser: &mut Parser<'_, '_>, node: Node<'_>) -> Option<Self> {
        parser.sink.is_keyed = S::KEEPS_OPEN;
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
        let content = Content::new(delivery.message, delivery.origin);
        let Some(request) = self.1.request(&self.0, &content) else {
            return Answer::Delivered;
        };
        let mut has_failed = false;
        let classify = |response: &Response| {
            has_failed = response.status >= 500;
            classify::<S>(response)
        };
        let answer = endpoint::send(delivery.client, &request, &self.0.secrets(), classify).await;
        if has_failed {
            // No node retries before it has the result.
            tokio::time::sleep(S::PAUSE_AFTER_ERROR).await;
        }
        answer
    }
}

fn classify<S: Service>(response: &Response) -> Option<u16> {
    let (specific, error) = (S::error(response), &response.json["error"]);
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
