//! An Apprise API server, which forwards notifications to other services.
//!
//! `/notify/KEY` uses a configuration that the server stores, and `/notify` the URLs in the request.

use std::sync::Arc;

use base::Duration;
use config_reader::decode::Decoder;
use config_reader::secret::Secret;
use config_reader::yaml::Node;
use config_reader::{Message, message, term};
use model::alerting::Answer;
use net::http_client::{HttpClient, HttpRequest};
use regex::Regex;
use serde_json::json;
use tokio::task::JoinSet;

use crate::message::content::{Content, Format, Layout, Urgency};
use crate::message::markup::Markup;
use crate::message::text::shortened;
use crate::redact::Redactor;
use crate::sinks::endpoint::{self, BAD_SINK, Endpoint, Keys, Response};
use crate::sinks::kind::{Delivery, SinkKind};
use crate::sinks::parser::Parser;
use crate::sinks::service::{classify, utf16_len};

/// Apprise does not shorten a message unless a URL asks for it, and SMS gateways accept little more.
const TEXT_MAX: usize = 1_500;
const URLS_MAX: usize = 20;
const SOME_FAILED: &str =
    "status 424: a service has failed, or none has the tag; see the log of the Apprise server";
const NOTHING_SENT: &str =
    "status 204: Apprise sent nothing, because the key has no configuration or the URL is invalid";

const FORMAT: Format = Format {
    layout: Layout::Chat,
    markup: Markup::Unknown,
    template_markup: Markup::Unknown,
    fits: |content| utf16_len(&content.joined()) <= TEXT_MAX,
    ..Format::PLAIN
};

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Apprise {
    endpoint: Endpoint,
    tag: Option<String>,
    urls: Vec<Secret>,
}

impl SinkKind for Apprise {
    const FANS_OUT: bool = true;
    const NAME: &'static str = "apprise";
    /// The server responds once the services have.
    const TIMEOUT: Duration = Duration::from_secs(30);
    const FORMAT: Option<Format> = Some(FORMAT);

    fn parse(parser: &mut Parser<'_, '_>, node: Node<'_>) -> Option<Self> {
        let (endpoint, (tag, urls)) = Endpoint::parse(parser, node, None, read)?;
        Some(Self {
            endpoint,
            tag,
            urls,
        })
    }

    /// Each URL gets its own request. In a shared one, the server would silently skip an invalid URL,
    /// and the retries for a broken service would repeat the message on all others.
    async fn send(&self, delivery: Delivery<'_>) -> Answer {
        let content = delivery.content(FORMAT);
        let mut reached = delivery.message.reached.clone();
        let mut requests = JoinSet::new();
        for number in (1..=self.urls.len().max(1) as u64).filter(|it| !reached.contains(it)) {
            let request = self.request(&content, self.urls.get(number as usize - 1));
            let client = Arc::clone(delivery.client);
            let answer = post(client, request, self.endpoint.secrets());
            requests.spawn(async move { (number, answer.await) });
        }
        let mut failures = Vec::new();
        for (number, answer) in requests.join_all().await {
            match answer {
                Answer::Delivered => reached.push(number),
                _ => failures.push((number, answer)),
            }
        }
        failures.sort_by_key(|(number, _)| *number);
        combined(reached, failures, self.urls.len() > 1)
    }
}

impl Apprise {
    fn request(&self, content: &Content<'_>, url: Option<&Secret>) -> HttpRequest {
        let kind = match content.urgency {
            Urgency::Outage => "failure",
            Urgency::Warning => "warning",
            Urgency::Recovery => "success",
        };
        let mut payload =
            json!({ "title": content.title, "body": content.body, "type": kind, "format": "text" });
        if let Some(tag) = &self.tag {
            payload["tag"] = tag.as_str().into();
        }
        if let Some(url) = url {
            payload["urls"] = url.expose().into();
        }
        self.endpoint.json(&payload)
    }
}

/// The log in a response is ignored: it omits some services, and may contain the lines of other requests.
async fn post(client: Arc<HttpClient>, request: HttpRequest, secrets: Redactor) -> Answer {
    let mut specific_answer = None;
    let status = |response: &Response| {
        specific_answer = match response.status {
            204 => Some(Answer::Refused(NOTHING_SENT.into())),
            424 => Some(Answer::Doubtful(Vec::new(), SOME_FAILED.into())),
            504 => Some(Answer::Doubtful(Vec::new(), "status 504".into())),
            _ => None,
        };
        // Every message meets the server's requirements, so the cause is in the settings.
        let specific = matches!(response.status, 400 | 406).then_some(BAD_SINK);
        classify(specific, response)
    };
    let answer = endpoint::send(&client, &request, &secrets, status).await;
    specific_answer.unwrap_or(answer)
}

