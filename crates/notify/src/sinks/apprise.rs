//! An Apprise API server, which forwards notifications to other services.
//!
//! `/notify/KEY` uses a configuration that the server stores, and `/notify` the URLs in the request.

use std::sync::Arc;

use base::Duration;
use config_reader::decode::Decoder;
use config_reader::secret::Secret;
use config_reader::yaml::Node;
use model::alerting::{Act, Answer};
use net::http_client::{HttpClient, HttpRequest};
use regex::Regex;
use serde_json::json;
use tokio::task::JoinSet;

use crate::content::{Content, Format, Layout, Urgency};
use crate::endpoint::{self, BAD_SINK, Endpoint, Keys, Response, UNKNOWN};
use crate::kind::{Delivery, Parser, SinkKind};
use crate::layout::shortened;
use crate::markup::Markup;
use crate::redact::Redactor;
use crate::service::{classify, utf16_len};

/// Apprise does not shorten a message unless a URL asks for it, and SMS gateways accept little more.
const TEXT_MAX: usize = 1_500;
const URLS_MAX: usize = 20;
/// When a request that has missed some of its services is sent, in seconds after its first attempt. Apprise
/// cannot send to the missed services alone, so each retry is a duplicate for the others. The times fall just
/// before a node's own retries, and also bound the retries of a cluster whose nodes take turns.
const SENT_AFTER: [u64; 3] = [0, 10, 200];
/// `Message::reached` holds the number of each finished request, and `second * MARK + number` for each
/// attempt that may have missed some of its services.
const MARK: u64 = URLS_MAX as u64 + 1;
const NOT_REPEATED: &str = "a service has failed, and Apprise cannot retry it alone; see its log";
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
        let content = Content::of(&delivery, FORMAT);
        let (mut reached, mut requests) = (delivery.message.reached.clone(), JoinSet::new());
        let second = u64::try_from(delivery.origin.now.0 / 1_000).map_or(1, |it| it.max(1));
        for number in (1..=self.urls.len().max(1) as u64).filter(|it| !reached.contains(it)) {
            let marks = reached.iter().filter(|it| *it % MARK == number);
            let first = marks.clone().min().map_or(second, |it| it / MARK);
            let wait = SENT_AFTER.get(marks.count());
            if wait.is_none_or(|wait| second.abs_diff(first) < *wait) {
                // Fail without a request, so that the sink does not look healthy.
                let answer = Answer::Partial(Vec::new(), NOT_REPEATED.into());
                requests.spawn(async move { (number, answer, None) });
                continue;
            }
            let request = self.request(&content, self.urls.get(number as usize - 1));
            let client = Arc::clone(delivery.client);
            let answer = post(client, request, self.endpoint.secrets());
            let mark = Some(second * MARK + number);
            requests.spawn(async move { (number, answer.await, mark) });
        }
        let mut failures = Vec::new();
        for (number, answer, mark) in requests.join_all().await {
            match answer {
                Answer::Delivered => reached.push(number),
                // A repeated recovery could reach the other services during the target's next outage.
                Answer::Partial(_, why) if delivery.message.act == Act::Ends => {
                    let (sink, why) = (&*delivery.message.sink, &*why);
                    tracing::warn!(
                        event = "apprise_service_failed",
                        sink,
                        why,
                        "a service has missed a recovery"
                    );
                    reached.push(number);
                }
                _ => {
                    let is_retry = reached.iter().any(|it| it % MARK == number);
                    let is_duplicate = is_retry && matches!(answer, Answer::Lost(_));
                    let is_partial = matches!(answer, Answer::Partial(..));
                    reached.extend(mark.filter(|_| is_partial || is_duplicate));
                    failures.push((number, answer));
                }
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
        let mut request = self.endpoint.json(&payload);
        // Only the log in the response shows whether any service has received the message.
        let level = ("x-apprise-log-level".to_owned(), "info".to_owned());
        request.headers.push(level);
        request
    }
}

async fn post(client: Arc<HttpClient>, request: HttpRequest, secrets: Redactor) -> Answer {
    let mut specific_answer = None;
    let status = |response: &Response| {
        specific_answer = match response.status {
            204 => Some(Answer::Refused(NOTHING_SENT.into())),
            424 => partial(response, &secrets),
            _ => None,
        };
        let specific = match response.status {
            // Every message meets the server's requirements, so the cause is in the settings.
            400 | 406 => Some(BAD_SINK),
            // Some of the services may have received the message.
            424 => Some(UNKNOWN),
            _ => None,
        };
        classify(specific, response)
    };
    let answer = endpoint::send(&client, &request, &secrets, status).await;
    specific_answer.unwrap_or(answer)
}

