//! The sections `alerts` and `maintenance`: who is told of what, and when nobody is.
//!
//! Secrets are fetched when the file is read, on each node. Start reading at [`sinks`].

use std::sync::Arc;

use base::Duration;
use config_reader::decode::{Decoder, Fields, is_empty, one_of};
use config_reader::error::{Position, shown};
use config_reader::secret::Secret;
use config_reader::values::{secret, zone};
use config_reader::yaml::{Kind, Node};
use health::alerting::{Hears, Matcher, Sink};
use hyper::Method;
use jiff::tz::TimeZone;
use lettre::message::Mailboxes;
use serde_json::Value;
use url::Url;

use crate::{
    Channel, Encryption, Hook, Mail, Origin, Program, Service, Template, Way, Window,
    of_every_state,
};

/// The keys that say where a sink's messages go.
const CHANNELS: [&str; 13] = [
    "webhook",
    "alertmanager",
    "mail",
    "exec",
    "slack",
    "discord",
    "teams",
    "ntfy",
    "gotify",
    "pushover",
    "telegram",
    "pagerduty",
    "alive",
];
/// Sinks of one config at most.
const SINKS_MAX: usize = 100;
/// Unless said otherwise, a sink has so long to answer.
const DEADLINE: Duration = Duration::from_secs(10);
const MAIL_DEADLINE: Duration = Duration::from_mins(1);
/// Alertmanager forgets what is not repeated.
const REPEAT: Duration = Duration::from_mins(1);

