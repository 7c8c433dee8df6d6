//! Imports a Gatus config: endpoints, suites, alerts and maintenance windows.

mod alerts;
mod body;
mod condition;
mod dns;
mod domain;
mod endpoint;
mod glob;
mod http;
mod intent;
mod load;
mod page;
mod suite;
mod switch;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::HashMap;

use config_reader::error::ConfigError;
use net::text::encode_segment;

use crate::builder::{
    Builder, Entry, Keys, Message, Node, Page, Taken, Warning, check_section, unique_name,
};
use crate::domain::Domains;
use crate::file_error;
use crate::input::{Document, Input};
use crate::summary::Noun;
use alerts::Providers;
use endpoint::{INTERVAL, Span, TIMEOUT};
pub(crate) use load::{Loaded, load, load_text};
use switch::Switch;
pub(crate) use variables::fill_variables;

/// The keys that list checks.
pub(crate) const LISTS: [&str; 3] = ["endpoints", "external-endpoints", "suites"];

/// The differences that cannot hide an outage, each with the keys of the targets that it concerns.
const STRICTER: [(&[&str], &str); 5] = [
    (
        &["url"],
        "HTTP checks connect directly. If Gatus runs with HTTP_PROXY, set 'proxy' in each of them.",
    ),
    (
        &["url"],
        "HTTP checks follow at most 10 redirects, and fail on a truncated body.",
    ),
    (
        &["latency"],
        "'latency' includes the time to read the body.",
    ),
    (
        &["url", "cert_valid_for"],
        "'cert_valid_for' applies to the certificate of each redirect too.",
    ),
    (
        &["matches"],
        "Unlike pat(), 'matches' does not ignore additional slashes in the response.",
    ),
];

/// The differences by which a check tolerates more than Gatus in rare cases.
const LENIENT: [(&[&str], &str); 4] = [
    (
        &["url", "cert_valid_for"],
        "unlike [CERTIFICATE_EXPIRATION], 'cert_valid_for' accepts a redirect from HTTPS to HTTP",
    ),
    (
        &["expect", "body"],
        "a body is matched after its charset is decoded and its byte order mark is removed",
    ),
    (
        &["json"],
        "JSON rules can differ from Gatus if the body has an unexpected structure, such as an \
         array in place of a string",
    ),
    (&["icmp"], crate::PING_NOTE),
];

/// A further such difference, for endpoints with headers of their own.
const HEADERS_NOTE: &str = "HTTP checks do not send their headers along a redirect to another host; \
    check the final URL instead";

pub(crate) fn import(config: Loaded) -> Result<Builder, Vec<ConfigError>> {
    let document = Document::new(config.file, config.sections.into());
    let mut builder = crate::convert(&[document], convert)?;
    for warning in config.warnings {
        builder.skip(warning);
    }
    Ok(builder)
}

/// The keys of a maintenance window, and the variable that switches it on.
type Window = (Keys, Option<String>);

struct Importer<'a> {
    builder: Builder,
    providers: Providers<'a>,
    names: Taken,
    domains: Domains,
    /// The maintenance windows of endpoints, each with the names of its targets.
    windows: Vec<(Window, Vec<String>)>,
    /// The position of each in `windows`.
    window_positions: HashMap<Window, usize>,
    page: Option<Page>,
    has_headers: bool,
}

fn convert(documents: &[Document]) -> Result<Builder, Vec<ConfigError>> {
    let file = documents[0].file();
    let root = documents[0].root();
    let lists = LISTS.map(|key| root.get(key));
    if !lists.iter().any(|list| list.peek().is_array()) {
        let message = "not a Gatus config: the list 'endpoints' is missing";
        return Err(file_error(file, message));
    }

    let mut builder = Builder::with_variables();
    builder.noun = Noun::Endpoint;
    builder.has_routing = true;
    let mut importer = Importer {
        page: page::read(root, &mut builder),
        builder,
        has_headers: false,
        providers: Providers::new(root.get("alerting")),
        names: Taken::default(),
        domains: Domains::default(),
        windows: Vec::new(),
        window_positions: HashMap::new(),
    };

    let converters = [Importer::endpoint, Importer::external, Importer::suite];
    for (list, convert) in lists.into_iter().zip(converters) {
        for input in list.items() {
            if !importer.domains(input) {
                importer.add(input, convert);
            }
        }
    }

    let has_headers = importer.has_headers;
    let mut builder = importer.finish(root);
    settings(root, &mut builder);

    for (keys, difference) in STRICTER {
        if builder.uses(keys) {
            builder.comment(difference);
        }
    }
    if has_headers && builder.uses(&["url"]) {
        builder.warn_general(HEADERS_NOTE);
    }
    for (keys, difference) in LENIENT {
        if builder.uses(keys) {
            builder.warn_general(difference);
        }
    }
    Ok(builder)
}

