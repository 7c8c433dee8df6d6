//! Where alerts go: a webhook, the services that are one in disguise, Alertmanager, mail, a program.
//!
//! Start reading at [`Channel::deliver`]. Each service's fields are as its documentation has them.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Wall};
use health::alerting::{Act, Answer, Item, Message, alert_name, label_name};
use hyper::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use url::Url;

use super::mail::Mail;
use super::program::Program;
use super::template::Template;
use super::words::{Origin, context, link, since, text, title};
use crate::post::{Post, Postman, Proxy, Route};
use crate::secret::Secret;
use crate::text::rfc3339;

/// Where the messages of one sink go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    Webhook(Hook, Template),
    Alertmanager(Vec<Hook>),
    Service(Service, Hook),
    Mail(Box<Mail>),
    Program(Program),
    /// It is called while all is well, and told nothing.
    Alive(Hook, Method),
}

/// A URL with what goes along.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hook {
    pub(crate) url: Url,
    pub(crate) headers: Vec<(String, Secret)>,
    pub(crate) route: Route,
}

/// Services with a body of their own; secrets that travel in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    Slack,
    Discord,
    Teams,
    /// The topic.
    Ntfy(String),
    Gotify,
    /// Token and user.
    Pushover(Secret, Secret),
    /// The chat.
    Telegram(String),
    /// The routing key.
    PagerDuty(Secret),
}

impl Channel {
    /// Tells a message; the caller sees to the deadline.
    pub(crate) async fn deliver(
        &self,
        message: &Message,
        origin: &Origin,
        postman: &Arc<Postman>,
    ) -> Answer {
        match self {
            Self::Mail(mail) => mail.send(message, origin).await,
            Self::Program(program) => program.run(context(message, origin)).await,
            Self::Alertmanager(_) => to_each(self.posts(message, origin), postman).await,
            Self::Webhook(..) | Self::Service(..) | Self::Alive(..) => {
                for post in self.posts(message, origin) {
                    let answer = postman.send(&post).await;
                    if answer != Answer::Heard {
                        return answer;
                    }
                }
                Answer::Heard
            }
        }
    }

    /// The requests that tell a message.
    pub(crate) fn posts(&self, message: &Message, origin: &Origin) -> Vec<Post> {
        match self {
            Self::Webhook(hook, template) => {
                let context = context(message, origin);
                let filled = template.render(&context).or_else(|why| {
                    // Better heard in another form than not at all; `validate` would have found it.
                    tracing::error!(
                        sink = &*message.sink,
                        why,
                        "the built-in body is sent instead"
                    );
                    Template::Whole.render(&context)
                });
                let (kind, body) = filled.expect("the whole is always JSON");
                vec![hook.post(kind, body)]
            }
            Self::Alertmanager(hooks) => {
                let alerts = message
                    .items
                    .iter()
                    .map(|item| alert(item, message.act, origin));
                let alerts = Value::Array(alerts.collect());
                let posts = hooks.iter().map(|hook| hook.json(&alerts));
                posts.collect()
            }
            Self::Service(service, hook) => service.posts(hook, message, origin),
            Self::Alive(hook, method) => vec![Post {
                method: method.clone(),
                ..hook.post("text/plain; charset=utf-8", Vec::new())
            }],
            Self::Mail(_) | Self::Program(_) => Vec::new(),
        }
    }

    /// The same, reached by another route; `None` if there is nothing to reach.
    pub(crate) fn by(mut self, route: &Route) -> Option<Self> {
        match &mut self {
            Self::Webhook(hook, _) | Self::Service(_, hook) | Self::Alive(hook, _) => {
                hook.route.clone_from(route);
            }
            Self::Alertmanager(hooks) => {
                for hook in hooks {
                    hook.route.clone_from(route);
                }
            }
            Self::Mail(mail) if route.proxy == Proxy::Usual => mail.trust.clone_from(&route.tls),
            Self::Mail(_) | Self::Program(_) => return None,
        }
        Some(self)
    }

