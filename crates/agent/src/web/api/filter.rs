//! Selects targets by state, group, labels and free text, for the API and the UI.

use base::Time;
use health::{Flags, Row, State, View};

use super::failure::error_of;
use super::{Problem, Query};
use crate::handle::NodeHandle;

/// A target must meet all conditions. The empty filter matches every target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    /// One of these; all when empty.
    pub(crate) states: Vec<State>,
    /// Only stale (or only fresh) ones.
    pub(crate) stale: Option<bool>,
    pub(crate) group: Option<String>,
    labels: Vec<(String, String)>,
    text: Option<String>,
}

impl Filter {
    pub(crate) const ONCE: [&'static str; 4] = ["state", "stale", "group", "q"];
    pub(crate) const REPEATED: [&'static str; 1] = ["label"];

    /// Reads the filter's part of `query`.
    pub(crate) fn read(query: &Query) -> Result<Self, Problem> {
        let states = query.get("state").unwrap_or_default();
        let states = states.split(',').filter(|name| !name.is_empty());
        let stale = query.get("stale").is_some();
        Ok(Self {
            states: states.map(state).collect::<Result<_, _>>()?,
            stale: stale.then(|| query.flag("stale", true)).transpose()?,
            group: query.get("group").map(str::to_owned),
            labels: query.all("label").map(label).collect::<Result<_, _>>()?,
            text: query.get("q").map(str::to_lowercase),
        })
    }

    /// Whether [`Self::admits`] alone decides.
    pub(crate) const fn is_by_state_only(&self) -> bool {
        self.group.is_none() && self.labels.is_empty() && self.text.is_none()
    }

    /// Whether it looks for stale targets, which the stored states do not reveal.
    pub(crate) fn seeks_stale(&self) -> bool {
        let has = |state| self.states.contains(&state);
        self.stale == Some(true) || has(State::Unknown) && !has(State::Up)
    }

    /// Whether a target with these flags meets the conditions `state` and `stale`.
    pub(crate) fn admits(&self, flags: Flags) -> bool {
        (self.states.is_empty() || self.states.contains(&flags.state()))
            && self.stale.is_none_or(|stale| stale == flags.is_stale())
    }

    /// The targets after `after` that may match, by name; [`Self::matches`] decides.
    pub(crate) fn candidates<'a>(
        &self,
        view: &'a View,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a Row> + use<'a> {
        // Any target that is up may be stale, and is then shown as unknown.
        let counts = view.counts();
        let occurs =
            |state: &State| counts.of(*state) > 0 || *state == State::Unknown && counts.up > 0;
        let can_match = self.states.is_empty() || self.states.iter().any(occurs);
        let rows = view.candidates(after, self.group.as_deref(), &self.labels);
        rows.take(if can_match { usize::MAX } else { 0 })
    }

    /// Whether `row` meets all conditions.
    pub(crate) fn matches(&self, handle: &NodeHandle, row: &Row, now: Time) -> bool {
        self.has_state(handle, row, now)
            && self
                .stale
                .is_none_or(|stale| handle.is_stale(row, now) == stale)
            && self.describes(handle, row)
    }

    /// Whether `row` meets the conditions `group`, `label` and `q`.
    pub(crate) fn describes(&self, handle: &NodeHandle, row: &Row) -> bool {
        self.group
            .as_deref()
            .is_none_or(|group| row.group() == Some(group))
            && self.labels.iter().all(|wanted| has_label(row, wanted))
            && self
                .text
                .as_deref()
                .is_none_or(|text| mentions(handle, row, text))
    }

    fn has_state(&self, handle: &NodeHandle, row: &Row, now: Time) -> bool {
        let is_wanted = |state| self.states.contains(&state);
        // Only a filter that separates up from unknown needs the age of a result.
        let is_aged = is_wanted(State::Up) != is_wanted(State::Unknown);
        self.states.is_empty()
            || is_wanted(if is_aged {
                handle.state(row, now)
            } else {
                row.state()
            })
    }
}

fn state(name: &str) -> Result<State, Problem> {
    State::from_name(name).ok_or_else(|| {
        Problem::bad_request(format!(
            "'state' must be a list of down, unknown, up and paused, not '{name}'"
        ))
    })
}

fn label(text: &str) -> Result<(String, String), Problem> {
    let (key, value) = text
        .split_once('=')
        .ok_or_else(|| Problem::bad_request(format!("'label' must be key=value, not '{text}'")))?;
    Ok((key.to_owned(), value.to_owned()))
}

fn has_label(row: &Row, (key, value): &(String, String)) -> bool {
    row.labels().any(|(k, v)| k == key && v == value)
}

fn mentions(handle: &NodeHandle, row: &Row, text: &str) -> bool {
    let definition = row.definition();
    contains(&definition.name, text)
        || contains(&probes::safe_address(&definition.probe), text)
        || definition
            .group
            .as_deref()
            .is_some_and(|g| contains(g, text))
        || definition
            .labels
            .iter()
            .any(|(key, value)| is_in_label(key, value, text))
        || error_of(row, &handle.statistics.read(row.slot)).is_some_and(|e| contains(&e, text))
}

/// Whether `lower` occurs in a label as it is shown: "team=web".
fn is_in_label(key: &str, value: &str, lower: &str) -> bool {
    match lower.contains('=') {
        true => contains(&format!("{key}={value}"), lower),
        false => contains(key, lower) || contains(value, lower),
    }
}

/// Whether `lower`, already in lower case, occurs in `text` in any case.
fn contains(text: &str, lower: &str) -> bool {
    if !text.is_ascii() {
        return text.to_lowercase().contains(lower);
    }
    text.as_bytes()
        .windows(lower.len().max(1))
        .any(|part| part.eq_ignore_ascii_case(lower.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_found_in_any_case_and_script() {
        assert!(contains("Shop-EU", "shop"));
        assert!(contains("Läden", "läd"));
        assert!(contains("LÄDEN", "läd"));
        assert!(!contains("shop", "shopping"));
        assert!(!contains("", "a"));
    }

    #[test]
    fn a_label_is_found_as_it_is_shown() {
        for text in ["team", "web", "team=web", "am=we", "=web", "team="] {
            assert!(is_in_label("Team", "Web", text), "{text}");
        }
        for text in ["web=team", "team=web=", "teamweb"] {
            assert!(!is_in_label("Team", "Web", text), "{text}");
        }
    }
}
