//! Turns a list of addresses or a spreadsheet into targets, for `import list` and the web UI.

mod columns;
mod header;
mod records;
mod settings;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use config_reader::expand::escape;
use model::{Definition, check_name, redact};
use serde_json::{Value, json};

use crate::address;
use crate::status_page::{LABEL, labelled_name};
use table::Row;

/// A valid target of a list. Its texts are literal: `${` does not start a variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The line on which its row starts, counted from 1.
    pub line: usize,
    /// Unique within the list.
    pub name: String,
    /// The key of the probe, such as `http`.
    pub kind: &'static str,
    /// The address in the form that the probe takes.
    pub address: String,
    /// The other keys of the probe, as a map or null.
    pub probe: Value,
    /// The target's `interval`, `timeout` and `paused`, as a map or null.
    pub keys: Value,
    /// Differences between the row and the target.
    pub warnings: Vec<Warning>,
    /// Whether the row has a value that may be a part of its check in a dropped column, which [`List::notes`] names.
    pub has_dropped_cell: bool,
    pub group: Option<String>,
    /// The labels in the order of the columns.
    pub labels: Vec<(String, String)>,
}

/// Something about a list or one of its targets that its author may not expect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The difference and its remedy.
    pub text: String,
    /// What the author loses by it.
    pub effect: Effect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Recipients that the list names are not notified.
    LostAlerts,
    /// The check has no result until its target is edited.
    LostCheck,
    /// The check can miss an outage.
    WeakerCheck,
    /// A column is dropped, and may have held a part of the check.
    LostColumn,
    /// Any other difference.
    Changed,
}

impl Warning {
    fn of(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            effect: Effect::Changed,
        }
    }
}

/// Follows the name of each of [`List::heartbeats`].
pub const HEARTBEAT_NOTE: &str = "is skipped because it is a heartbeat; add a 'push' target with a token, and give its URL to the job";

#[derive(Debug, Default, PartialEq, Eq)]
pub struct List {
    /// The new targets, in the order of their rows.
    pub targets: Vec<Target>,
    /// The names of the listed targets that exist already.
    pub existing: Vec<String>,
    /// Differences between the list and its result.
    pub notes: Vec<Warning>,
    /// For each column, a sentence on what it becomes.
    pub columns: Vec<String>,
    /// The names of the rows that are skipped because they are heartbeats.
    pub heartbeats: Vec<String>,
}

/// Line numbers, each with the reason why that line is invalid.
pub type LineErrors = Vec<(usize, String)>;

/// Looks up a target that exists already.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<Arc<Definition>>;

/// Reads at most `limit` targets. Any invalid row fails the whole list, so that no server is left unchecked unnoticed.
pub fn read(text: &str, limit: usize, lookup: Lookup<'_>) -> Result<List, LineErrors> {
    let mut list = List::default();
    let mut errors = Vec::new();
    let rows = table::read(text, limit, &mut list, &mut errors);
    let mut names = Names {
        given: rows.iter().map(|row| row.name.clone()).collect(),
        used: HashSet::new(),
        numbers: HashMap::new(),
        lookup,
    };

    let mut seen = HashMap::new();
    for (line, row) in rows.iter().map(|row| (row.line, row)) {
        let content = (
            &row.name,
            &row.address,
            &row.group,
            &row.labels,
            &row.probe,
            &row.keys,
        );
        let first = *seen.entry(content).or_insert(line);
        if first != line {
            let note = format!("line {line} repeats line {first} and is skipped");
            list.notes.push(Warning::of(&note));
        } else if let Err(why) = add(row, &mut names, &mut list) {
            errors.push((line, why));
        }
    }

    if rows.is_empty() && list.heartbeats.is_empty() && errors.is_empty() {
        let message = "the list has no address; enter one URL or host:port per line";
        errors.push((1, message.to_owned()));
    }

    errors.sort_by_key(|(line, _)| *line);
    if errors.is_empty() {
        Ok(list)
    } else {
        Err(errors)
    }
}

fn add(row: &Row, names: &mut Names<'_>, list: &mut List) -> Result<(), String> {
    let mut target = Target::of(row)?;
    let definition = target.definition(&json!({}))?;
    let (name, is_new) = names.choose(row, &definition)?;
    if !row.name.is_empty() && name != row.name {
        let line = row.line;
        let given = &row.name;
        let note = format!("line {line} repeats the name '{given}', so its target is '{name}'");
        list.notes.push(Warning::of(&note));
    }
    target.name = name;
    if is_new {
        list.targets.push(target);
    } else {
        list.existing.push(target.name);
    }
    Ok(())
}

