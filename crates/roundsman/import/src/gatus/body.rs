//! Converts conditions on `[BODY]` to the rules of `expect.body`.
//!
//! Where the rules cannot be exact, they are stricter than the condition and cause a warning.

use super::condition::{Bound, Condition, Function, Operator, Subject, duration, integer};
use super::glob::{self, Style};
use crate::builder::{Entry, Keys, Message, Node};

/// A smaller `len([BODY])` is assumed to count items, and a larger one bytes.
const ITEMS_MAX: i64 = 31;
/// The largest number of bytes that a regex can count within its size limit.
const BYTES_MAX: i64 = 30_000;

#[derive(Default)]
struct Rules {
    matches: Vec<String>,
    not_matches: Vec<String>,
    json: Vec<Node>,
}

/// The value of `expect.body`.
pub(super) fn convert(conditions: &[Condition], entry: &mut Entry) -> Node {
    let mut rules = Rules::default();
    for condition in conditions {
        let converted = match condition.subject {
            Subject::Body => rules.whole(condition, entry),
            _ => json_path(&condition.path).and_then(|path| rules.value(&path, condition, entry)),
        };
        if converted.is_none() {
            condition.drop_from(entry);
        }
    }
    rules.matches.dedup();
    let mut keys = Keys::default();
    keys.put("matches", Node::texts(rules.matches));
    keys.put("not_matches", Node::texts(rules.not_matches));
    keys.put("json", Node::List(rules.json));
    keys.map()
}

/// For a condition on the whole text: a regex, and whether the text must match it.
pub(super) fn regex(it: &Condition, style: Style, entry: &mut Entry) -> Option<(String, bool)> {
    match it.function {
        Function::Value if matches!(it.operator, Operator::Equal | Operator::NotEqual) => {
            let is_wanted = it.operator == Operator::Equal;
            let skips_slashes = !is_wanted;
            let regex = match it.glob() {
                Some(pattern) => glob::regex(
                    pattern,
                    Style {
                        skips_slashes,
                        ..style
                    },
                )?,
                None => glob::literals(&it.choices(), style),
            };
            if it.has_variable() {
                entry.warn_weaker(Message::new(
                    "the variable in {} is now read as a regex",
                    [Message::value(&it.text)],
                ));
            }
            Some((regex, is_wanted))
        }
        Function::Has => Some((r"\S".to_owned(), presence(it)?)),
        Function::Value | Function::Len => None,
    }
}

/// Whether `has(…)` must be true.
fn presence(it: &Condition) -> Option<bool> {
    let is_wanted = it.compares("true");
    (is_wanted != it.compares("false")).then_some(is_wanted)
}

/// The range of lengths that satisfy a condition on `len(…)`.
pub(super) fn lengths(it: &Condition) -> Option<(i64, Option<i64>)> {
    match (it.bound(), it.operator) {
        (Some(Bound::AtLeast(least)), _) => Some((least.max(0), None)),
        (Some(Bound::AtMost(most)), _) => (most >= 0).then_some((0, Some(most))),
        (None, Operator::Equal) => {
            let length = integer(&it.literal).filter(|length| *length >= 0)?;
            Some((length, Some(length)))
        }
        (None, Operator::NotEqual) if it.literal == "0" => Some((1, None)),
        (None, _) => None,
    }
}

fn stricter(entry: &mut Entry, it: &Condition, case: &str) {
    let text = &it.text;
    entry.warn(Message::new(
        "Gatus can pass {} if {}, but the imported check then fails",
        [Message::value(text), Message::words(case)],
    ));
}

impl Rules {
    fn rule(&mut self, path: &str, comparison: &str, value: Node) {
        let path = ("path".to_owned(), Node::text(path));
        self.json
            .push(Node::Map(vec![path, (comparison.to_owned(), value)]));
    }

    /// Requires that a JSONPath filter expression is true, or false.
    fn filter(&mut self, expression: &str, is_wanted: bool) {
        let comparison = if is_wanted { "exists" } else { "absent" };
        self.rule(&format!("$[?{expression}]"), comparison, Node::plain(true));
    }

    /// Requires that an expression about `path` is false, which it is if the value is missing.
    fn forbid(&mut self, path: &str, expression: &str) {
        // Gatus applies a name to a body that is not an object by using the whole body.
        if path.starts_with("$.") || path.starts_with("$['") {
            self.matches.push(r"^\s*\{".to_owned());
        }
        self.filter(expression, false);
    }

