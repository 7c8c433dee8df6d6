//! Parses Gatus conditions, and evaluates them on known values as Gatus does.
//!
//! Gatus resolves both sides to strings. `==` and `!=` compare the strings. The other operators
//! convert them to integers, and use 0 for anything that is not a number.

use regex::bytes::Regex;

use super::glob::{self, Style};
use super::intent;
use super::load::has_variable;
use crate::builder::{Entry, Message};
use crate::input::Input;

/// The part of a result that a condition examines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Status,
    Connected,
    ResponseTime,
    Certificate,
    Domain,
    Rcode,
    Body,
    /// A value in a JSON body.
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Function {
    Value,
    Len,
    Has,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    AtMost,
    AtLeast,
    Greater,
    Less,
}

/// Each operator and its mirror image, in the order in which Gatus searches for them.
const OPERATORS: [(&str, Operator, Operator); 6] = [
    (" == ", Operator::Equal, Operator::Equal),
    (" != ", Operator::NotEqual, Operator::NotEqual),
    (" <= ", Operator::AtMost, Operator::AtLeast),
    (" >= ", Operator::AtLeast, Operator::AtMost),
    (" > ", Operator::Greater, Operator::Less),
    (" < ", Operator::Less, Operator::Greater),
];

/// The integers that satisfy an ordering condition.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bound {
    AtLeast(i64),
    AtMost(i64),
}

/// A comparison of a placeholder with a literal.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    /// The condition in backticks, for warnings.
    pub(super) text: String,
    pub(super) subject: Subject,
    pub(super) function: Function,
    /// The text after `[BODY]`.
    pub(super) path: String,
    pub(super) operator: Operator,
    pub(super) literal: String,
    /// The text from the second occurrence of the operator, which Gatus does not read.
    pub(super) ignored: Option<String>,
    /// Whether a warning says that the condition does not do what was meant.
    pub(super) is_mistaken: bool,
    /// The compiled literal, if it is a `pat(…)`.
    pattern: Option<Regex>,
}

impl Condition {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (sign, operator, mirrored) = OPERATORS.iter().find(|(sign, ..)| text.contains(sign))?;
        let mut sides = text.splitn(3, sign).map(str::trim);
        let left = sides.next()?;
        let right = sides.next()?;
        let ignored = sides
            .next()
            .map(|rest| format!("{}{rest}", sign.trim_start()));

        let (placeholder, operator, literal) = match (is_placeholder(left), is_placeholder(right)) {
            (true, false) => (left, *operator, right),
            (false, true) => (right, *mirrored, left),
            _ => return None,
        };

        let (function, placeholder) = function(placeholder);
        let path = placeholder.strip_prefix("[BODY]");
        let subject = match (&*placeholder.to_uppercase(), path) {
            ("[STATUS]", _) => Subject::Status,
            ("[CONNECTED]", _) => Subject::Connected,
            ("[RESPONSE_TIME]", _) => Subject::ResponseTime,
            ("[CERTIFICATE_EXPIRATION]", _) => Subject::Certificate,
            ("[DOMAIN_EXPIRATION]", _) => Subject::Domain,
            ("[DNS_RCODE]", _) => Subject::Rcode,
            (_, Some("")) => Subject::Body,
            (_, Some(path)) if path.starts_with(['.', '[']) => Subject::Json,
            _ => return None,
        };

        let pattern = match argument("pat", literal).filter(|_| !has_variable(literal)) {
            Some(pattern) => Some(Regex::new(&glob::regex(pattern, Style::VALUE)?).ok()?),
            None => None,
        };

