//! Converts alerts and their providers to sinks.
//!
//! In Gatus, each alert of each endpoint has its own destination, thresholds and options. Alerts
//! that agree in all of them share a sink.

use std::collections::HashMap;

use super::endpoint::Span;
use super::load::has_variable;
use super::switch::Switch;
use crate::apprise;
use crate::builder::{Entry, Harm, Keys, Message, Node, Warning};
use crate::input::Input;

/// A provider, the kind of its sink, and pairs of roundsman and Gatus keys.
type Service = (
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str)],
);

const HOOK: &[(&str, &str)] = &[("url", "webhook-url")];

const SERVICES: [Service; 14] = [
    ("slack", "slack", HOOK),
    ("mattermost", "slack", HOOK),
    ("discord", "discord", HOOK),
    ("teams", "teams", HOOK),
    ("teams-workflows", "teams", HOOK),
    ("googlechat", "webhook", HOOK),
    ("rocketchat", "webhook", HOOK),
    (
        "telegram",
        "telegram",
        &[
            ("url", "api-url"),
            ("token", "token"),
            ("chat", "id"),
            ("topic", "topic-id"),
        ],
    ),
    ("pagerduty", "pagerduty", &[("key", "integration-key")]),
    (
        "pushover",
        "pushover",
        &[("token", "application-token"), ("user", "user-key")],
    ),
    (
        "ntfy",
        "ntfy",
        &[("url", "url"), ("topic", "topic"), ("token", "token")],
    ),
    (
        "gotify",
        "gotify",
        &[("url", "server-url"), ("token", "token")],
    ),
    ("email", "mail", &[("from", "from"), ("to", "to")]),
    ("custom", "webhook", &[("url", "url")]),
];

/// The places that can specify a setting, most specific first.
struct Layers<'a>(Vec<Input<'a>>);

impl<'a> Layers<'a> {
    /// Reads `key` in every layer, because an overridden value is accounted for too.
    fn get<T>(&self, key: &str, read: impl Fn(Input<'a>) -> Option<T>) -> Option<T> {
        let values: Vec<_> = self.0.iter().map(|layer| read(layer.get(key))).collect();
        values.into_iter().flatten().next()
    }

    fn text(&self, key: &str) -> Option<String> {
        self.get(key, Input::text)
    }

    /// Accounts for `key` in the layers in which it has this value.
    fn accept(&self, key: &str, value: &str) {
        for layer in &self.0 {
            layer.get(key).accept(&[value]);
        }
    }

    /// A number of checks, or a variable.
    fn threshold(&self, key: &str, default: &str) -> String {
        let is_valid = |text: &str| text.parse::<u16>().is_ok() || has_variable(text);
        let read = |input: Input<'a>| input.parse(|it| is_valid(it).then(|| it.to_owned()));
        let found = self.get(key, |input| read(input).filter(|text| text != "0"));
        found.unwrap_or_else(|| default.to_owned())
    }
}

/// The `alerting` section, and the sinks that have been created from it.
pub(super) struct Providers<'a> {
    alerting: Input<'a>,
    /// Each sink with its provider.
    sinks: Vec<(String, Entry)>,
    /// The names of each provider's sinks.
    names: HashMap<String, HashMap<Content, String>>,
}

/// The keys of a sink, and the variable that switches it on.
type Content = (Keys, Option<String>);

/// An enabled alert of an endpoint.
struct Alert {
    provider: String,
    /// `None` if the provider is not configured or not supported.
    sink: Option<Entry>,
    fall: String,
    rise: String,
}

impl<'a> Providers<'a> {
    pub(super) fn new(alerting: Input<'a>) -> Self {
        Self {
            alerting,
            sinks: Vec::new(),
            names: HashMap::new(),
        }
    }

