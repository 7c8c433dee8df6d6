//! Matches many incidents against many silences without stalling the node.
//!
//! Three things limit the work:
//!
//! - The index lists each silence under a substring that a label's value must contain for the
//!   silence to match.
//! - A cache keeps the results. Each silence is held in a [`Rule`] with a number, and a new or
//!   changed one gets a higher number than all before. If an incident has matched none up to number
//!   40, only the rules from 41 on need to be tried later.
//! - Each turn has a fixed [`BUDGET`]. The remaining queries form the backlog, which later turns
//!   work off.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;
use model::alerting::{Kind, Labels, Patterns, Quiet, Quieting, Silence, Subject, after};

/// The most index lookups and matcher evaluations in one turn.
pub(in crate::alerts) const BUDGET: usize = 50_000;

/// If at most this many silences need matching, they are tried one by one, which is cheaper than
/// the index.
const FEW: u64 = 16;

/// Lower than the number of any rule.
const BEFORE_ALL_RULES: u64 = 0;

/// Whether an incident is silenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::alerts) enum Suppression {
    Clear,
    Silenced(Arc<Silence>),
    /// The answer is not known yet, because this turn has used up its `BUDGET` for matching
    /// silences.
    Unknown,
}

/// A question about one incident of a subject: whether a silence suppresses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::alerts) enum Query {
    /// Whether an incident of this kind is suppressed now.
    Now(Kind),
    /// Whether an outage that began at this time was *planned*: covered by a silence or a
    /// maintenance window. Such an outage does not count towards flapping.
    PastOutage(Wall),
}

impl Query {
    const fn kind(self) -> Kind {
        match self {
            Self::Now(kind) => kind,
            Self::PastOutage(_) => Kind::Outage,
        }
    }
}

/// A silence or maintenance window that is active or has recently ended.
#[derive(Debug, PartialEq, Eq)]
struct Rule {
    silence: Arc<Silence>,
    /// Whether the silence was in effect when the rules were last refreshed.
    is_active: bool,
}

impl Rule {
    /// Whether this rule suppresses the incident of `subject` that `query` asks about.
    fn suppresses(&self, subject: &Subject, query: Query, patterns: Patterns) -> bool {
        let silence = &self.silence;
        match query {
            Query::Now(kind) => self.is_active && self.matches(subject, kind, patterns),
            Query::PastOutage(began) => {
                // An acknowledgement does not make an outage planned.
                let is_acknowledgement = matches!(silence.kind, Quieting::Acknowledgement(_));
                !is_acknowledgement && silence.suppresses(subject, Kind::Outage, began, patterns)
            }
        }
    }

    /// Whether the silence applies to this incident, even if the silence has ended by now.
    fn matches(&self, subject: &Subject, kind: Kind, patterns: Patterns) -> bool {
        let time_within_silence = self.silence.from;
        self.silence
            .suppresses(subject, kind, time_within_silence, patterns)
    }
}

/// Maps a substring of a label's value to the ascending numbers of the rules that require it.
type ByText = BTreeMap<Box<[u8]>, Vec<u64>>;

/// A place in the index: a substring that a silence requires in the value of a label.
struct IndexKey<'a> {
    /// The label's name, and the length of `text`, which tells a search what substrings to look up.
    label_and_length: (Box<str>, usize),
    text: &'a [u8],
}

/// The answer to an earlier [`Query`].
#[derive(Clone, Copy, Debug)]
enum Cached {
    /// No rule up to and including this number suppresses the incident.
    ClearUpTo(u64),
    /// The rule with this number suppresses the incident.
    SilencedBy(u64),
}

/// An index of the silences, and a cache of which subjects they suppress.
#[derive(Debug, Default)]
pub(super) struct Index {
    patterns: Patterns,
    /// Active and recently ended silences, by number.
    rules: BTreeMap<u64, Rule>,
    /// The highest number that a rule has had. Numbers start at 1.
    last_number: u64,
    /// The silences that require a substring in a label, by (label name, length of the substring).
    indexed: BTreeMap<(Box<str>, usize), ByText>,
    /// The numbers of the rules that require no substring, and so must always be tried.
    unindexed: Vec<u64>,
    /// The answers to earlier queries, by the id of the subject.
    cache: BTreeMap<Arc<str>, Vec<(Query, Cached)>>,
    /// The queries that did not fit into a turn's budget.
    backlog: Vec<(Arc<str>, Query)>,
    /// How much of this turn's [`BUDGET`] is used.
    spent: usize,
}

impl Index {
    pub(super) fn new(patterns: Patterns) -> Self {
        Self {
            patterns,
            ..Self::default()
        }
    }