        Some(Self {
            text: format!("`{text}`"),
            subject,
            function,
            path: path.unwrap_or_default().to_owned(),
            operator,
            literal: literal.to_owned(),
            ignored,
            is_mistaken: false,
            pattern,
        })
    }

    /// Equal for conditions that examine the same value.
    pub(super) fn left_side(&self) -> (Subject, Function, &str) {
        (self.subject, self.function, &self.path)
    }

    pub(super) fn has_variable(&self) -> bool {
        has_variable(&self.literal)
    }

    /// The argument of `pat(…)`.
    pub(super) fn glob(&self) -> Option<&str> {
        argument("pat", &self.literal)
    }

    /// The arguments of `any(…)`, or the literal.
    pub(super) fn choices(&self) -> Vec<&str> {
        match argument("any", &self.literal) {
            Some(all) => all.split(',').map(str::trim).collect(),
            None => vec![&self.literal],
        }
    }

    /// Returns `None` for `==` and `!=`, and if the literal is a variable.
    pub(super) fn bound(&self) -> Option<Bound> {
        let limit = number(&self.literal);
        match self.operator {
            _ if self.has_variable() => None,
            Operator::Equal | Operator::NotEqual => None,
            Operator::AtMost => Some(Bound::AtMost(limit)),
            Operator::AtLeast => Some(Bound::AtLeast(limit)),
            Operator::Greater => Some(Bound::AtLeast(limit.saturating_add(1))),
            Operator::Less => Some(Bound::AtMost(limit.saturating_sub(1))),
        }
    }

    /// Whether the condition holds if its left side, with any function applied, is `value`.
    pub(super) fn compares(&self, value: &str) -> bool {
        let is_equal = || match &self.pattern {
            Some(pattern) => pattern.is_match(value.as_bytes()),
            None if argument("any", &self.literal).is_some() => self.choices().contains(&value),
            None => match (integer(value), integer(&self.literal)) {
                (Some(value), Some(literal)) => value == literal,
                _ => value == self.literal,
            },
        };
        match self.bound() {
            Some(Bound::AtLeast(limit)) => number(value) >= limit,
            Some(Bound::AtMost(limit)) => number(value) <= limit,
            None if self.has_variable() => false,
            None => is_equal() == (self.operator == Operator::Equal),
        }
    }

    /// Whether the condition holds if its placeholder is `value`.
    pub(super) fn holds(&self, value: &str) -> bool {
        match self.function {
            Function::Value => self.compares(value),
            Function::Len => self.compares(&value.len().to_string()),
            Function::Has => self.compares(&(!value.is_empty()).to_string()),
        }
    }

    /// Keeps the status codes for which the condition holds. A number is parsed once instead of for each code.
    pub(super) fn retain_codes(&self, codes: &mut Vec<u16>) {
        let bound = self.bound();
        let literal = integer(&self.literal);
        codes.retain(|&code| match (&self.function, &bound, literal) {
            (Function::Value, Some(Bound::AtLeast(limit)), _) => i64::from(code) >= *limit,
            (Function::Value, Some(Bound::AtMost(limit)), _) => i64::from(code) <= *limit,
            (Function::Value, None, Some(literal)) => {
                (i64::from(code) == literal) == (self.operator == Operator::Equal)
            }
            _ => self.holds(&code.to_string()),
        });
    }

    /// Whether the condition holds if the check does not set its placeholder.
    pub(super) fn holds_if_unset(&self) -> bool {
        match self.subject {
            Subject::Status | Subject::ResponseTime | Subject::Certificate | Subject::Domain => {
                self.holds("0")
            }
            Subject::Connected => self.holds("false"),
            Subject::Rcode | Subject::Body => self.holds(""),
            Subject::Json if self.function == Function::Has => self.compares("false"),
            Subject::Json => self.compares(&format!("[BODY]{} (INVALID)", self.path)),
        }
    }

    /// Reports that the condition is not imported.
    pub(super) fn drop_from(&self, entry: &mut Entry) {
        unsupported(entry, &self.text);
    }
}

fn unsupported(entry: &mut Entry, text: &str) {
    entry.warn_weaker(Message::new(
        "the condition {} is not supported",
        [Message::value(text)],
    ));
}

/// The conditions of an endpoint that have not been converted yet.
pub(super) struct Conditions(Vec<Condition>);

