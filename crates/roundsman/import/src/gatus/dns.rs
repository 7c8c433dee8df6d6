//! Converts DNS endpoints. For Gatus, `[BODY]` is the last record of the response.

use super::body;
use super::condition::{Condition, Conditions, Function, Operator, Subject};
use super::glob::Style;
use crate::builder::{Entry, Keys, Message, Node};
use crate::input::Input;

const CODES: [&str; 6] = [
    "NOERROR", "NXDOMAIN", "REFUSED", "SERVFAIL", "NOTIMP", "FORMERR",
];

/// The settings of a `dns` probe that queries `server`.
pub(super) fn probe(
    query: Input<'_>,
    server: &str,
    conditions: &mut Conditions,
    entry: &mut Entry,
) -> Keys {
    let kind = query.get("query-type").text().unwrap_or_default();
    let mut probe = Keys::default();
    probe.put_text("name", query.get("query-name").text());
    probe.put("type", Node::text(&*kind));
    probe.put("server", Node::text(server));

    let mut on_code = conditions.take(Subject::Rcode);
    for unknown in on_code.extract_if(.., |it| it.has_variable()) {
        unknown.drop_from(entry);
    }
    let on_body = conditions.take(Subject::Body);
    let accepts = |code: &&str| on_code.iter().all(|it| it.holds(code));
    let codes: Vec<&str> = CODES.into_iter().filter(accepts).collect();
    let accepts_empty = on_body.iter().all(Condition::holds_if_unset);

    let mut expect = Keys::default();
    match codes[..] {
        [] => entry.pause("no supported response code satisfies its conditions"),
        ["NOERROR", ref others @ ..] if accepts_empty && on_body.iter().any(requires_empty) => {
            expect.put("absent", Node::plain(true));
            let warn = if others.contains(&"NXDOMAIN") {
                Entry::warn
            } else {
                Entry::warn_weaker
            };
            warn(
                entry,
                "the check passes for NXDOMAIN and for a CNAME without records, and fails for \
                 other errors",
            );
        }
        ["NOERROR", ..] => {
            if accepts_empty {
                entry.warn("Gatus passes without records, but the imported check then fails");
            }
            records(&mut expect, &kind, &on_body, entry);
        }
        [code, ..] if accepts_empty => {
            expect.put("code", Node::text(code));
            if codes.len() > 1 {
                entry.warn(Message::new(
                    "the imported check accepts only the response code {}",
                    [Message::words(code)],
                ));
            }
        }
        _ => entry.pause("its conditions require both an error and a record"),
    }

    probe.put("expect", expect.map());
    probe
}

fn requires_empty(it: &Condition) -> bool {
    match it.function {
        Function::Len => body::lengths(it) == Some((0, Some(0))),
        Function::Has => !it.compares("true"),
        Function::Value => it.operator == Operator::Equal && it.literal.is_empty(),
    }
}

fn records(expect: &mut Keys, kind: &str, conditions: &[Condition], entry: &mut Entry) {
    let (start, end) = match kind {
        // Gatus omits the preference and the quotes.
        "MX" => (r"^\d+ ", "$"),
        "TXT" => ("^\"?", "\"?$"),
        _ => ("^", "$"),
    };
    let style = Style {
        start,
        end,
        ..Style::VALUE
    };

    let is_plain = matches!(kind, "A" | "AAAA" | "CNAME" | "NS" | "PTR");
    let mut matches = Vec::new();
    let mut not_matches = Vec::new();

    for it in conditions {
        let text = &it.text;
        let is_literal = it.glob().is_none() && it.choices().len() == 1;
        // Gatus compares a name with its final dot, whereas `records` ignores the dot.
        let lacks_dot = matches!(kind, "CNAME" | "NS" | "PTR") && !it.literal.ends_with('.');
        match (it.function, it.operator) {
            // The probe always requires a record.
            (Function::Len, _) if matches!(body::lengths(it), Some((0 | 1, None))) => {}
            (Function::Has, _) if it.compares("true") => {}
            (Function::Value, Operator::Equal)
                if is_plain && is_literal && !expect.has("records") =>
            {
                expect.put("records", Node::List(vec![Node::text(it.choices()[0])]));
                entry.warn(Message::new(
                    "{} now requires the only record, not the last record",
                    [Message::value(text)],
                ));
                if lacks_dot {
                    entry.warn(Message::new(
                        "{} no longer needs the name's final dot",
                        [Message::value(text)],
                    ));
                }
            }
            _ if !is_plain && !matches!(kind, "MX" | "TXT") => it.drop_from(entry),
            _ => match body::regex(it, style, entry) {
                Some((regex, true)) => {
                    matches.push(regex);
                    entry.warn_weaker(Message::new(
                        "{} now passes if any one record matches",
                        [Message::value(text)],
                    ));
                }
                Some((regex, false)) => {
                    not_matches.push(regex);
                    entry.warn(Message::new(
                        "{} now applies to each record",
                        [Message::value(text)],
                    ));
                }
                None => it.drop_from(entry),
            },
        }
    }

    expect.put("matches", Node::texts(matches));
    expect.put("not_matches", Node::texts(not_matches));
}