    /// Resets the work budget. Call this once per turn.
    pub(super) const fn renew_budget(&mut self) {
        self.spent = 0;
    }

    /// Updates the rules that incidents are matched against: one for each silence or maintenance
    /// window that is active or has recently ended. `has_elapsed` returns whether a silence has
    /// ended on the monotonic clock. Returns whether the rules have changed.
    pub(super) fn refresh(
        &mut self,
        quiet: &Quiet,
        wall: Wall,
        has_elapsed: impl Fn(&Silence) -> bool,
    ) -> bool {
        // The next search for due alerts repeats the unanswered queries.
        self.backlog.clear();

        let before = std::mem::take(&mut self.rules);
        // The occurrences of a maintenance window share an id, so the key includes the start.
        let old_numbers: BTreeMap<_, _> = before
            .iter()
            .map(|(number, rule)| ((&rule.silence.id, rule.silence.from), *number))
            .collect();

        for silence in quiet.silences.values().chain(&quiet.windows) {
            // An ended silence is kept for a while, for queries about past outages.
            let is_long_over = after(silence.until, Silence::AFFECTS_FLAPPING) < wall;
            if wall < silence.from || is_long_over {
                continue;
            }
            let is_active = silence.is_active(wall) && !has_elapsed(silence);
            let rule = Rule {
                silence: Arc::clone(silence),
                is_active,
            };

            // An unchanged rule keeps its number, so that the cached results remain valid.
            let number = match old_numbers.get(&(&silence.id, silence.from)) {
                Some(number) if before[number] == rule => *number,
                _ => {
                    self.last_number += 1;
                    self.last_number
                }
            };
            self.rules.insert(number, rule);
        }

        let has_changed = !self.rules.keys().eq(before.keys());
        if has_changed {
            self.reindex();
        }
        has_changed
    }

    /// Rebuilds the index. Each rule is listed under one substring that it requires in a label. A
    /// rule that requires none goes to `unindexed`, and is tried for every incident.
    fn reindex(&mut self) {
        self.indexed.clear();
        self.unindexed.clear();

        for (number, rule) in &self.rules {
            match self.least_used_key(&rule.silence) {
                Some(IndexKey {
                    label_and_length,
                    text,
                }) => {
                    let by_text = self.indexed.entry(label_and_length).or_default();
                    by_text.entry(text.into()).or_default().push(*number);
                }
                None => self.unindexed.push(*number),
            }
        }
    }

