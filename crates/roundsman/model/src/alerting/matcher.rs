//! Label matchers, shared by sinks, maintenance windows and silences.

use std::sync::Arc;

use super::kind::Kind;
use super::subject::Subject;
use crate::definition::Definition;

/// A condition on a label, as in Alertmanager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Matcher {
    pub name: Box<str>,
    /// The value or regular expression to compare with.
    pub value: Box<str>,
    /// Whether `value` is a regular expression for the whole label value.
    pub is_regex: bool,
    /// Whether the label must match `value`, as with `=` and `=~`. If `false`, the label must not match.
    pub is_equal: bool,
}

/// A function `(pattern, text)` that tests whether a regular expression matches the whole text. The agent
/// supplies it, because the pure crates have no regex engine. An invalid pattern matches nothing.
#[derive(Clone, Copy)]
pub struct Patterns(pub fn(&str, &str) -> bool);

impl Default for Patterns {
    fn default() -> Self {
        Self(|pattern, text| pattern == text)
    }
}

impl std::fmt::Debug for Patterns {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Patterns")
    }
}

/// All values compare as equal, because function pointers cannot be compared reliably.
impl PartialEq for Patterns {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
impl Eq for Patterns {}

/// Converts a label's name to the syntax of Prometheus and Alertmanager.
#[must_use]
pub fn label_name(name: &str) -> String {
    plain_name(name).collect()
}

fn plain_name(name: &str) -> impl Iterator<Item = char> {
    let needs_prefix = name.chars().next().is_none_or(|c| c.is_ascii_digit());
    let plain = name
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c } else { '_' });
    needs_prefix.then_some('_').into_iter().chain(plain)
}

/// The name of an alert in Alertmanager.
#[must_use]
pub const fn alert_name(subject: &Subject, kind: Kind) -> &'static str {
    match subject {
        Subject { is_zone: true, .. } => "ZoneUnreachable",
        Subject { is_node: true, .. } if !kind.is_fault() => "NodeDown",
        _ => kind.alert_name(),
    }
}

impl Matcher {
    #[must_use]
    pub fn equal(name: &str, value: &str) -> Self {
        Self {
            name: name.into(),
            value: value.into(),
            is_regex: false,
            is_equal: true,
        }
    }

    /// Whether the matcher matches an incident of a subject. A missing label counts as empty.
    #[must_use]
    pub fn holds(&self, subject: &Subject, kind: Kind, patterns: Patterns) -> bool {
        self.matches(Labels::of(subject, kind), patterns)
    }

    /// Whether the matcher would match an incident of this target.
    #[must_use]
    pub fn selects(&self, target: &Definition, kind: Kind, patterns: Patterns) -> bool {
        let labels = Labels {
            name: &target.name,
            title: target.title.as_deref(),
            group: target.group.as_deref(),
            own: &target.labels,
            is_node: false,
            is_zone: false,
            alert_name: kind.alert_name(),
        };
        self.matches(labels, patterns)
    }

    fn matches(&self, labels: Labels<'_>, patterns: Patterns) -> bool {
        let fits = |value: &str| {
            if self.is_regex {
                (patterns.0)(&self.value, value)
            } else {
                *self.value == *value
            }
        };
        labels.values(&self.name).any(fits) == self.is_equal
    }

    /// A substring that every matching label value must contain; empty if none is known.
    #[must_use]
    pub fn required_text(&self) -> &str {
        match (self.is_equal, self.is_regex) {
            (false, _) => "",
            (true, false) => &self.value,
            (true, true) => longest_literal(&self.value).unwrap_or(""),
        }
    }
}

/// The longest literal text in a regular expression, outside all parentheses. Returns `None` for syntax that
/// could make a match possible without that text, such as `(?i)` or a top-level alternation.
fn longest_literal(pattern: &str) -> Option<&str> {
    let mut longest = "";
    let mut rest = pattern;
    let mut depth = 0_usize;
    loop {
        let length = rest.find(|c| r"\.+*?()|[]{}^$".contains(c));
        let (run, tail) = rest.split_at(length.unwrap_or(rest.len()));
        let mut run = run.chars();
        // A quantifier makes the preceding character optional or repeated, so leave it out of the literal.
        if tail.starts_with(['+', '*', '?', '{']) {
            run.next_back();
        }

        if depth == 0 && run.as_str().len() > longest.len() {
            longest = run.as_str();
        }

        let Some((special, tail)) = tail.split_at_checked(1) else {
            return Some(longest);
        };
        rest = tail;
        match special {
            "|" if depth == 0 => return None,
            "(" if rest.starts_with('?') && !rest.starts_with("?:") => return None,
            "(" => depth += 1,
            ")" => depth = depth.checked_sub(1)?,
            "\\" => {
                rest =
                    rest.strip_prefix(|c: char| c.is_ascii_punctuation() || "dDsSwW".contains(c))?
            }
            "{" => {
                rest = rest
                    .trim_start_matches(|c: char| c.is_ascii_digit() || c == ',')
                    .strip_prefix('}')?
            }
            "[" => {
                let (class, tail) = rest.split_once(']')?;
                if matches!(class, "" | "^") || class.contains(['[', '\\']) {
                    return None;
                }
                rest = tail;
            }
            _ => {}
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Labels<'a> {
    name: &'a str,
    title: Option<&'a str>,
    group: Option<&'a str>,
    own: &'a [(Arc<str>, Arc<str>)],
    is_node: bool,
    is_zone: bool,
    alert_name: &'static str,
}

impl<'a> Labels<'a> {
    pub fn of(subject: &'a Subject, kind: Kind) -> Self {
        Self {
            name: &subject.name,
            title: subject.title.as_deref(),
            group: subject.group.as_deref(),
            own: &subject.labels,
            is_node: subject.is_node && !subject.is_zone,
            is_zone: subject.is_zone,
            alert_name: alert_name(subject, kind),
        }
    }

    /// Returns the values of a label. If the target defines a label with a built-in name, such as `group`,
    /// both the target's value and the built-in value are returned, so that neither hides the other. A label
    /// that holds the name also holds the title.
    pub fn values(self, label: &str) -> impl Iterator<Item = &'a str> {
        let exact = self.own.iter().find(|(name, _)| **name == *label);
        let own = exact.or_else(|| {
            self.own
                .iter()
                .rfind(|(name, _)| plain_name(name).eq(label.chars()))
        });
        let own = own.map(|(_, value)| &**value);
        let is_name = label == "target" || matches!(label, "instance" | "name") && own.is_none();
        let built_in = match label {
            _ if is_name => Some(self.name),
            "node" if self.is_node => Some(self.name),
            "zone" if self.is_zone => Some(self.name),
            "group" => self.group,
            "alertname" => Some(self.alert_name),
            _ => None,
        };
        let missing = (own.is_none() && built_in.is_none()).then_some("");
        let title = self.title.filter(|_| is_name);
        [own, built_in, title, missing].into_iter().flatten()
    }
}
