//! Converts a suite of HTTP endpoints to the steps of an `http_steps` probe.

use std::collections::HashMap;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::body::json_path;
use super::endpoint::{self, Span, TIMEOUT};
use crate::builder::{Entry, Harm, Keys, Message, Node};
use crate::input::Input;

/// Gatus' default interval of a suite, in milliseconds.
pub(super) const INTERVAL: u64 = 600_000;

/// A placeholder of Gatus, or text that a step would take for a capture.
static SPECIAL: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\[CONTEXT\]\.([A-Za-z0-9_.-]+)|\(\((!*\w+)\)\)").expect("the regex is valid")
});

/// The text that replaces each `[CONTEXT].path`: an initial value, or a reference to a capture.
#[derive(Default)]
struct Context(HashMap<String, String>);

impl Context {
    fn read(&mut self, prefix: &str, values: Input<'_>) {
        for (key, value) in values.entries() {
            let path = format!("{prefix}{key}");
            self.read(&format!("{path}."), value);
            self.0.extend(value.string().map(|text| (path, text)));
        }
    }

    /// Leaves an unknown placeholder as it is.
    fn fill(&self, text: &str) -> String {
        let filled = SPECIAL.replace_all(text, |found: &Captures<'_>| match found.get(1) {
            Some(path) => self
                .0
                .get(path.as_str())
                .map_or(&found[0], |it| it)
                .to_owned(),
            None => format!("((!{}))", &found[2]),
        });
        filled.into_owned()
    }
}

/// Returns the steps and the sum of their timeouts, or `None` if a step is not supported.
pub(super) fn steps(suite: Input<'_>, target: &mut Entry) -> Option<(Node, Span)> {
    let mut context = Context::default();
    context.read("", suite.get("context"));

    let endpoints = suite.get("endpoints").items();
    let mut steps = Vec::new();
    let mut total = 0_u64;
    for (at, &input) in endpoints.iter().enumerate() {
        let name = input.get("name").text().unwrap_or_default();
        let url = context.fill(&input.get("url").text().unwrap_or_default());
        let mut own = Entry::default();
        let probe = endpoint::probe(input, &url, true, &mut own).filter(|it| it.kind == "http");
        let Some(mut probe) = probe else {
            let message = Message::new(
                "left out because its step {} is not an HTTP request",
                [Message::quoted(name)],
            );
            target.warnings = vec![message.into()];
            return None;
        };

        for key in ["headers", "body"] {
            probe.keys.rewrite(key, &|text| context.fill(text));
        }
        if format!("{:?}", probe.keys).contains("[CONTEXT].") {
            own.pause("it uses a context value that is not set or cannot be captured");
        }
        let captures = captures(input, &endpoints[at + 1..], &mut context);
        probe.keys.put("capture", captures.map());
        probe.keys.put_first("name", Node::text(&*name));
        if input.get("always-run").is_true() {
            own.warn("it no longer runs after a failed step");
        }

        // The suite's settings replace these.
        input.irrelevant(&["interval", "group"]);
        for mut warning in own.warnings {
            // The target gets its own warning about a pause, which is the one to rank high.
            if warning.harm == Harm::LostCheck {
                warning.harm = Harm::Changed;
            }
            target.warn(warning.within(Message::new("step {}", [Message::quoted(&name)])));
        }
        if own.is_unusable && !target.is_unusable {
            target.pause(Message::new(
                "its step {} cannot be converted",
                [Message::quoted(name)],
            ));
        }

        total = total.saturating_add(match probe.timeout {
            Span::Millis(millis) => millis,
            Span::Variable(_) => TIMEOUT,
        });
        steps.push(probe.keys.map());
    }

    let limit = suite.get("timeout").parse(config_reader::quantity::millis);
    Some((
        Node::List(steps),
        Span::Millis(total.min(limit.unwrap_or(300_000))),
    ))
}

/// Captures the stored values that `later` steps use. A missing capture fails a check, whereas
/// Gatus fails only when it uses the value.
fn captures(step: Input<'_>, later: &[Input<'_>], context: &mut Context) -> Keys {
    let mut captures = Keys::default();
    for (path, placeholder) in step.get("store").pairs() {
        context.0.remove(&path);
        let reference = format!("[CONTEXT].{path}");
        let uses = |step: &Input<'_>| {
            let sent = ["url", "headers", "body"].map(|key| step.get(key).peek().to_string());
            sent.iter().any(|text| text.contains(&reference))
        };
        let source = match placeholder.trim().strip_prefix("[BODY]") {
            Some("") => Some(("regex", r"(?s)\S(?:.*\S)?".to_owned())),
            Some(path) => json_path(path).map(|path| ("json", path)),
            None => None,
        };
        if let Some((key, source)) = source.filter(|_| later.iter().any(uses)) {
            let name = path.replace(['.', '-'], "_");
            captures.put(&name, Node::single(key, Node::Text(source)));
            context.0.insert(path, format!("(({name}))"));
        }
    }
    captures
}