/// The result of a failed request whose log shows that some service has received the message.
fn partial(response: &Response, secrets: &Redactor) -> Option<Answer> {
    let log = response.json["details"].as_array()?.iter();
    let log = log.filter_map(|entry| Some((entry[0].as_str()?, entry[2].as_str()?)));
    let (info, errors): (Vec<_>, Vec<_>) = log.partition(|(level, _)| *level == "INFO");
    let is_sent = |text: &str| text.starts_with("Sent ") || text.ends_with(" sent successfully.");
    let errors = Vec::from_iter(errors.into_iter().map(|(_, text)| text)).join(" ");
    let why = format!("status 424: {}", secrets.excerpt(&errors));
    let has_sent = info.iter().any(|(_, text)| is_sent(text));
    has_sent.then(|| Answer::Partial(Vec::new(), why.into()))
}

/// The result for all URLs, which are numbered from 1.
fn combined(reached: Vec<u64>, failures: Vec<(u64, Answer)>, has_several: bool) -> Answer {
    if reached.is_empty() || failures.is_empty() {
        let answers = failures.into_iter().map(|(_, answer)| answer);
        // A possible delivery takes precedence, because it needs a recovery.
        let answer = answers.min_by_key(|answer| !matches!(answer, Answer::Lost(_)));
        return answer.unwrap_or(Answer::Delivered);
    }
    let reasons = failures.iter().map(|(number, answer)| match answer {
        Answer::Delivered => String::new(),
        Answer::Partial(_, why)
        | Answer::Later(_, why)
        | Answer::Refused(why)
        | Answer::Rejected(why)
        | Answer::Lost(why) => match has_several {
            true => format!("URL {number}: {why}"),
            false => why.to_string(),
        },
    });
    let why = shortened(&Vec::from_iter(reasons).join("; "), 500);
    let why = format!("{why}; the other services received the notification");
    Answer::Partial(reached, why.into())
}

fn read(keys: &mut Keys<'_, '_, '_>) -> Result<(Option<String>, Vec<Secret>), &'static str> {
    let tag = keys.fields.read(keys.decoder, "tag", tag);
    let urls = keys.fields.take("urls");
    let urls = urls.map_or_else(Vec::new, |node| read_urls(keys.decoder, node));
    keys.endpoint.redacted.extend(urls.iter().cloned());
    let mut segments = keys.endpoint.url.path().trim_end_matches('/').rsplit('/');
    let (last, parent) = (segments.next(), segments.next());
    let has_key = parent == Some("notify");
    if !has_key && last != Some("notify") {
        keys.endpoint.append_path("/notify");
    }
    match (urls.is_empty(), has_key, &tag) {
        (false, true, _) => Err("either a key in 'url' or 'urls', because a key overrides 'urls'"),
        (false, _, Some(_)) => Err("either 'tag' or 'urls', because 'urls' have no tags"),
        _ => Ok((tag, urls)),
    }
}

fn tag(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<String> {
    let name = "([0-9]+:)?[A-Za-z0-9][A-Za-z0-9_-]*(:[0-9]+)?";
    let valid = Regex::new(&format!("^{name}([ ,|&+]+{name})*$")).expect("the regex is valid");
    let text = decoder.expanded(key, node)?;
    let message = "'tag' must be names of letters, digits, '-' and '_', separated by commas \
        (any of them) or spaces (all of them)";
    let checked = valid.is_match(&text).then_some(text);
    decoder.value(node.at, checked.ok_or_else(|| message.to_owned()))
}

/// As in Apprise, one string may hold several URLs, and a URL may contain commas and spaces.
fn read_urls(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<Secret> {
    let start = Regex::new(r"(?:^|[\s,]+)([A-Za-z0-9]+://)").expect("the regex is valid");
    let (at, mut urls) = (node.at, Vec::new());
    for item in decoder.one_or_more("urls", node).unwrap_or_default() {
        let Some(text) = decoder.expanded("urls", &item) else {
            continue;
        };
        match start.replace_all(text.trim(), "\0$1").strip_prefix('\0') {
            Some(all) => urls.extend(all.split('\0').map(Secret::new)),
            // The value is a secret, so the error omits it.
            None => decoder.error(item.at, "'urls' must be Apprise URLs, such as pbul://TOKEN"),
        }
    }
    decoder.at_most(at, "urls", urls.len(), "URLs", URLS_MAX);
    urls
}