    fn whole(&mut self, it: &Condition, entry: &mut Entry) -> Option<()> {
        if it.function == Function::Len {
            return self.whole_length(it, entry);
        }
        if it.function == Function::Value && it.bound().is_some() {
            self.order("$", it, entry)?;
            // For Gatus, a number in quotes is not a number.
            self.not_matches.push("\"".to_owned());
            return Some(());
        }
        match regex(it, Style::BODY, entry)? {
            (regex, true) => self.matches.push(regex),
            (regex, false) => self.not_matches.push(regex),
        }
        Some(())
    }

    /// Gatus counts the items of a body that is a JSON array without surrounding whitespace, and
    /// the bytes of any other body.
    fn whole_length(&mut self, it: &Condition, entry: &mut Entry) -> Option<()> {
        const EMPTY: &str = r"^(\[[ \t\r\n]*\])?$";
        const ARRAY: &str = r"(?s)^\[.*\]$";

        let (least, most) = lengths(it)?;
        match (least, most, most.unwrap_or(least)) {
            (0, None, _) => {}
            (1, None, _) => self.not_matches.push(EMPTY.to_owned()),
            (0, Some(0), _) => self.matches.push(EMPTY.to_owned()),
            (.., ..=ITEMS_MAX) => {
                if least > 0 {
                    self.rule(&format!("$[{}]", least - 1), "exists", Node::plain(true));
                }
                if let Some(most) = most {
                    self.matches.push(ARRAY.to_owned());
                    self.rule(&format!("$[{most}]"), "absent", Node::plain(true));
                }
                stricter(
                    entry,
                    it,
                    "it counts bytes because the body is not just a JSON array",
                );
            }
            (.., ..=BYTES_MAX) => {
                self.matches.push(match most {
                    Some(most) => format!("(?s-u)^.{{{least},{most}}}$"),
                    None => format!("(?s-u)^.{{{least}}}"),
                });
                self.not_matches.push(ARRAY.to_owned());
                stricter(
                    entry,
                    it,
                    "it counts items because the body is a JSON array",
                );
                let text = &it.text;
                entry.warn_weaker(Message::new(
                    "{} counts bytes after decoding, which lengthens a binary body",
                    [Message::value(text)],
                ));
            }
            _ => return None,
        }
        Some(())
    }

    fn value(&mut self, path: &str, it: &Condition, entry: &mut Entry) -> Option<()> {
        match (it.function, it.operator) {
            // For Gatus, a null is a missing value.
            (Function::Has, _) if presence(it)? => {
                self.rule(path, "not_equals", Node::plain("null"))
            }
            (Function::Has, _) => {
                self.forbid(path, &format!("{path} && {path} != null"));
                stricter(entry, it, "the body is not a JSON object");
            }
            (Function::Len, _) => self.length(path, it, entry)?,
            (Function::Value, Operator::Equal | Operator::NotEqual) => match it.glob() {
                Some(pattern) => self.pattern(path, pattern, it, entry)?,
                None => self.equality(path, it, entry)?,
            },
            (Function::Value, _) => self.order(path, it, entry)?,
        }
        Some(())
    }

    fn length(&mut self, path: &str, it: &Condition, entry: &mut Entry) -> Option<()> {
        match lengths(it)? {
            (0, None) => return Some(()),
            (1, None) => {
                for empty in ["null", "[]", "\"\""] {
                    self.rule(path, "not_equals", Node::plain(empty));
                }
            }
            (least, None) => self.filter(&format!("length({path}) >= {least}"), true),
            (least, Some(most)) => {
                let sign = if least == most { "==" } else { "<=" };
                self.filter(&format!("length({path}) {sign} {most}"), true);
                // Gatus counts the bytes of an object or a string, which can exceed `length`.
                self.rule(path, "matches", Node::text(r"^(\[|[[:ascii:]&&[^{]]*$)"));
            }
        }
        if it.holds_if_unset() {
            stricter(entry, it, "the value is missing");
        }
        Some(())
    }

    fn pattern(&mut self, path: &str, glob: &str, it: &Condition, entry: &mut Entry) -> Option<()> {
        let (regex, is_wanted) = regex(it, Style::VALUE, entry)?;
        if !is_wanted {
            self.forbid(path, &format!("search({path}, {})", quoted(&regex)));
            let text = &it.text;
            entry.warn_weaker(Message::new(
                "the condition {} now applies only to a string",
                [Message::value(text)],
            ));
            return Some(());
        }
        self.rule(path, "matches", Node::Text(regex));
        if it.holds_if_unset() {
            stricter(entry, it, "the value is missing");
        } else if it.compares("null") || glob.contains("${") {
            self.rule(path, "not_equals", Node::plain("null"));
        }
        Some(())
    }