    /// Routes `alerts` to sinks, and sets the thresholds and the description of `target`.
    /// `interval` is `None` for a push target.
    pub(super) fn route(
        &mut self,
        alerts: &[Input<'a>],
        interval: Option<&Span>,
        target: &mut Entry,
    ) {
        let alerts: Vec<Alert> = alerts
            .iter()
            .filter_map(|it| self.alert(*it, target))
            .collect();

        let lowest = |threshold: fn(&Alert) -> &String| {
            let all = alerts.iter().map(threshold);
            all.min_by_key(|text| text.parse::<u16>().unwrap_or(u16::MAX))
                .cloned()
        };
        let (Some(fall), Some(rise)) = (lowest(|it| &it.fall), lowest(|it| &it.rise)) else {
            return;
        };

        if interval.is_some() {
            for (key, count) in [("fall", &fall), ("rise", &rise)] {
                match count.parse::<u16>() {
                    Ok(1) => {}
                    Ok(count) => target.keys.put(key, Node::plain(count)),
                    Err(_) => target.keys.put(key, Node::text(&**count)),
                }
            }
            if alerts.iter().any(|alert| alert.rise != rise) {
                target.warn(Message::new(
                    "its alerts have different success thresholds; {} is used",
                    [Message::value(&rise)],
                ));
            }
        } else if alerts.iter().any(|it| it.fall != "1" || it.rise != "1") {
            target.warn("its alert thresholds are not imported; each heartbeat changes the state");
        }

        for alert in alerts {
            let Some(mut sink) = alert.sink else { continue };
            let more = alert.fall.parse::<u64>().ok().zip(fall.parse::<u64>().ok());
            match (more, interval) {
                // For a domain, any delay would hold the warning until 14 days before the expiry.
                _ if alert.fall == fall || target.keys.has("domain") => {}
                (Some((own, lowest)), Some(Span::Millis(every))) => {
                    let after = Span::Millis((own - lowest).saturating_mul(*every));
                    sink.keys.put("after", after.node());
                }
                _ => target.warn(Message::new(
                    "its alerts have different failure thresholds; {} is used",
                    [Message::value(&fall)],
                )),
            }
            target.sinks.push(self.add(alert.provider, sink));
        }
    }

    fn alert(&self, alert: Input<'a>, target: &mut Entry) -> Option<Alert> {
        let kind = alert.get("type").text().unwrap_or_default();
        let provider = self.alerting.get(&kind);
        let options = Layers(vec![alert, provider.get("default-alert")]);
        let enabled = Switch::read(provider.get("default-alert").get("enabled"));
        let enabled = enabled.overridden(alert.get("enabled"));
        let fall = options.threshold("failure-threshold", "3");
        let rise = options.threshold("success-threshold", "2");
        let resolves = options.get("send-on-resolved", Input::flag) == Some(true);
        let remind = options.get("minimum-reminder-interval", Span::read);
        let description = options.text("description");

        if enabled == Switch::Off {
            alert.skip_all();
            return None;
        }
        if let Some(description) = description {
            target.label("description", description);
        }

        let overrides = provider.get("overrides").items().into_iter();
        let own = overrides
            .filter(|it| it.get("group").text() == target.group)
            .take(1);
        let layers = [alert.get("provider-override")]
            .into_iter()
            .chain(own)
            .chain([provider]);
        let mut sink = sink(&kind, &Layers(layers.collect())).filter(|_| provider.exists());

        match &mut sink {
            Some(sink) => {
                sink.condition = enabled.variable();
                // Gatus has no warnings, and sends recoveries only on request.
                let states = ["down", "unknown"]
                    .into_iter()
                    .chain(target.keys.has("domain").then_some("warning"))
                    .chain(resolves.then_some("up"));
                sink.keys
                    .put("states", Node::List(states.map(Node::plain).collect()));
                if let Some(remind) = remind {
                    sink.keys.put("remind", remind.node());
                }
            }
            None => {
                let problem = if provider.exists() {
                    "supported; add a notification by hand"
                } else {
                    "configured; add the file with its 'alerting' entry to the command"
                };
                let message = Message::new(
                    "NO ALERT IS SENT to {}, which is not {}",
                    [Message::quoted(&kind), Message::words(problem)],
                );
                target.warn(Warning::new(Harm::LostAlerts, message));
                alert.skip_all();
            }
        }

        Some(Alert {
            provider: kind,
            sink,
            fall,
            rise,
        })
    }

    /// Adds `sink` unless an equal one exists, and returns the name.
    fn add(&mut self, provider: String, mut sink: Entry) -> String {
        let siblings = self.names.entry(provider.clone()).or_default();
        let content = (sink.keys.clone(), sink.condition.clone());
        if let Some(name) = siblings.get(&content) {
            return name.clone();
        }
        let name = match siblings.len() {
            0 => provider.clone(),
            count => format!("{provider} {}", count + 1),
        };
        siblings.insert(content, name.clone());
        sink.origin = Some(provider.clone());
        sink.name.clone_from(&name);
        self.sinks.push((provider, sink));
        name
    }

    /// The sinks, including one for each provider that no endpoint uses.
    pub(super) fn finish(mut self) -> Vec<Entry> {
        for (kind, provider) in self.alerting.entries() {
            let first = self.sinks.iter_mut().find(|(own, _)| own == kind);
            let Some((_, first)) = first else {
                let mut unused = sink(kind, &Layers(vec![provider])).unwrap_or_default();
                kind.clone_into(&mut unused.name);
                if unused.keys.is_empty() {
                    unused.warn(Message::new(
                        "left out because it is not supported; {}",
                        [apprise::REMEDY.into()],
                    ));
                }
                provider.skip_all();
                self.sinks.push((kind.to_owned(), unused));
                continue;
            };

            // An override for a group without endpoints has no effect.
            for unused in provider.get("overrides").items() {
                unused.irrelevant(&["group"]);
                sink(kind, &Layers(vec![unused]));
            }
            first.report_unread(provider);
        }

        self.sinks.into_iter().map(|(_, sink)| sink).collect()
    }
}

/// The destination of a provider. Returns `None` if the provider is not supported.
fn sink(provider: &str, layers: &Layers<'_>) -> Option<Entry> {
    let own = SERVICES.iter().find(|(name, ..)| *name == provider);
    let (_, kind, keys) = own.unwrap_or(&("", "apprise", &[]));
    let mut sink = Entry::default();
    let mut channel = Keys::default();
    if own.is_none() {
        let settings = |key: &str| layers.get(key, apprise::setting);
        channel = apprise::GATUS.convert(provider, &settings, &mut sink)?;
    }
    for (key, source) in *keys {
        channel.put_text(key, layers.text(source));
    }

    layers
        .0
        .iter()
        .for_each(|layer| layer.irrelevant(&["title"]));
    match provider {
        "email" => mail(layers, &mut channel, &mut sink),
        "custom" => custom(layers, &mut channel, &mut sink),
        // The sinks use these priorities anyway.
        "ntfy" => layers.accept("priority", "4"),
        "pushover" => {
            layers.accept("priority", "1");
            layers.accept("resolved-priority", "0");
        }
        "googlechat" | "rocketchat" => {
            channel.put(
                "body",
                Node::single("text", Node::text("{{ title }}\n{{ text }}")),
            );
        }
        _ => {}
    }

    // An empty mapping would be omitted, and with it the error about the missing keys.
    let channel = if channel.is_empty() {
        Node::plain("{}")
    } else {
        channel.map()
    };
    sink.keys.put(kind, channel);

    let client = Layers(layers.0.iter().map(|layer| layer.get("client")).collect());
    if client.get("insecure", Input::flag) == Some(true) {
        sink.keys.put_unverified_tls();
    }
    if *kind != "mail" {
        sink.keys.put_text("proxy", client.text("proxy-url"));
    }
    if let Some(timeout) = client.get("timeout", Span::read) {
        sink.keys.put("timeout", timeout.node());
    }
    Some(sink)
}

fn mail(layers: &Layers<'_>, channel: &mut Keys, sink: &mut Entry) {
    let port = layers.text("port");
    let user = layers.text("username");
    let server = layers.text("host").zip(port.as_ref());
    channel.put_text(
        "server",
        server.map(|(host, port)| format!("{host}:{port}")),
    );
    let password = layers.text("password");
    if password.is_some() {
        channel.put_text("user", user.or_else(|| layers.text("from")));
        channel.put_text("password", password);
    }
    if !matches!(port.as_deref(), Some("465" | "587")) {
        sink.warn(Warning::with_remedies(
            "STARTTLS is now required; if the server lacks it,",
            "set 'tls: none' in 'mail'",
            "set Encryption to None",
        ));
    }
}

/// A warning about a notification that its receiver may reject.
fn alerts_at_risk(reason: impl Into<Message>) -> Warning {
    let message = Message::new("ALERTS MAY BE LOST because {}", [reason.into()]);
    Warning::new(Harm::LostAlerts, message)
}

fn custom(layers: &Layers<'_>, channel: &mut Keys, sink: &mut Entry) {
    let method = layers.text("method").unwrap_or_else(|| "GET".to_owned());
    if method != "POST" {
        sink.warn(alerts_at_risk(Message::new(
            "the request uses POST instead of {}",
            [Message::words(method)],
        )));
    }

    let url = layers.text("url").unwrap_or_default();
    if ["[ALERT_", "[ENDPOINT_", "[RESULT_"]
        .iter()
        .any(|it| url.contains(it))
    {
        sink.warn(alerts_at_risk(
            "the placeholders in the URL are sent literally",
        ));
    }

    let headers = layers.get("headers", |it| {
        Some(it.pairs()).filter(|all| !all.is_empty())
    });
    channel.put("headers", Node::pairs(headers.unwrap_or_default()));

    let [triggered, resolved] = ["TRIGGERED", "RESOLVED"].map(|state| {
        let own = |it: Input<'_>| it.get("ALERT_TRIGGERED_OR_RESOLVED").get(state).string();
        let text = layers
            .get("placeholders", own)
            .unwrap_or_else(|| state.to_owned());
        text.replace('\'', "’")
    });

    let Some(mut body) = layers.text("body") else {
        sink.warn("the request now has a JSON body that describes the alert");
        return;
    };
    if has_variable(&body) {
        sink.warn(alerts_at_risk("the variables in 'body' are sent literally"));
    }

    let each = |field: &str| {
        format!(
            "{{% for item in items %}}{{{{ item.{field} or '' }}}}{{{{ '' if loop.last else ', ' }}}}{{% endfor %}}"
        )
    };
    let state = format!("{{{{ '{resolved}' if event == 'recovery' else '{triggered}' }}}}");
    for (placeholder, template) in [
        ("$$", "$".to_owned()),
        ("[ALERT_TRIGGERED_OR_RESOLVED]", state),
        ("[ALERT_DESCRIPTION]", each("labels.description")),
        ("[ENDPOINT_NAME]", each("name")),
        ("[ENDPOINT_GROUP]", each("group")),
        ("[ENDPOINT_URL]", each("address")),
        ("[RESULT_ERRORS]", each("detail")),
        ("[RESULT_CONDITIONS]", each("reason")),
    ] {
        body = body.replace(placeholder, &template);
    }

    channel.put("body", Node::Text(body));
    sink.warn("one request can now cover several targets; check it with 'roundsman alert test'");
}