/// The sinks that `alerts` lists.
pub fn sinks(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<Way> {
    let at = node.at;
    let items = decoder.list("alerts", node).unwrap_or_default();
    if items.len() > SINKS_MAX {
        decoder.error(at, format!("{} sinks, at most {SINKS_MAX}", items.len()));
    }
    let mut ways: Vec<Way> = Vec::new();
    for item in items {
        let at = item.at;
        if let Some(way) = way(decoder, item) {
            if ways.iter().any(|other| other.sink.name == way.sink.name) {
                let name = shown(&way.sink.name);
                decoder.error(
                    at,
                    format!("two sinks are named {name}; give one another name"),
                );
            }
            ways.push(way);
        }
    }
    ways
}

fn way(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Way> {
    let at = node.at;
    let before = decoder.errors.count();
    let mut fields = decoder.fields("a sink of 'alerts'", node)?;
    let name = fields.read(decoder, "name", name);
    if name.is_none() && decoder.errors.count() == before {
        decoder.error(at, "a sink needs a 'name'");
    }
    let mut sink = Sink::new(name.as_deref().unwrap_or("unnamed"));
    let timeout = fields.read(decoder, "timeout", Decoder::duration);
    if let Some(node) = fields.take("states") {
        sink.hears = states(decoder, node);
    }
    if let Some(after) = fields.read(decoder, "after", span_or_none) {
        sink.after = after;
    }
    sink.remind = fields.read(decoder, "remind", Decoder::duration);
    if let Some(node) = fields.take("match") {
        sink.of = matchers(decoder, node);
    }
    // Mail servers look at who comes, and at the whole text, before they answer.
    let usual = match fields.has("mail") {
        true => MAIL_DEADLINE,
        false => DEADLINE,
    };
    sink.deadline = timeout.unwrap_or(usual);
    let route = net::http_client::route::route(decoder, &mut fields);
    let (channel, every) = channel(decoder, &mut fields, at, sink.deadline)?;
    fields.finish(decoder, &[]);
    let channel = match route {
        None => channel,
        Some(route) => channel.by(&route).or_else(|| {
            let message = "'proxy' and 'tls' are for URLs, and 'tls' for mail; remove them here";
            decoder.error(at, message);
            None
        })?,
    };
    sink.is_keyed =
        matches!(channel, Channel::Webhook(..) | Channel::Program(_)) || channel.keeps_open();
    match channel {
        Channel::Alertmanager(_) => sink.repeat = Some(REPEAT),
        Channel::Alive(..) => {
            let (down, unknown, up, warning) = (false, false, false, false);
            sink.hears = Hears {
                down,
                unknown,
                up,
                warning,
            };
        }
        _ => {}
    }
    for message in of_every_state(&sink.name) {
        if let Err(why) = channel.check(&message, &somewhere()) {
            decoder.error(at, why);
            break;
        }
    }
    (decoder.errors.count() == before).then_some(Way {
        sink,
        channel,
        every,
    })
}

fn somewhere() -> Origin {
    Origin {
        node: "node".into(),
        page: "http://127.0.0.1:7717".into(),
        now: base::Wall(120_000),
    }
}

fn name(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Arc<str>> {
    let name = decoder.expanded(key, node)?;
    let is_well = (1..=Sink::NAME_MAX).contains(&name.len()) && !name.contains(char::is_control);
    let message = || {
        format!(
            "a name has 1 to {} bytes, no control characters",
            Sink::NAME_MAX
        )
    };
    decoder.value(node.at, is_well.then_some(()).ok_or_else(message))?;
    Some(name.into())
}

/// `0s` is a way to say "at once".
fn span_or_none(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Duration> {
    let text = decoder.expanded(key, node)?;
    let is_zero = text.trim_end_matches(char::is_alphabetic) == "0";
    if is_zero {
        return Some(Duration::ZERO);
    }
    decoder.duration(key, node)
}

fn states(decoder: &mut Decoder<'_>, node: Node<'_>) -> Hears {
    let mut hears = Hears {
        down: false,
        unknown: false,
        up: false,
        warning: false,
    };
    const STATES: [&str; 4] = ["down", "unknown", "up", "warning"];
    for item in decoder.one_or_more("states", node).unwrap_or_default() {
        let choices = STATES.map(|state| (state, state));
        match decoder.choice("states", &item, &choices) {
            Some("down") => hears.down = true,
            Some("unknown") => hears.unknown = true,
            Some("up") => hears.up = true,
            Some(_) => hears.warning = true,
            None => {}
        }
    }
    hears
}

/// `match: { group: db, team: [pay, shop] }`: every label is one of its values.
fn matchers(decoder: &mut Decoder<'_>, node: Node<'_>) -> Box<[Matcher]> {
    let mut matchers = Vec::new();
    for (key, value) in decoder.pairs("'match'", node).unwrap_or_default() {
        let items = decoder.one_or_more(&key.text, value).unwrap_or_default();
        let values: Vec<String> = items
            .iter()
            .filter_map(|item| decoder.expanded(&key.text, item))
            .collect();
        matchers.push(match &values[..] {
            [only] => Matcher::equal(&key.text, only),
            several => Matcher {
                name: key.text.as_ref().into(),
                value: several
                    .iter()
                    .map(|value| regex::escape(value))
                    .collect::<Vec<_>>()
                    .join("|")
                    .into(),
                is_regex: true,
                is_equal: true,
            },
        });
    }
    matchers.into()
}

fn channel(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    at: Position,
    timeout: Duration,
) -> Option<(Channel, Option<Duration>)> {
    let mut given = CHANNELS.into_iter().filter(|key| fields.has(key));
    let (Some(kind), None) = (given.next(), given.next()) else {
        let message = format!("a sink needs exactly one of {}", one_of(&CHANNELS));
        decoder.error(at, message);
        return None;
    };
    let node = fields.take(kind)?;
    let channel = match kind {
        "exec" => return program(decoder, node, timeout).map(|channel| (channel, None)),
        "mail" => return mail(decoder, node, timeout).map(|channel| (channel, None)),
        "alertmanager" if !matches!(node.kind, Kind::Map(_)) => {
            let nodes = decoder.one_or_more(kind, node)?;
            let urls = nodes.iter().filter_map(|node| url(decoder, kind, node));
            let hooks = urls.map(|url| manager(Hook::to(url)));
            return Some((Channel::Alertmanager(hooks.collect()), None));
        }
        "pagerduty" if matches!(&node.kind, Kind::Scalar { text, .. } if !text.contains("://")) => {
            let key = decoder.expanded(kind, &node)?;
            let home = home(kind).expect("it has one").parse();
            let hook = Hook::to(home.expect("it is one of ours"));
            Channel::Service(Service::PagerDuty(Secret::new(&key)), hook)
        }
        _ if matches!(node.kind, Kind::Scalar { .. }) => {
            let hook = Hook::to(url(decoder, kind, &node)?);
            service(decoder, kind, hook, None, at)?
        }
        _ => {
            let mut inner = decoder.fields("a sink's address", node)?;
            let every = match kind {
                "alive" => inner.read(decoder, "every", Decoder::duration),
                _ => None,
            };
            let hook = hook(decoder, kind, &mut inner, at);
            let channel = hook.and_then(|hook| service(decoder, kind, hook, Some(&mut inner), at));
            inner.finish(decoder, &[]);
            return channel.map(|channel| (channel, every_of(kind, every)));
        }
    };
    Some((channel, every_of(kind, None)))
}

/// A dead man's switch is called each minute unless said otherwise.
fn every_of(kind: &str, every: Option<Duration>) -> Option<Duration> {
    (kind == "alive").then(|| every.unwrap_or(REPEAT).max(Duration::from_secs(1)))
}

/// Where a service is unless a URL of one's own is given.
fn home(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "ntfy" => "https://ntfy.sh/",
        "pushover" => "https://api.pushover.net/1/messages.json",
        "telegram" => "https://api.telegram.org/",
        "pagerduty" => "https://events.pagerduty.com/v2/enqueue",
        _ => return None,
    })
}

fn url(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Url> {
    let text = decoder.expanded(key, node)?;
    let url = Url::parse(&text).ok();
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
    // The address may be the secret: it is not repeated.
    let message = || format!("'{key}' must be a URL that begins with http:// or https://");
    decoder.value(node.at, url.ok_or_else(message))
}

/// Where the requests go, and the headers that go along.
fn hook(
    decoder: &mut Decoder<'_>,
    kind: &str,
    fields: &mut Fields<'_>,
    at: Position,
) -> Option<Hook> {
    let mut headers = Vec::new();
    if let Some(node) = fields.take("headers") {
        for (key, value) in decoder.pairs("'headers'", node)? {
            let text = decoder.expanded(&key.text, &value)?;
            headers.push((key.text.into_owned(), Secret::new(&text)));
        }
    }
    let given = fields.read(decoder, "url", url);
    let url = match (given, home(kind)) {
        (Some(url), _) => url,
        (None, Some(home)) => home.parse().expect("it is one of ours"),
        (None, None) => {
            decoder.error(at, format!("'{kind}' needs a 'url'"));
            return None;
        }
    };
    Some(Hook {
        headers,
        ..Hook::to(url)
    })
}

fn manager(mut hook: Hook) -> Hook {
    let path = hook.url.path().trim_end_matches('/');
    if !path.ends_with("/api/v2/alerts") {
        let path = format!("{path}/api/v2/alerts");
        hook.url.set_path(&path);
    }
    hook
}

/// The rest of what a service needs.
fn service(
    decoder: &mut Decoder<'_>,
    kind: &str,
    mut hook: Hook,
    fields: Option<&mut Fields<'_>>,
    at: Position,
) -> Option<Channel> {
    let missing = |decoder: &mut Decoder<'_>, what: &str| {
        decoder.error(at, format!("'{kind}' needs {what}"));
        None
    };
    let Some(fields) = fields else {
        return Some(match kind {
            "webhook" => Channel::Webhook(hook, Template::Whole),
            "alive" => Channel::Alive(hook, Method::GET),
            "slack" => Channel::Service(Service::Slack, hook),
            "discord" => Channel::Service(Service::Discord, hook),
            "teams" => Channel::Service(Service::Teams, hook),
            "ntfy" => match topic(&mut hook) {
                Some(topic) => Channel::Service(Service::Ntfy(topic), hook),
                None => return missing(decoder, "a topic, as in https://ntfy.sh/TOPIC"),
            },
            _ => return missing(decoder, "a mapping with its token"),
        });
    };
    Some(match kind {
        "webhook" => {
            let body = fields.take("body").map(template).unwrap_or_default();
            Channel::Webhook(hook, body)
        }
        "alertmanager" => Channel::Alertmanager(vec![manager(hook)]),
        "alive" => {
            const METHODS: [(&str, bool); 2] = [("GET", false), ("POST", true)];
            let is_post = fields.read(decoder, "method", |r, k, n| r.choice(k, n, &METHODS));
            let method = match is_post {
                Some(true) => Method::POST,
                _ => Method::GET,
            };
            Channel::Alive(hook, method)
        }
        "slack" => Channel::Service(Service::Slack, hook),
        "discord" => Channel::Service(Service::Discord, hook),
        "teams" => Channel::Service(Service::Teams, hook),
        "ntfy" => {
            let given = fields.read(decoder, "topic", Decoder::expanded);
            if let Some(token) = secret(decoder, fields, ("token", "token_file")) {
                let value = Secret::new(&format!("Bearer {}", token.expose()));
                hook.headers.push(("authorization".to_owned(), value));
            }
            match given.or_else(|| topic(&mut hook)) {
                Some(topic) => Channel::Service(Service::Ntfy(topic), hook),
                None => return missing(decoder, "a 'topic'"),
            }
        }
        "gotify" => {
            let Some(token) = secret(decoder, fields, ("token", "token_file")) else {
                return missing(decoder, "a 'token' or 'token_file'");
            };
            hook.headers.push(("x-gotify-key".to_owned(), token));
            let path = format!("{}/message", hook.url.path().trim_end_matches('/'));
            hook.url.set_path(&path);
            Channel::Service(Service::Gotify, hook)
        }
        "pushover" => {
            let token = secret(decoder, fields, ("token", "token_file"));
            let user = secret(decoder, fields, ("user", "user_file"));
            match (token, user) {
                (Some(token), Some(user)) => Channel::Service(Service::Pushover(token, user), hook),
                _ => return missing(decoder, "a 'token' and a 'user'"),
            }
        }
        "telegram" => {
            let token = secret(decoder, fields, ("token", "token_file"));
            let chat = fields.read(decoder, "chat", Decoder::expanded);
            let (Some(token), Some(chat)) = (token, chat) else {
                return missing(decoder, "a 'token' and a 'chat'");
            };
            let base = hook.url.path().trim_end_matches('/').to_owned();
            hook.url
                .set_path(&format!("{base}/bot{}/sendMessage", token.expose()));
            Channel::Service(Service::Telegram(chat), hook)
        }
        _ => match secret(decoder, fields, ("key", "key_file")) {
            Some(key) => Channel::Service(Service::PagerDuty(key), hook),
            None => return missing(decoder, "a 'key' or 'key_file'"),
        },
    })
}

/// The topic at the end of an ntfy address, as people copy it; what is left is where JSON goes.
fn topic(hook: &mut Hook) -> Option<String> {
    let path = hook.url.path().trim_matches('/').to_owned();
    let (rest, topic) = path.rsplit_once('/').unwrap_or(("", &path));
    let topic = (!topic.is_empty()).then(|| topic.to_owned())?;
    hook.url.set_path(rest);
    Some(topic)
}

/// A body as JSON; one text may be JSON itself.
fn template(node: Node<'_>) -> Template {
    match node.kind {
        Kind::Scalar { text, .. } => Template::of_text(&text),
        _ => Template::Tree(json(node)),
    }
}

fn json(node: Node<'_>) -> Value {
    if is_empty(&node) {
        return Value::Null;
    }
    match node.kind {
        // Plain numbers and truth values are what they look like.
        Kind::Scalar { text, plain: true } => match serde_json::from_str::<Value>(&text) {
            Ok(value @ (Value::Number(_) | Value::Bool(_))) => value,
            _ => text.into_owned().into(),
        },
        Kind::Scalar { text, .. } => text.into_owned().into(),
        Kind::List(items) => items.into_iter().map(json).collect(),
        Kind::Map(pairs) => {
            let pairs = pairs
                .into_iter()
                .map(|(key, value)| (key.text.into_owned(), json(value)));
            Value::Object(pairs.collect())
        }
        Kind::Refused => Value::Null,
    }
}

fn program(decoder: &mut Decoder<'_>, node: Node<'_>, timeout: Duration) -> Option<Channel> {
    let at = node.at;
    let node = match node.kind {
        Kind::Map(_) => {
            let mut fields = decoder.fields("'exec'", node)?;
            let command = fields.take("command");
            fields.finish(decoder, &[]);
            command
        }
        _ => Some(node),
    };
    let items = node.and_then(|node| decoder.one_or_more("exec", node));
    let words = items.unwrap_or_default();
    let command: Vec<String> = words
        .iter()
        .filter_map(|word| decoder.expanded("exec", word))
        .collect();
    if command.is_empty() {
        decoder.error(
            at,
            "'exec' needs a 'command': a list of the program and its arguments",
        );
        return None;
    }
    Some(Channel::Program(Program { command, timeout }))
}

fn mail(decoder: &mut Decoder<'_>, node: Node<'_>, timeout: Duration) -> Option<Channel> {
    let at = node.at;
    let mut fields = decoder.fields("'mail'", node)?;
    let server = fields.read(decoder, "server", Decoder::expanded);
    const WAYS: [(&str, Encryption); 3] = [
        ("tls", Encryption::Tls),
        ("starttls", Encryption::StartTls),
        ("none", Encryption::None),
    ];
    let encryption = fields.read(decoder, "tls", |r, k, n| r.choice(k, n, &WAYS));
    let user = fields.read(decoder, "user", Decoder::expanded);
    let password = secret(decoder, &mut fields, ("password", "password_file"));
    if user.is_some() != password.is_some() {
        decoder.error(
            at,
            "'user' and 'password' belong together: give both, or none",
        );
    }
    let before = decoder.errors.count();
    let addresses = |r: &mut Decoder<'_>, key: &str, node: &Node<'_>| {
        let text = r.expanded(key, node)?;
        let parsed = text.parse::<Mailboxes>().map_err(|_| {
            let text = shown(&text);
            format!("{text} is no mail address; write ops@example.org or Ops <ops@example.org>")
        });
        r.value(node.at, parsed)
    };
    let from = fields.read(decoder, "from", |r, k, n| addresses(r, k, n)?.into_single());
    let to = fields.take("to");
    let to = to
        .and_then(|node| decoder.one_or_more("to", node))
        .unwrap_or_default();
    let to: Vec<_> = to
        .iter()
        .filter_map(|node| addresses(decoder, "to", node))
        .flatten()
        .collect();
    fields.finish(decoder, &[]);
    let (Some(server), Some(from), false) = (server, from, to.is_empty()) else {
        if decoder.errors.count() == before {
            decoder.error(at, "'mail' needs 'server', 'from' and 'to'");
        }
        return None;
    };
    let (scheme, server) = match server.split_once("://") {
        Some((scheme, rest)) => (scheme.to_owned(), rest.trim_end_matches('/').to_owned()),
        None => (String::new(), server),
    };
    let standard = if scheme == "smtps" { 465 } else { 587 };
    let (host, port) = match server
        .rsplit_once(':')
        .map(|(host, port)| (host, port.parse()))
    {
        Some((host, Ok(port))) => (host.to_owned(), port),
        _ => (server.clone(), standard),
    };
    let usual = if port == 465 || scheme == "smtps" {
        Encryption::Tls
    } else {
        Encryption::StartTls
    };
    Some(Channel::Mail(Box::new(Mail {
        host,
        port,
        encryption: encryption.unwrap_or(usual),
        login: user.zip(password),
        from,
        to,
        timeout,
        trust: None,
    })))
}

/// The windows that `maintenance` lists.
pub fn windows(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<Window> {
    let items = decoder.list("maintenance", node).unwrap_or_default();
    let windows = items.into_iter().filter_map(|item| window(decoder, item));
    windows.collect()
}

fn window(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Window> {
    let at = node.at;
    let before = decoder.errors.count();
    let mut fields = decoder.fields("a window of 'maintenance'", node)?;
    let name = fields.read(decoder, "name", name);
    let cron = fields.read(decoder, "cron", |r, k, n| {
        let text = r.expanded(k, n)?;
        r.value(n.at, text.parse())
    });
    let lasts = fields.read(decoder, "for", Decoder::duration);
    let zone = fields.read(decoder, "zone", zone);
    let of = fields.take("match").map(|node| matchers(decoder, node));
    fields.finish(decoder, &[]);
    let (Some(name), Some(cron), Some(lasts)) = (name, cron, lasts) else {
        if decoder.errors.count() == before {
            decoder.error(at, "a window needs 'name', 'cron' and 'for'");
        }
        return None;
    };
    Some(Window {
        name,
        cron,
        lasts,
        zone: zone.unwrap_or(TimeZone::UTC),
        of: of.unwrap_or_default(),
    })
}