impl Conditions {
    /// Reports the conditions that cannot be parsed or are mistaken, and pauses `entry` if no other is left.
    pub(super) fn read(endpoint: Input<'_>, entry: &mut Entry) -> Self {
        let mut all = Vec::new();
        for text in endpoint.get("conditions").strings() {
            match Condition::parse(&text) {
                Some(it) if super::domain::requirement(endpoint, &it).is_some() => {}
                Some(condition) if condition.subject != Subject::Domain => all.push(condition),
                _ => unsupported(entry, &format!("`{text}`")),
            }
        }
        if all.is_empty() {
            entry.pause("it has no supported condition");
        }

        for condition in &mut all {
            let warning = intent::warning(endpoint, condition);
            condition.is_mistaken = warning.is_some();
            entry.warnings.extend(warning);
        }
        entry
            .warnings
            .extend(intent::contradictions(endpoint, &all));
        Self(all)
    }

    pub(super) fn all(&self) -> &[Condition] {
        &self.0
    }

    pub(super) fn take(&mut self, subject: Subject) -> Vec<Condition> {
        let taken = self.0.extract_if(.., |it| it.subject == subject);
        taken.collect()
    }

    /// Takes the conditions on a placeholder that has the same value in each successful check.
    pub(super) fn assume(&mut self, subject: Subject, value: &str, entry: &mut Entry) {
        for condition in self.take(subject) {
            constant(&condition, condition.holds(value), entry);
        }
    }

    /// Accounts for the conditions on placeholders that this type of endpoint does not set.
    pub(super) fn finish(self, entry: &mut Entry) {
        for condition in &self.0 {
            let holds = condition.holds_if_unset();
            constant(condition, holds, entry);
            if holds && !condition.is_mistaken && !condition.has_variable() {
                entry.warn(intent::always_true(condition));
            }
        }
    }
}

fn constant(condition: &Condition, holds: bool, entry: &mut Entry) {
    if condition.has_variable() {
        condition.drop_from(entry);
    } else if !holds {
        let text = &condition.text;
        entry.pause(Message::new(
            "the condition {} is false whenever the connection succeeds",
            [Message::value(text)],
        ));
    }
}

fn argument<'t>(function: &str, text: &'t str) -> Option<&'t str> {
    text.strip_prefix(function)?
        .strip_prefix('(')?
        .strip_suffix(')')
}

fn function(text: &str) -> (Function, &str) {
    match (argument("len", text), argument("has", text)) {
        (Some(inner), _) => (Function::Len, inner),
        (_, Some(inner)) => (Function::Has, inner),
        _ => (Function::Value, text),
    }
}

fn is_placeholder(text: &str) -> bool {
    const NAMES: [&str; 9] = [
        "[BODY]",
        "[CERTIFICATE_EXPIRATION]",
        "[CONNECTED]",
        "[CONTEXT]",
        "[DNS_RCODE]",
        "[DOMAIN_EXPIRATION]",
        "[IP]",
        "[RESPONSE_TIME]",
        "[STATUS]",
    ];
    let (function, inner) = function(text);
    let inner = inner.to_uppercase();
    function != Function::Value || NAMES.iter().any(|name| inner.starts_with(name))
}

/// Parses an integer as Go does, with an optional prefix for the base.
pub(super) fn integer(text: &str) -> Option<i64> {
    let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let digits = digits.to_ascii_lowercase();
    let prefixes = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8), ("", 10)];
    let (digits, base) = prefixes.iter().find_map(|&(prefix, base)| {
        let digits = digits.strip_prefix(prefix).filter(|it| !it.is_empty())?;
        Some((digits.replace('_', ""), base))
    })?;
    i64::from_str_radix(&format!("{sign}{digits}"), base).ok()
}

/// Parses a Go duration into milliseconds. Go has no unit for days.
pub(super) fn duration(text: &str) -> Option<i64> {
    let is_go = text.chars().all(|c| "0123456789.hmsuµ".contains(c));
    let millis = config_reader::quantity::millis(text).filter(|_| is_go)?;
    millis.try_into().ok()
}

/// The integer that Gatus uses for an ordering comparison.
pub(super) fn number(text: &str) -> i64 {
    let float = || text.parse::<f64>().ok().map(|float| float as i64);
    duration(text)
        .or_else(|| integer(text))
        .or_else(float)
        .unwrap_or(0)
}