/// Converts the settings that do not belong to an endpoint.
fn settings(root: Input<'_>, builder: &mut Builder) {
    let mut defaults = Keys::default();
    defaults.put("interval", Span::Millis(INTERVAL).node());
    defaults.put("timeout", Span::Millis(TIMEOUT).node());
    // Gatus shows the latest result. Only its alerts have thresholds.
    defaults.put("fall", Node::plain(1));
    defaults.put("rise", Node::plain(1));
    builder.section("defaults", defaults.map());
    root.irrelevant(&["debug", "metrics", "concurrency"]);
    root.irrelevant(&["disable-monitoring-lock", "skip-invalid-config-update"]);
    let storage = root.get("storage");
    storage.irrelevant(&["type", "path", "caching"]);
    storage.irrelevant(&["maximum-number-of-results", "maximum-number-of-events"]);
    root.get("web")
        .irrelevant(&["address", "port", "read-buffer-size"]);
    connectivity(root.get("connectivity").get("checker"), builder);
    if root.get("remote").exists() {
        root.get("remote").skip_all();
        builder.skip_key("'remote' (import the configs of the other instances too)");
    }
}

/// Both tools test their own network with a TCP connection to this server.
fn connectivity(checker: Input<'_>, builder: &mut Builder) {
    let Some(server) = checker.get("target").text() else {
        return;
    };
    checker.irrelevant(&["interval"]);
    let node = Node::single("uplink", Node::List(vec![Node::Text(server)]));
    match check_section("node", &node) {
        Ok(()) => {
            builder.comment("'node.uplink' replaces 'connectivity'. Add a second server, in case this one fails.");
            builder.section("node", node);
        }
        Err(why) => builder.skip_key(Message::new(
            "'connectivity' ({}; set 'node.uplink' by hand)",
            [why],
        )),
    }
}

impl<'a> Importer<'a> {
    /// Adds the sinks, the maintenance windows and the status page.
    fn finish(self, root: Input<'_>) -> Builder {
        let mut builder = self.builder;
        self.domains.finish(&mut builder);
        builder.sinks = self.providers.finish();
        builder.page = self.page;
        let mut everywhere = Entry::named("maintenance");
        let window = window(root.get("maintenance"), &mut everywhere);
        (everywhere.keys, everywhere.condition) = window.unwrap_or_default();
        if !everywhere.keys.is_empty() || !everywhere.warnings.is_empty() {
            everywhere.covers = builder.targets.iter().map(|it| it.name.clone()).collect();
            builder.windows.push(everywhere);
        }
        for (own, targets) in self.windows {
            let mut window = Entry::named("maintenance");
            (window.keys, window.condition) = own;
            window.covers = targets;
            builder.windows.push(window);
        }
        builder
    }