    /// Whether what is told stays open there until its end is told.
    pub(crate) const fn keeps_open(&self) -> bool {
        matches!(self, Self::Service(Service::PagerDuty(_), _))
    }

    /// Whether a template does not work, for this message.
    pub(crate) fn check(&self, message: &Message, origin: &Origin) -> Result<(), String> {
        match self {
            Self::Webhook(_, template) => template.render(&context(message, origin)).map(drop),
            _ => Ok(()),
        }
    }
}

/// The longest that one of several Alertmanagers is waited for.
const EACH: Duration = Duration::from_secs(10);

/// Every Alertmanager is told, for they don't tell each other of alerts; one that hangs holds up no
/// other, and the first that has heard is answer enough: all hear again in a minute.
async fn to_each(posts: Vec<Post>, postman: &Arc<Postman>) -> Answer {
    let mut under_way = JoinSet::new();
    for post in posts {
        let postman = Arc::clone(postman);
        under_way.spawn(async move { tokio::time::timeout(EACH, postman.send(&post)).await });
    }
    let mut worst = Answer::Refused("it has no URL".into());
    while let Some(answer) = under_way.join_next().await {
        match answer {
            Ok(Ok(Answer::Heard)) => {
                under_way.detach_all();
                return Answer::Heard;
            }
            Ok(Ok(other)) => worst = other,
            Ok(Err(_)) | Err(_) => worst = Answer::Lost("no answer".into()),
        }
    }
    worst
}

impl Hook {
    /// Nothing goes along, and the way is the usual one.
    pub(crate) fn to(url: Url) -> Self {
        Self {
            url,
            headers: Vec::new(),
            route: Route::default(),
        }
    }

    fn post(&self, kind: &'static str, body: Vec<u8>) -> Post {
        let headers = self.headers.iter();
        let headers = headers.map(|(name, value)| (name.clone(), value.expose().to_owned()));
        Post {
            method: Method::POST,
            url: self.url.clone(),
            headers: headers.collect(),
            kind,
            body,
            route: self.route.clone(),
        }
    }

    fn json(&self, body: &Value) -> Post {
        self.post("application/json", body.to_string().into_bytes())
    }
}

/// For so long an alert stands in Alertmanager unless it is repeated.
const STANDS_FOR: i64 = 4 * 60_000;

/// The same labels from whichever node: they are the alert's identity.
fn alert(item: &Item, act: Act, origin: &Origin) -> Value {
    let subject = &item.subject;
    let mut labels: BTreeMap<String, &str> = BTreeMap::new();
    for (key, value) in &subject.labels {
        labels.insert(label_name(key), value);
    }
    labels.extend(
        subject
            .group
            .as_deref()
            .map(|group| ("group".to_owned(), group)),
    );
    let name = if subject.is_node { "node" } else { "target" };
    labels.insert(name.to_owned(), &subject.name);
    labels.insert(
        "alertname".to_owned(),
        alert_name(subject.is_node, item.kind),
    );
    let until = match item.ended {
        Some(_) => origin.now,
        None => Wall(origin.now.0 + STANDS_FOR),
    };
    let one = Message {
        id: 0,
        reached: Vec::new(),
        sink: "".into(),
        act,
        // It hears the same again and again, and reminds people by itself.
        items: vec![Item {
            times: 0,
            ..item.clone()
        }],
    };
    json!({
        "labels": labels,
        "annotations": {
            "summary": title(&one, origin.now),
            "description": text(&one, origin),
            "node": &*origin.node,
        },
        "startsAt": rfc3339(since(item, origin.now)),
        "endsAt": rfc3339(until),
        "generatorURL": link(item, origin),
    })
}