impl Target {
    fn of(row: &Row) -> Result<Self, String> {
        let given = &*row.address;
        let kind = address::kind(given).ok_or_else(|| {
            let scheme = address::split_scheme(given).0;
            format!("no kind of check has the scheme '{scheme}'; to check the port, use host:port")
        })?;

        let name = match &*row.name {
            "" => address::name(given),
            "." | ".." => return Err("this name cannot be part of a URL".to_owned()),
            name => name.to_owned(),
        };
        check_name(&name).map_err(|why| why.to_string())?;

        let mut probe = row.probe.clone();
        let mut warnings = row.warnings.clone();
        if address::implies_tls(kind, given) == Some(true) {
            probe["tls"] = true.into();
        }

        if kind == "domain" && probe.get("expires").is_none() {
            let note = address::expiry::manual_date_note(&address::complete(kind, given));
            warnings.extend(note.map(|text| Warning {
                text,
                effect: Effect::LostCheck,
            }));
        }
        if row
            .labels
            .iter()
            .any(|(key, value)| key == LABEL && labelled_name(&name, value).is_some())
        {
            warnings.push(Warning::of(
                "the label 'status_page' publishes the target on the status page",
            ));
        }

        Ok(Self {
            line: row.line,
            name,
            kind,
            address: address::complete(kind, given),
            probe,
            keys: row.keys.clone(),
            warnings,
            has_dropped_cell: row.has_dropped_cell,
            group: Some(row.group.clone()).filter(|it| !it.is_empty()),
            labels: row.labels.clone(),
        })
    }

    /// The definition, with the keys of the map `defaults` wherever the row has no value.
    pub fn definition(&self, defaults: &Value) -> Result<Definition, String> {
        let text = |text: &str| Value::from(escape(text));
        let mut keys = defaults.clone();
        keys[self.kind] = escaped(&self.probe);
        keys[self.kind][address::key(self.kind, &self.address)] = text(&self.address);
        for (key, value) in self.keys.as_object().into_iter().flatten() {
            keys[key] = value.clone();
        }

        // A default gives way to the row's own value.
        let span = |key: &str| settings::duration(keys[key].as_str()?, "s");
        if span("timeout")
            .zip(span("interval"))
            .is_some_and(|(timeout, interval)| timeout > interval)
        {
            match self.keys.get("timeout") {
                Some(timeout) => keys["interval"] = timeout.clone(),
                None => keys["timeout"] = keys["interval"].clone(),
            }
        }

        if !self.allows_retry_interval(&keys)
            && let Some(keys) = keys.as_object_mut()
        {
            keys.remove("retry_interval");
        }

        if let Some(group) = &self.group {
            keys["group"] = text(group);
        }
        for (name, value) in &self.labels {
            keys["labels"][name] = text(value);
        }

        let parsed = probes::target::parse_target(&self.name, &keys.to_string(), &|_| None);
        parsed
            .map_err(|errors| Vec::from_iter(errors.iter().map(|error| &*error.message)).join("; "))
    }

    /// Whether the default `retry_interval` among `keys` suits the row's kind and interval.
    fn allows_retry_interval(&self, keys: &Value) -> bool {
        let span = |key: &str| settings::duration(keys[key].as_str()?, "s");
        let is_too_long = span("interval").is_some() && span("retry_interval") >= span("interval");
        self.kind != "push" && !is_too_long
    }
}

/// `value` with its texts in the syntax of a config file.
fn escaped(value: &Value) -> Value {
    match value {
        Value::String(text) => escape(text).into(),
        Value::Array(items) => items.iter().map(escaped).collect(),
        Value::Object(pairs) => pairs.iter().map(|(key, it)| (key, escaped(it))).collect(),
        other => other.clone(),
    }
}

/// Makes names unique. The same list gets the same names again, so adding it twice adds nothing.
struct Names<'a> {
    /// The names in the list's own column, which an inferred name must not take.
    given: HashSet<String>,
    used: HashSet<String>,
    /// The last number that was appended to each stem.
    numbers: HashMap<String, usize>,
    lookup: Lookup<'a>,
}

impl Names<'_> {
    /// Returns the name, and whether the target is new.
    fn choose(&mut self, row: &Row, target: &Definition) -> Result<(String, bool), String> {
        let stem = String::from_iter(target.name.chars().take(Definition::NAME_MAX - 8));
        let mut preferred = [target.name.to_string(), qualified(row, &stem)].into_iter();
        loop {
            let name = preferred.next().unwrap_or_else(|| {
                let number = self.numbers.entry(stem.clone()).or_insert(1);
                *number += 1;
                format!("{stem}-{number}")
            });

            let is_given = name == row.name;
            let is_taken = self.used.contains(&name) || (!is_given && self.given.contains(&name));
            if is_taken || check_name(&name).is_err() {
                continue;
            }

            let existing = (self.lookup)(&name);
            if existing.as_ref().is_none_or(|it| it.probe == target.probe) {
                self.used.insert(name.clone());
                return Ok((name, existing.is_none()));
            }
            if is_given {
                return Err(format!(
                    "a target named '{name}' already exists with another check; choose another name"
                ));
            }
        }
    }
}

/// A name with what distinguishes it from its namesake: the URL's path, or else the group.
fn qualified(row: &Row, stem: &str) -> String {
    let shown = redact::url(&row.address);
    let rest = address::split_scheme(&shown)
        .1
        .split(['?', '#', ';'])
        .next();
    let path = rest.and_then(|it| it.split_once('/')).map_or("", |it| it.1);
    let path = Vec::from_iter(path.split('/').filter(|it| *it != redact::HIDDEN)).join("/");
    match (path.trim_end_matches('/'), &*row.group) {
        (path, _) if row.name.is_empty() && !path.is_empty() => format!("{stem}/{path}"),
        (_, "") => stem.to_owned(),
        (_, group) => format!("{stem} ({group})"),
    }
}
