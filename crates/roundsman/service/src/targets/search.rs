//! The parameter `q`: search terms that a target must all match.

use std::borrow::Cow;
use std::cell::LazyCell;

use agent::handle::NodeHandle;
use base::Time;
use health::{Audience, CheckResult, Push, Row, State};
use history::ledger::Profile;

use super::alerts::has_warning;
use super::failure::error_of;
use super::wording::reword;
use crate::published::readable::Labels;

/// A text with more terms is searched as one phrase.
const TERMS_MAX: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    terms: Vec<Term>,
    /// The whole text, if it contains operators or quotes. It is also searched for literally.
    phrase: Option<String>,
    audience: Audience,
}

/// All text is in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Term {
    Text(String),
    Kind(String),
    /// Empty for the targets without a group.
    Group(String),
    State(State),
    Stale,
    Warning,
}

impl Term {
    fn parse(word: &str) -> Self {
        let plain = |text: &str| text.replace('"', "");
        let operand = word.split_once(':').filter(|(_, value)| !value.is_empty());
        let Some((operator, value)) = operand.map(|(key, value)| (key, plain(value))) else {
            return Self::Text(plain(word));
        };
        match (operator, &*value, State::from_name(&value)) {
            ("kind", "heartbeat", _) => Self::Kind("push".to_owned()),
            ("kind", ..) => Self::Kind(value),
            ("group", ..) => Self::Group(value),
            ("state", "stale", _) => Self::Stale,
            ("state", "warning", _) => Self::Warning,
            ("state", _, Some(state)) => Self::State(state),
            _ => Self::Text(plain(word)),
        }
    }
}

impl Search {
    /// Splits `text` into terms, which match only what `audience` may read.
    pub fn parse(text: &str, audience: Audience) -> Self {
        let text = text.to_lowercase();
        let mut is_quoted = false;
        let words = text.split(|letter: char| {
            is_quoted ^= letter == '"';
            letter.is_whitespace() && !is_quoted
        });
        let mut terms = Vec::from_iter(words.map(Term::parse));
        terms.retain(|term| !matches!(term, Term::Text(text) if text.is_empty()));
        if terms.len() > TERMS_MAX {
            terms = vec![Term::Text(text.clone())];
        }
        let is_plain = !text.contains('"') && terms.iter().all(|it| matches!(it, Term::Text(_)));
        let phrase = (!is_plain).then_some(text);
        Self {
            terms,
            phrase,
            audience,
        }
    }

    /// Whether [`Self::matches_profile`] can evaluate all terms.
    pub(crate) fn fits_profiles(&self) -> bool {
        let mut terms = self.terms.iter();
        terms.all(|it| matches!(it, Term::Text(_) | Term::Group(_)))
    }

    /// Like [`Self::matches`], for a target of the past. `title` is its present title.
    pub(crate) fn matches_profile(&self, profile: &Profile, title: &str, labels: Labels) -> bool {
        let former = profile.title.as_deref();
        let group = profile.group.as_deref();
        let texts = [Some(&*profile.name), Some(title), former, group];
        self.terms.iter().all(|term| match term {
            Term::Text(text) => {
                texts.iter().flatten().any(|it| contains(it, text))
                    || profile
                        .labels
                        .iter()
                        .any(|(k, v)| labels.shows(k) && is_in_label(k, v, text))
            }
            Term::Group(wanted) => group.unwrap_or_default().to_lowercase() == *wanted,
            Term::Kind(_) | Term::State(_) | Term::Stale | Term::Warning => false,
        })
    }

    /// `addresses` are by slot. A row is decoded only if its address is needed and missing there.
    pub fn matches(
        &self,
        handle: &NodeHandle,
        row: &Row,
        now: Time,
        addresses: &[Box<str>],
    ) -> bool {
        let address = LazyCell::new(|| match addresses.get(row.slot.index()) {
            Some(address) => Cow::Borrowed(&**address),
            None => Cow::Owned(probes::safe_address(&row.definition().probe)),
        });
        let error = LazyCell::new(|| error(handle, row, self.audience));
        let shown_error = LazyCell::new(|| error.as_deref().map(reword));
        let labels = LazyCell::new(|| Labels::of(handle, self.audience));

        let mentions = |text: &str| {
            contains(row.name(), text)
                || row.own_title().is_some_and(|title| contains(title, text))
                || row.group().is_some_and(|group| contains(group, text))
                || row
                    .labels()
                    .any(|(k, v)| is_in_label(k, v, text) && labels.shows(k))
                || contains(&address, text)
                || error.as_ref().is_some_and(|stored| contains(stored, text))
                || shown_error
                    .as_ref()
                    .is_some_and(|shown| contains(shown, text))
        };
        let holds = |term: &Term| match term {
            Term::Text(text) => mentions(text),
            Term::Kind(kind) => probes::kind_of(row.probe_tag()) == kind,
            Term::Group(group) => row.group().unwrap_or_default().to_lowercase() == *group,
            Term::State(state) => handle.state(row, now) == *state,
            Term::Stale => handle.is_stale(row, now),
            Term::Warning => has_warning(handle, row),
        };

        self.terms.iter().all(holds) || self.phrase.as_deref().is_some_and(mentions)
    }
}

/// Like [`error_of`], but cheap for the many targets that pass their checks.
fn error(handle: &NodeHandle, row: &Row, audience: Audience) -> Option<String> {
    let last = handle.statistics().last(row.slot);
    let is_well = matches!(row.state(), State::Up | State::Paused)
        && !last.is_some_and(|last| matches!(last.result, CheckResult::Failed(_)))
        && !row.is_overall()
        && row.probe_tag() != Push::TAG;
    (!is_well).then(|| error_of(row, &handle.statistics().read(row.slot), audience))?
}

/// Whether `lower` occurs in a label as it is shown: "team=web".
fn is_in_label(key: &str, value: &str, lower: &str) -> bool {
    if lower.contains('=') {
        contains(&format!("{key}={value}"), lower)
    } else {
        contains(key, lower) || contains(value, lower)
    }
}

/// Whether `lower`, already in lower case, occurs in `text` in any case.
pub fn contains(text: &str, lower: &str) -> bool {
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