    /// Adds a target, with the keys that all types of endpoint share.
    fn add(&mut self, input: Input<'a>, convert: fn(&mut Self, Input<'a>, &mut Entry)) {
        let mut target = Entry::named(input.get("name").text().unwrap_or_default());
        target.group = input.get("group").text();
        target.name = unique_name(&mut self.names, &target);
        convert(self, input, &mut target);

        if !target.keys.is_empty() {
            let enabled = Switch::read(input.get("enabled"));
            match &enabled {
                _ if target.keys.has("paused") => {}
                Switch::On => {}
                Switch::Off => target.keys.put("paused", Node::plain(true)),
                Switch::Variable(text) => target.keys.put("enabled", Node::text(&**text)),
            }

            let steps = input.peek()["endpoints"].as_array().into_iter().flatten();
            let mut requests = steps.chain([input.peek()]);
            self.has_headers |= requests.any(|it| !it["headers"].is_null());
            for (name, value) in input.get("extra-labels").pairs() {
                if name == "status_page" {
                    target.warn_about_public_label();
                } else {
                    target.label(&name, value);
                }
            }

            if let Some(page) = &mut self.page {
                page::publish(page, &mut target, enabled);
            }

            for own in input.get("maintenance-windows").items() {
                let Some(keys) = window(own, &mut target) else {
                    continue;
                };
                let at = *self
                    .window_positions
                    .entry(keys.clone())
                    .or_insert_with(|| {
                        self.windows.push((keys, Vec::new()));
                        self.windows.len() - 1
                    });
                let (_, targets) = &mut self.windows[at];
                targets.push(target.name.clone());
            }
        }

        target.report_unread(input);
        self.builder.targets.push(target);
    }

    fn endpoint(&mut self, input: Input<'a>, target: &mut Entry) {
        let url = input.get("url").text().unwrap_or_default();
        let Some(probe) = endpoint::probe(input, &url, false, target) else {
            return;
        };
        target
            .keys
            .put_first(probe.kind, probe.keys.short("address"));
        let interval = Span::read(input.get("interval")).unwrap_or(Span::Millis(INTERVAL));
        endpoint::schedule(
            interval.clone(),
            probe.timeout,
            probe.latency.as_ref(),
            target,
        );
        self.providers
            .route(&input.get("alerts").items(), Some(&interval), target);
    }

    fn external(&mut self, input: Input<'a>, target: &mut Entry) {
        let name = encode_segment(&target.name);
        let mut push = Keys::default();
        let every = Span::read(input.get("heartbeat").get("interval"));

        let remedy = Message::new(
            "send its results to {}",
            [Message::value(format!("/v1/push/{name}"))],
        );
        match every {
            Some(_) => target.warn(Warning::action(remedy)),
            // Nothing would reveal that the job still reports to Gatus.
            None => target.warn_weaker(Message::new(
                "{}; it has no heartbeat interval, so missing results cause no alert",
                [remedy],
            )),
        }

        let short = match every {
            Some(Span::Millis(millis @ ..INTERVAL)) => Some(millis),
            _ => None,
        };
        // Without a heartbeat interval, Gatus keeps the last result. This is the longest period.
        push.put(
            "every",
            every.map_or_else(|| Node::plain("400d"), |every| every.node()),
        );
        let token = input.get("token").text();
        if token.is_none() {
            target.warn(Warning::missing_token());
        }
        push.put_text("token", token);
        target.keys.put("push", push.short("every"));

        // A node evaluates the deadline once per interval, and Gatus once per heartbeat interval.
        if let Some(millis) = short {
            let timeout = Span::Millis(millis.min(TIMEOUT));
            endpoint::schedule(Span::Millis(millis), timeout, None, target);
        }

        self.providers
            .route(&input.get("alerts").items(), None, target);
    }

    fn suite(&mut self, input: Input<'a>, target: &mut Entry) {
        let Some((steps, timeout)) = suite::steps(input, target) else {
            target.keys = Keys::default();
            return input.skip_all();
        };
        target.warn("its steps now share their cookies and their alerts");
        target.keys.put_first("http_steps", steps);
        let interval = Span::read(input.get("interval")).unwrap_or(Span::Millis(suite::INTERVAL));
        endpoint::schedule(interval.clone(), timeout, None, target);
        let steps = input.get("endpoints").items().into_iter();
        let alerts = Vec::from_iter(steps.flat_map(|step| step.get("alerts").items()));
        self.providers.route(&alerts, Some(&interval), target);
    }
}

/// Converts a maintenance window, which starts at a fixed time daily or on some weekdays.
fn window(input: Input<'_>, entry: &mut Entry) -> Option<Window> {
    const DAYS: [&str; 7] = [
        "Sunday",
        "Monday",
        "Tuesday",
        "Wednesday",
        "Thursday",
        "Friday",
        "Saturday",
    ];

    let enabled = Switch::read(input.get("enabled"));
    if !input.exists() || enabled == Switch::Off {
        input.skip_all();
        return None;
    }

    let start = input.get("start").parse(|text| {
        let (hour, minute) = text.split_once(':')?;
        hour.parse::<u8>().ok().zip(minute.parse::<u8>().ok())
    });
    let day = |day: Input<'_>| {
        let number = day.parse(|text| DAYS.iter().position(|it| it.eq_ignore_ascii_case(text)));
        number.map(|number| number.to_string())
    };
    let days: Option<Vec<String>> = input.get("every").items().into_iter().map(day).collect();
    // Without this check, days that cannot be read would silence every day.
    let days =
        days.filter(|_| input.get("every").peek().is_array() || !input.get("every").exists());

    let (Some((hour, minute)), Some(days), Some(duration)) =
        (start, days, Span::read(input.get("duration")))
    else {
        entry.warn("a maintenance window is left out because its times cannot be read");
        input.skip_all();
        return None;
    };

    let days = if days.is_empty() {
        "*".to_owned()
    } else {
        days.join(",")
    };
    let mut keys = Keys::default();
    keys.put("cron", Node::text(format!("{minute} {hour} * * {days}")));
    keys.put("for", duration.node());
    keys.put_text("zone", input.get("timezone").text());
    Some((keys, enabled.variable()))
}
