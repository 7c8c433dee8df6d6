//! Converts the `tcp` prober and its `query_response`.

use std::collections::BTreeSet;

use super::{Request, regex};
use crate::builder::{Entry, Keys, Message, Node};
use crate::input::Input;

/// PostgreSQL's SSLRequest message in Base64.
const POSTGRES: &str = "AAAACATSFi8=";

/// `binary` holds the values that are Base64 instead of text.
pub(super) fn tcp(
    request: Request<'_>,
    binary: &BTreeSet<String>,
    report: &mut Entry,
) -> Result<Keys, Message> {
    let settings = request.settings;
    let mut keys = Keys::default();
    keys.put_text("address", request.target.map(str::to_owned));

    let steps = settings.get("query_response").items();
    let upgrade = steps.iter().position(|step| step.get("starttls").is_true());
    let (before, after) = steps.split_at(upgrade.map_or(0, |at| at + 1));
    if upgrade.is_some() {
        let protocol = starttls(before).ok_or("the protocol before 'starttls' is not supported")?;
        keys.put("starttls", Node::text(protocol));
        report.warn(Message::new(
            "the steps before 'starttls' are replaced by the standard exchange for {}",
            [Message::words(protocol)],
        ));
    }

    let has_tls = settings.get("tls").is_true() || upgrade.is_some();
    request.put_tls(&mut keys, has_tls, request.hostname);
    keys.put("dialogue", Node::List(dialogue(after, binary, report)));
    request.put_family(&mut keys);
    Ok(keys)
}

/// Detects the STARTTLS protocol from the commands that are sent.
fn starttls(steps: &[Input<'_>]) -> Option<&'static str> {
    for step in steps {
        step.irrelevant(&["expect", "expect_bytes", "labels"]);
    }
    let commands = steps.iter().filter_map(|step| step.get("send").text());
    let commands = commands.collect::<Vec<_>>().join("\n").to_uppercase();
    let protocols = [
        ("EHLO", "smtp"),
        ("HELO", "smtp"),
        ("STLS", "pop3"),
        ("AUTH TLS", "ftp"),
        (" STARTTLS", "imap"),
        (&*POSTGRES.to_uppercase(), "postgres"),
    ]
    .map(|(command, protocol)| commands.contains(command).then_some(protocol));
    // XMPP's `<starttls/>` is inside a stream element.
    protocols
        .into_iter()
        .flatten()
        .next()
        .filter(|_| !commands.contains('<'))
}

fn dialogue(steps: &[Input<'_>], binary: &BTreeSet<String>, report: &mut Entry) -> Vec<Node> {
    let mut dialogue = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        // The labels only add a metric.
        step.irrelevant(&["labels"]);
        step.get("starttls").accept(&["false"]);

        let expect = regex(step.get("expect"));
        let send = step.get("send").text();
        let bytes = step.get("expect_bytes").text();
        let mut texts = send.iter().chain(&bytes);
        let is_binary = texts.any(|text| binary.iter().any(|it| text.starts_with(it)));
        let has_groups = expect.is_some() && send.as_ref().is_some_and(|it| it.contains('$'));

        let bytes = bytes.filter(|_| !is_binary);
        let bytes = bytes.map(|bytes| format!(r"\A{}", regex::escape(&bytes)));
        let patterns = expect.into_iter().chain(bytes);
        dialogue.extend(patterns.map(|it| Node::step("expect", it)));

        if is_binary || has_groups {
            let feature = if is_binary {
                "'!!binary'"
            } else {
                "captured groups"
            };
            report.warn_weaker(Message::new(
                "'query_response' is imported only up to its first use of {}",
                [Message::words(feature)],
            ));
            steps[index + 1..].iter().for_each(|step| step.skip_all());
            break;
        }

        // The exporter appends a newline to everything that it sends.
        dialogue.extend(send.map(|it| Node::step("send", format!("{it}\n"))));
    }
    dialogue
}