/// The result for all URLs, which are numbered from 1.
fn combined(reached: Vec<u64>, failures: Vec<(u64, Answer)>, has_several: bool) -> Answer {
    let is_doubtful = failures
        .iter()
        .any(|it| matches!(it.1, Answer::Doubtful(..)));
    if failures.is_empty() || reached.is_empty() && !is_doubtful {
        let answers = failures.into_iter().map(|(_, answer)| answer);
        // A possible delivery takes precedence, because it needs a recovery.
        let answer = answers.min_by_key(|answer| !matches!(answer, Answer::Lost(_)));
        return answer.unwrap_or(Answer::Delivered);
    }

    let reasons = failures.iter().map(|(number, answer)| match answer {
        Answer::Delivered => String::new(),
        Answer::Partial(_, why)
        | Answer::Doubtful(_, why)
        | Answer::Later(_, why)
        | Answer::Refused(why)
        | Answer::Rejected(why)
        | Answer::Lost(why) => {
            if has_several {
                format!("URL {number}: {why}")
            } else {
                why.to_string()
            }
        }
    });
    let why = shortened(&Vec::from_iter(reasons).join("; "), 500)
        .to_string()
        .into();

    if is_doubtful {
        Answer::Doubtful(reached, why)
    } else {
        Answer::Partial(reached, why)
    }
}

fn read(keys: &mut Keys<'_, '_, '_>) -> Result<(Option<String>, Vec<Secret>), Message> {
    let tag = keys.fields.read(keys.decoder, "tag", tag);
    let urls = keys.fields.take("urls");
    let urls = urls.map_or_else(Vec::new, |node| read_urls(keys.decoder, node));
    keys.endpoint.redacted.extend(urls.iter().cloned());
    let mut segments = keys.endpoint.url.path().trim_end_matches('/').rsplit('/');
    let last = segments.next();
    let parent = segments.next();
    let has_key = parent == Some("notify");
    if !has_key && last != Some("notify") {
        keys.endpoint.append_path("/notify");
    }
    match (urls.is_empty(), has_key, &tag) {
        (false, true, _) => Err(message!(
            "either a key in {} or {}, because a key overrides {}",
            term::key("url"),
            term::key("urls"),
            term::key("urls")
        )),
        (false, _, Some(_)) => Err(message!(
            "either {} or {}, because {} have no tags",
            term::key("tag"),
            term::key("urls"),
            term::key("urls")
        )),
        _ => Ok((tag, urls)),
    }
}

fn tag(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<String> {
    let name = "([0-9]+:)?[A-Za-z0-9][A-Za-z0-9_-]*(:[0-9]+)?";
    let valid = Regex::new(&format!("^{name}([ ,|&+]+{name})*$")).expect("the regex is valid");
    let text = decoder.expanded(key, node)?;
    let message = || {
        message!(
            "{} must be names of letters, digits, '-' and '_', separated by commas (any of them) or \
             spaces (all of them)",
            term::key("tag")
        )
    };
    let checked = valid.is_match(&text).then_some(text);
    decoder.value(node.at, checked.ok_or_else(message))
}

/// As in Apprise, one string may hold several URLs, and a URL may contain commas and spaces.
fn read_urls(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<Secret> {
    let start = Regex::new(r"(?:^|[\s,]+)([A-Za-z0-9]+://)").expect("the regex is valid");
    let at = node.at;
    let mut urls = Vec::new();
    for item in decoder.one_or_more("urls", node).unwrap_or_default() {
        let Some(text) = decoder.expanded("urls", &item) else {
            continue;
        };
        match start.replace_all(text.trim(), "\0$1").strip_prefix('\0') {
            Some(all) => urls.extend(all.split('\0').map(Secret::new)),
            // The value is a secret, so the error omits it.
            None => decoder.error(
                item.at,
                message!(
                    "{} must be Apprise URLs, such as pbul://TOKEN",
                    term::key("urls")
                ),
            ),
        }
    }
    decoder.at_most(at, "urls", urls.len(), "URLs", URLS_MAX);
    urls
}