    fn equality(&mut self, path: &str, it: &Condition, entry: &mut Entry) -> Option<()> {
        let choices = it.choices();
        let is_wanted = it.operator == Operator::Equal;
        let is_nested = |text: &str| text.starts_with(['[', '{']);
        let is_text = |text: &str| text.parse::<f64>().is_err() && integer(text).is_none();

        match (&choices[..], is_wanted) {
            (&[empty @ ("[]" | "{}")], true) => self.rule(path, "equals", Node::plain(empty)),
            (&[empty @ ("[]" | "{}")], false) => {
                self.rule(path, "not_equals", Node::plain(empty));
                stricter(entry, it, "the value is missing");
            }
            _ if choices.iter().any(|text| is_nested(text)) => return None,
            // A string also equals a number with the same value.
            (&[one], true) if one.parse::<bool>().is_err() && (is_text(one) || is_printed(one)) => {
                self.rule(path, "equals", Node::text(one));
            }
            _ if it.has_variable() => return None,
            (_, true) if choices.iter().all(|text| is_text(text) && *text != "null") => {
                let regex = glob::literals(&choices, Style::VALUE);
                self.rule(path, "matches", Node::Text(regex));
            }
            _ => {
                let mut values: Vec<String> = choices.iter().map(|text| quoted(text)).collect();
                // Outside of `any`, Gatus compares integers by value.
                let decimal = integer(&it.literal).map(|number| number.to_string());
                let decimal = decimal.filter(|decimal| *decimal != it.literal);
                values.extend(decimal.as_deref().map(quoted));
                let bare = choices.iter().copied().chain(decimal.as_deref());
                let bare = bare.filter(|text| is_printed(text) || text.parse::<bool>().is_ok());
                values.extend(bare.map(str::to_owned));
                let tests: Vec<String> =
                    values.iter().map(|it| format!("{path} == {it}")).collect();
                if is_wanted {
                    self.filter(&tests.join(" || "), true);
                } else {
                    self.forbid(path, &tests.join(" || "));
                    stricter(entry, it, "the body is not a JSON object");
                }
            }
        }
        Some(())
    }

    fn order(&mut self, path: &str, it: &Condition, entry: &mut Entry) -> Option<()> {
        if duration(&it.literal).is_some() {
            return None;
        }

        // Gatus removes the fraction, which rounds toward zero.
        let (comparison, limit) = match it.bound() {
            Some(Bound::AtLeast(least @ 1..)) => ("at_least", least),
            Some(Bound::AtLeast(least)) => ("greater", least.saturating_sub(1)),
            Some(Bound::AtMost(most @ 0..)) => ("less", most.saturating_add(1)),
            Some(Bound::AtMost(most)) => ("at_most", most),
            None => {
                let comparison = match it.operator {
                    Operator::AtMost => "at_most",
                    Operator::AtLeast => "at_least",
                    Operator::Greater => "greater",
                    Operator::Less | Operator::Equal | Operator::NotEqual => "less",
                };
                self.rule(path, comparison, Node::text(&*it.literal));
                let text = &it.text;
                entry.warn_weaker(Message::new(
                    "the condition {} no longer rounds to integers",
                    [Message::value(text)],
                ));
                return Some(());
            }
        };

        self.rule(path, comparison, Node::plain(limit));
        if it.compares("0") {
            stricter(entry, it, "the value is missing or not a number");
        }
        Some(())
    }
}

/// Whether Go prints a JSON number as `text`. It prints 1.0 as `1` and a million as `1e+06`.
fn is_printed(text: &str) -> bool {
    text.parse::<f64>().is_ok_and(|number| {
        number.to_string() == text && (number == 0.0 || (1e-4..1e6).contains(&number.abs()))
    })
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'"))
}

/// Converts a path such as `.a.b[0]` to JSONPath.
pub(super) fn json_path(path: &str) -> Option<String> {
    let mut converted = "$".to_owned();
    for (at, part) in path
        .strip_prefix('.')
        .unwrap_or(path)
        .split('.')
        .enumerate()
    {
        let (name, indexes) = part.split_at(part.find('[').unwrap_or(part.len()));
        let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        match name {
            "" if at == 0 && !indexes.is_empty() => {}
            "" => return None,
            _ if is_word && !name.starts_with(|c: char| c.is_ascii_digit()) => {
                converted.push_str(&format!(".{name}"));
            }
            _ => converted.push_str(&format!("[{}]", quoted(name))),
        }

        for index in indexes.split_inclusive(']') {
            let index: u32 = index.strip_prefix('[')?.strip_suffix(']')?.parse().ok()?;
            converted.push_str(&format!("[{index}]"));
        }
    }
    Some(converted)
}
