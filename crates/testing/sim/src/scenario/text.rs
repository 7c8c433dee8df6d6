//! The text form of scenarios: one line per site, node, target, sink and step.
//!
//! ```text
//! scenario uplink-loss
//! seed 7
//! end 120s
//! site home access=nat
//! node n1 site=home
//! target web count=6 interval=5s
//! sink hook
//! 30s..75s offline home
//! 90s.. refuse web1
//! ```
//!
//! The keys are the fields of the structs, and default values are left out. `#` starts a comment.

use std::fmt;
use std::str::FromStr;

use base::Duration;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use thiserror::Error;

use super::{Detail, FOREVER, Scenario, Step};

#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("cannot parse '{line}': {why}")]
pub struct ParseError {
    line: String,
    why: String,
}

/// Parses a list in which each scenario begins with a `scenario NAME` line.
pub fn parse_all(text: &str) -> Result<Vec<Scenario>, ParseError> {
    let mut all: Vec<Scenario> = Vec::new();
    for line in text.lines() {
        let line = line.split('#').next().unwrap_or_default();
        let words: Vec<&str> = line.split_whitespace().collect();
        if !words.is_empty() && (all.is_empty() || words[0] == "scenario") {
            all.push(Scenario::default());
        }
        if let Some(scenario) = all.last_mut() {
            let line = line.trim().to_owned();
            parse_line(scenario, &words).map_err(|why| ParseError { line, why })?;
        }
    }
    Ok(all)
}

fn parse_line(scenario: &mut Scenario, words: &[&str]) -> Result<(), String> {
    let name = |name: &str| [("name", json!(name))];
    match *words {
        [] => {}
        ["scenario", name] => scenario.name = name.to_owned(),
        ["seed", seed] => scenario.seed = convert(value(seed))?,
        ["end", end] => scenario.end = convert(value(end))?,
        ["detail", detail] => scenario.detail = convert(value(detail))?,
        ["site", it, ref rest @ ..] => scenario.sites.push(record(name(it), rest)?),
        ["node", it, ref rest @ ..] => scenario.nodes.push(record(name(it), rest)?),
        ["target", it, ref rest @ ..] => scenario.targets.push(record(name(it), rest)?),
        ["sink", it, ref rest @ ..] => scenario.sinks.push(record(name(it), rest)?),
        [times, action, on, ref rest @ ..] => {
            let (at, until) = times.split_once("..").unwrap_or((times, times));
            let until = match until {
                "" => json!(FOREVER),
                until => value(until),
            };
            let at = value(at);
            let action = json!(action);
            let on = json!(on);
            let known = [("at", at), ("until", until), ("action", action), ("on", on)];
            scenario.steps.push(record(known, rest)?);
        }
        _ => return Err("expected a declaration, or TIME ACTION NAMES".to_owned()),
    }
    Ok(())
}

fn record<T: DeserializeOwned>(
    known: impl IntoIterator<Item = (&'static str, Value)>,
    words: &[&str],
) -> Result<T, String> {
    let mut fields: Map<_, _> = known.into_iter().map(|(k, v)| (k.to_owned(), v)).collect();
    for word in words {
        let pair = word.split_once('=');
        let (key, text) = pair.ok_or_else(|| format!("expected KEY=VALUE, got '{word}'"))?;
        fields.insert(key.to_owned(), value(text));
    }
    convert(fields.into())
}

fn convert<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    serde_json::from_value(value).map_err(|error| error.to_string())
}

/// Parses a field's value as a number, a boolean or a duration such as `1.5s`. Anything else is a string.
fn value(text: &str) -> Value {
    let seconds = text.strip_suffix('s').and_then(|it| it.parse::<f64>().ok());
    match seconds {
        Some(seconds) => json!(Duration::from_micros((seconds * 1e6).round() as u64)),
        None => text.parse().unwrap_or_else(|_| json!(text)),
    }
}

fn seconds(span: Duration) -> String {
    format!("{}s", span.as_micros() as f64 / 1e6)
}

fn word(value: &Value) -> String {
    match (value, convert::<Duration>(value.clone())) {
        (Value::String(text), _) => text.clone(),
        (_, Ok(span)) => seconds(span),
        _ => value.to_string(),
    }
}

/// Formats the fields of `record` as `key=value` words. Omits default values and the fields in `skipped`.
fn words<T: Serialize + Default>(record: &T, skipped: &[&str]) -> String {
    let fields = json!(record);
    let default = json!(T::default());
    let fields = fields.as_object().into_iter().flatten();
    let set = fields.filter(|(key, it)| default[key] != **it && !skipped.contains(&key.as_str()));
    let mut words: Vec<_> = set.map(|(k, v)| format!(" {k}={}", word(v))).collect();
    words.sort();
    words.concat()
}

fn declare<T: Serialize + Default>(f: &mut fmt::Formatter, kind: &str, all: &[T]) -> fmt::Result {
    for it in all {
        let name = word(&json!(it)["name"]);
        let fields = words(it, &["name"]);
        writeln!(f, "{kind} {name}{fields}")?;
    }
    Ok(())
}

impl FromStr for Scenario {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let all = <[Self; 1]>::try_from(parse_all(text)?);
        let [scenario] = all.map_err(|all| ParseError {
            line: text.lines().next().unwrap_or_default().to_owned(),
            why: format!("expected one scenario, found {}", all.len()),
        })?;
        Ok(scenario)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.name.is_empty() {
            writeln!(f, "scenario {}", self.name)?;
        }
        writeln!(f, "seed {}\nend {}", self.seed, seconds(self.end))?;
        if self.detail != Detail::default() {
            writeln!(f, "detail {}", word(&json!(self.detail)))?;
        }
        declare(f, "site", &self.sites)?;
        declare(f, "node", &self.nodes)?;
        declare(f, "target", &self.targets)?;
        declare(f, "sink", &self.sinks)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let until = match self.until {
            FOREVER => "..".to_owned(),
            until if until == self.at => String::new(),
            until => format!("..{}", seconds(until)),
        };
        let at = seconds(self.at);
        let action = word(&json!(self.action));
        let fields = words(self, &["at", "until", "action", "on"]);
        write!(f, "{at}{until} {action} {}{fields}", self.on.0)
    }
}