    /// Chooses where the index lists `silence`; `None` if no matcher requires a substring.
    ///
    /// All matchers must hold, so any required substring would do. The one with the fewest rules is
    /// best, because a common matcher such as `env="production"` would not narrow a search.
    fn least_used_key<'a>(&self, silence: &'a Silence) -> Option<IndexKey<'a>> {
        let keys = silence.of.iter().map(|matcher| {
            let text = matcher.required_text().as_bytes();
            IndexKey {
                label_and_length: (matcher.name.clone(), text.len()),
                text,
            }
        });
        keys.filter(|key| !key.text.is_empty())
            .min_by_key(|key| self.rule_count_under(key))
    }

    /// How many rules the index lists under `key`.
    fn rule_count_under(&self, key: &IndexKey<'_>) -> usize {
        self.indexed
            .get(&key.label_and_length)
            .and_then(|by_text| by_text.get(key.text))
            .map_or(0, Vec::len)
    }

    /// Drops the cached results of a subject that has changed or is gone.
    pub(super) fn forget(&mut self, id: &str) {
        self.cache.remove(id);
    }

    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Answers the queries in the backlog, until this turn's [`BUDGET`] is spent. The answers only
    /// go into the cache, where the next search for due alerts finds them.
    pub(super) fn match_backlog(&mut self, subjects: &BTreeMap<Arc<str>, Arc<Subject>>) {
        while self.spent < BUDGET
            && let Some((id, query)) = self.backlog.pop()
        {
            if let Some(subject) = subjects.get(&id) {
                self.suppression(&id, subject, query);
            }
            self.spent += 1;
        }
    }

    /// Whether a silence suppresses an incident of the subject `id`. Caches the answer. If the
    /// cache has none and this turn's budget is spent, adds the query to the backlog for
    /// [`Self::match_backlog`], and returns [`Suppression::Unknown`].
    pub(super) fn suppression(
        &mut self,
        id: &Arc<str>,
        subject: &Subject,
        query: Query,
    ) -> Suppression {
        if self.rules.is_empty() {
            return Suppression::Clear;
        }

        let silenced = |rule: &Rule| Suppression::Silenced(Arc::clone(&rule.silence));

        // Rules are numbered in the order in which they were added. Use the cached answer, or else
        // find the number of the last rule that needs no new check.
        let checked_up_to = match self.cached(id, query) {
            Some(Cached::ClearUpTo(last)) if last == self.last_number => return Suppression::Clear,
            Some(Cached::ClearUpTo(last)) => last,
            Some(Cached::SilencedBy(number)) => match self.rules.get(&number) {
                Some(rule) => return silenced(rule),
                // That silence has changed or is gone, so all others must be tried.
                None => BEFORE_ALL_RULES,
            },
            None => BEFORE_ALL_RULES,
        };
        if self.spent >= BUDGET {
            self.backlog.push((Arc::clone(id), query));
            return Suppression::Unknown;
        }

        let mut spent = self.spent;
        let found = self.find_suppressing_rule(subject, query, checked_up_to, &mut spent);
        self.spent = spent;
        match found {
            Some(number) => {
                self.remember(id, query, Cached::SilencedBy(number));
                silenced(&self.rules[&number])
            }
            None => {
                self.remember(id, query, Cached::ClearUpTo(self.last_number));
                Suppression::Clear
            }
        }
    }

    /// Like [`Self::suppression`], but without the cache and the budget.
    pub(super) fn search(&self, subject: &Subject, query: Query) -> Suppression {
        match self.find_suppressing_rule(subject, query, BEFORE_ALL_RULES, &mut 0) {
            Some(number) => Suppression::Silenced(Arc::clone(&self.rules[&number].silence)),
            None => Suppression::Clear,
        }
    }

    fn cached(&self, id: &str, query: Query) -> Option<Cached> {
        let results = self.cache.get(id)?;
        let (_, result) = results.iter().find(|(asked, _)| *asked == query)?;
        Some(*result)
    }

    fn remember(&mut self, id: &Arc<str>, query: Query, result: Cached) {
        let results = self.cache.entry(Arc::clone(id)).or_default();
        results.retain(|(asked, _)| *asked != query);
        results.reserve_exact(1);
        results.push((query, result));
    }

    /// Finds a silence that suppresses the incident of `subject`, and returns the number of its
    /// rule. Tries only the rules with numbers above `checked_up_to`, and adds the work to `spent`.
    fn find_suppressing_rule(
        &self,
        subject: &Subject,
        query: Query,
        checked_up_to: u64,
        spent: &mut usize,
    ) -> Option<u64> {
        let try_rule = |number: &u64, spent: &mut usize| {
            let rule = &self.rules[number];
            *spent += rule.silence.of.len().max(1);
            rule.suppresses(subject, query, self.patterns)
        };

        // Trying a few rules one by one is cheaper than the index.
        if self.last_number - checked_up_to <= FEW {
            let unchecked = self.rules.range(checked_up_to + 1..);
            return unchecked
                .map(|(number, _)| *number)
                .find(|number| try_rule(number, spent));
        }

        // Collect the rules that could match the labels, as lists of ascending numbers.
        let labels = Labels::of(subject, query.kind());
        let mut lists = BTreeSet::from([&self.unindexed]);
        *spent += add_lists_from_index(&mut lists, &self.indexed, &labels);

        lists
            .into_iter()
            .flat_map(|list| numbers_above(list, checked_up_to))
            .copied()
            .find(|number| try_rule(number, spent))
    }
}

/// The part of the ascending `numbers` that is above `limit`.
fn numbers_above(numbers: &[u64], limit: u64) -> &[u64] {
    &numbers[numbers.partition_point(|number| *number <= limit)..]
}

/// Finds the silences that could match `labels`, and adds their rule numbers to `candidates`.
/// Returns the number of steps taken, which count against [`BUDGET`].
///
/// For example, a silence for `env=prod` is indexed under `("env", 4)` and the text `prod`. It is
/// found by looking up every 4 consecutive bytes of the subject's `env`.
fn add_lists_from_index<'a>(
    candidates: &mut BTreeSet<&'a Vec<u64>>,
    index: &'a BTreeMap<(Box<str>, usize), ByText>,
    labels: &Labels<'_>,
) -> usize {
    let mut steps = 0;
    for ((label, text_length), rules_by_text) in index {
        steps += 1;
        let substrings = labels
            .values(label)
            .flat_map(|value| value.as_bytes().windows(*text_length));
        for substring in substrings {
            steps += 1;
            if let Some(rule_numbers) = rules_by_text.get(substring) {
                candidates.insert(rule_numbers);
            }
        }
    }
    steps
}