impl Service {
    fn posts(&self, hook: &Hook, message: &Message, origin: &Origin) -> Vec<Post> {
        let (title, text) = (title(message, origin.now), text(message, origin));
        let url = match &message.items[..] {
            [only] => link(only, origin),
            _ => format!("{}/", origin.page),
        };
        let is_bad = message.act != Act::Ends;
        let body = match self {
            Self::Slack => {
                let plain = |text: &str| {
                    text.replace('&', "&amp;")
                        .replace('<', "&lt;")
                        .replace('>', "&gt;")
                };
                json!({ "text": format!("*<{url}|{}>*\n{}", plain(&title), plain(&text)) })
            }
            Self::Discord => {
                let content = fitted(&format!("**{title}**"), &text, &url, 2_000);
                json!({ "content": content, "allowed_mentions": { "parse": [] } })
            }
            Self::Teams => {
                let block = |text: &str, weight: &str| json!({ "type": "TextBlock", "text": text, "weight": weight, "wrap": true });
                json!({ "type": "message", "attachments": [{
                    "contentType": "application/vnd.microsoft.card.adaptive",
                    "content": {
                        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                        "type": "AdaptiveCard",
                        "version": "1.4",
                        "body": [block(&title, "Bolder"), block(&text.replace('\n', "\n\n"), "Default")],
                        "actions": [{ "type": "Action.OpenUrl", "title": "Open", "url": url }],
                    },
                }] })
            }
            Self::Ntfy(topic) => json!({
                "topic": topic, "title": title, "message": text, "click": url,
                "priority": if is_bad { 4 } else { 3 },
                "tags": [if is_bad { "rotating_light" } else { "white_check_mark" }],
            }),
            Self::Gotify => json!({
                "title": title, "message": text, "priority": if is_bad { 8 } else { 4 },
                "extras": { "client::notification": { "click": { "url": url } } },
            }),
            Self::Pushover(token, user) => json!({
                "token": token.expose(), "user": user.expose(),
                "title": cut(&title, 250), "message": cut(&text, 1_024), "url": url,
                "priority": i32::from(is_bad),
            }),
            Self::Telegram(chat) => json!({
                "chat_id": chat, "text": fitted(&title, &text, &url, 4_096),
                "disable_web_page_preview": true,
            }),
            Self::PagerDuty(key) => return incidents(key, hook, message, origin),
        };
        vec![hook.json(&body)]
    }
}

/// What went down together is one incident, and ends when all of it is well.
fn incidents(key: &Secret, hook: &Hook, message: &Message, origin: &Origin) -> Vec<Post> {
    let is_end = message.act == Act::Ends;
    let mut groups: BTreeMap<u64, bool> = BTreeMap::new();
    for item in &message.items {
        *groups.entry(item.group).or_default() |= item.closes_group;
    }
    let groups = groups.into_iter().filter(|(_, closes)| !is_end || *closes);
    let event = |(group, _)| {
        let severity = match super::words::state(&message.items[0]) {
            "warning" => "warning",
            _ => "critical",
        };
        hook.json(&json!({
            "routing_key": key.expose(),
            "event_action": if is_end { "resolve" } else { "trigger" },
            "dedup_key": format!("roundsman-{group:016x}"),
            "links": [{ "href": format!("{}/", origin.page), "text": "roundsman" }],
            "payload": {
                "summary": cut(&title(message, origin.now), 1_024),
                "source": &*message.items[0].subject.name,
                "severity": severity,
                "timestamp": rfc3339(since(&message.items[0], origin.now)),
                "custom_details": { "text": text(message, origin) },
            },
        }))
    };
    groups.map(event).collect()
}

/// Title, text and link in so many characters: of a long text the last lines go.
fn fitted(title: &str, text: &str, url: &str, most: usize) -> String {
    let count = |text: &str| text.chars().count();
    let mut room = most.saturating_sub(count(title) + count(url) + "\n\n…\n".len());
    let mut lines: Vec<&str> = text.lines().collect();
    let whole = lines.len();
    let fit = lines.iter().position(|line| {
        let is_too_long = count(line) + 1 > room;
        room = room.saturating_sub(count(line) + 1);
        is_too_long
    });
    lines.truncate(fit.unwrap_or(whole));
    if lines.len() < whole {
        lines.push("…");
    }
    cut(&format!("{title}\n{}\n{url}", lines.join("\n")), most)
}

fn cut(text: &str, most: usize) -> String {
    text.chars().take(most).collect()
}
