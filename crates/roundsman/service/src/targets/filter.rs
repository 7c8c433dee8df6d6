//! Selects targets by state, warnings, group, labels and search terms, for the API and the UI.

use agent::handle::NodeHandle;
use base::Time;
use health::{Audience, Flags, Row, State, View};

use super::alerts::has_warning;
use super::search::Search;
use crate::error::Error;
use crate::parameters::Parameters;
use crate::published::readable::Labels;

/// A target must meet all conditions. The empty filter matches every target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// One of these; all when empty.
    pub states: Vec<State>,
    /// Only stale (or only fresh) ones.
    pub stale: Option<bool>,
    /// Only those with (or without) a warning.
    warning: Option<bool>,
    pub group: Option<String>,
    labels: Vec<(String, String)>,
    /// The terms that a target must match.
    pub search: Option<Search>,
    /// Who asks for `labels`. `None` without them, so that all empty filters are equal.
    audience: Option<Audience>,
}

impl Filter {
    /// The parameters that may be given once.
    pub const ONCE: [&'static str; 5] = ["state", "stale", "warning", "group", "q"];
    pub const REPEATED: [&'static str; 1] = ["label"];

    pub fn read(query: &Parameters) -> Result<Self, Error> {
        let states = query.get("state").unwrap_or_default();
        let states = states.split(',').filter(|name| !name.is_empty());
        let flag = |key| query.get(key).map(|_| query.flag(key, true)).transpose();
        Ok(Self {
            states: states.map(state).collect::<Result<_, _>>()?,
            stale: flag("stale")?,
            warning: flag("warning")?,
            group: query.get("group").map(str::to_owned),
            labels: query.all("label").map(label).collect::<Result<_, _>>()?,
            search: query.get("q").map(|it| Search::parse(it, query.audience())),
            audience: query.get("label").map(|_| query.audience()),
        })
    }

    pub const fn is_by_state_only(&self) -> bool {
        self.group.is_none()
            && self.labels.is_empty()
            && self.warning.is_none()
            && !self.has_search()
    }

    pub const fn has_search(&self) -> bool {
        self.search.is_some()
    }

    /// Whether it looks for stale targets, which the stored states do not reveal.
    pub fn seeks_stale(&self) -> bool {
        let has = |state| self.states.contains(&state);
        self.stale == Some(true) || has(State::Unknown) && !has(State::Up)
    }

    /// Whether a target with these flags meets the conditions `state` and `stale`.
    pub fn admits(&self, flags: Flags) -> bool {
        (self.states.is_empty() || self.states.contains(&flags.state()))
            && self.stale.is_none_or(|stale| stale == flags.is_stale())
    }

    /// The targets after `after` that may match, by name; [`Self::matches`] decides.
    pub fn candidates<'a>(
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

    pub fn matches(&self, handle: &NodeHandle, row: &Row, now: Time) -> bool {
        self.has_state(handle, row, now)
            && self
                .stale
                .is_none_or(|stale| handle.is_stale(row, now) == stale)
            && self.describes(handle, row, now, &[])
    }

    /// Whether `row` meets the conditions `group`, `label`, `warning` and `q`. `addresses` are by slot, and may be empty.
    pub fn describes(
        &self,
        handle: &NodeHandle,
        row: &Row,
        now: Time,
        addresses: &[Box<str>],
    ) -> bool {
        let is_shown = |key: &str| Labels::of(handle, self.audience.unwrap_or_default()).shows(key);
        self.group
            .as_deref()
            .is_none_or(|group| row.group() == Some(group))
            && self
                .labels
                .iter()
                .all(|wanted| has_label(row, wanted) && is_shown(&wanted.0))
            && (self.warning).is_none_or(|wanted| has_warning(handle, row) == wanted)
            && (self.search.as_ref()).is_none_or(|it| it.matches(handle, row, now, addresses))
    }

    /// Whether a target with this group and these labels meets the conditions `group` and `label`.
    pub fn selects<'a>(
        &self,
        group: Option<&str>,
        labels: &(impl Iterator<Item = (&'a str, &'a str)> + Clone),
    ) -> bool {
        let has = |(key, value): &(String, String)| labels.clone().any(|it| it == (key, value));
        self.group.as_deref().is_none_or(|it| group == Some(it)) && self.labels.iter().all(has)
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

fn state(name: &str) -> Result<State, Error> {
    State::from_name(name).ok_or_else(|| {
        Error::malformed(format!(
            "'state' must be a list of down, unknown, up and paused, not '{name}'"
        ))
    })
}

fn label(text: &str) -> Result<(String, String), Error> {
    let (key, value) = text
        .split_once('=')
        .ok_or_else(|| Error::malformed(format!("'label' must be key=value, not '{text}'")))?;
    Ok((key.to_owned(), value.to_owned()))
}

fn has_label(row: &Row, (key, value): &(String, String)) -> bool {
    row.labels().any(|(k, v)| k == key && v == value)
}
