//! Matches many incidents against many silences without stalling the node.
//!
//! Each silence is indexed by a substring that a label's value must contain for the silence to match. Results
//! are cached, so an incident is later matched only against new or changed silences. Each turn has a fixed
//! work budget, and the remaining work continues in later turns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;

use super::{Kind, Labels, Patterns, Quiet, Quieting, Silence, Subject, after, is_node};

/// The most index lookups and matcher evaluations in one turn.
pub(super) const BUDGET: usize = 50_000;

/// If at most this many silences need matching, they are tried one by one, which is cheaper than the index.
const FEW: u64 = 16;

/// Whether an incident is silenced.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Suppression {
    Clear,
    /// The incident is suppressed by the silence with this title.
    Silenced(Arc<str>),
    /// The answer is not known yet, because this turn has used up its `BUDGET` for matching silences.
    Unknown,
}

/// An acknowledgement that `acknowledgements.rs` has found to apply.
#[derive(Debug)]
pub(super) struct Acknowledged {
    pub(super) title: Arc<str>,
    /// The id of the dependency or zone with which the alert was acknowledged.
    pub(super) cause: Option<Arc<str>>,
}

/// A question about one incident of a subject: whether a silence suppresses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Query {
    kind: Kind,
    /// The past time that the question is about; `None` for the present.
    at: Option<Wall>,
}

impl Query {
    /// Asks whether an incident of this kind is suppressed now.
    pub(super) const fn now(kind: Kind) -> Self {
        Self { kind, at: None }
    }

    /// Asks whether an outage that began `at` this time was in a silence or a maintenance window. Such an
    /// outage does not count towards flapping.
    pub(super) const fn past_outage(at: Wall) -> Self {
        Self {
            kind: Kind::Outage,
            at: Some(at),
        }
    }
}

/// A silence or maintenance window that is active or has recently ended.
#[derive(Debug, PartialEq, Eq)]
struct Rule {
    silence: Arc<Silence>,
    is_active: bool,
}

impl Rule {
    /// Whether this rule suppresses the incident of `subject` that `query` asks about.
    fn suppresses(&self, subject: &Subject, query: Query, patterns: Patterns) -> bool {
        let silence = &self.silence;
        match query.at {
            // An acknowledged outage counts towards flapping, because an acknowledgement is for one outage.
            Some(at) => {
                let is_planned = !matches!(silence.kind, Quieting::Acknowledgement(_));
                is_planned && silence.suppresses(subject, query.kind, at, patterns)
            }
            // `is_active` has decided about the present, so pass a time that is within the silence.
            None => {
                self.is_active && silence.suppresses(subject, query.kind, silence.from, patterns)
            }
        }
    }
}

/// Maps a substring of a label's value to the silences that require it, given as keys of `Silences::rules`.
type ByText = BTreeMap<Box<[u8]>, Vec<u64>>;

/// The answer to an earlier [`Query`].
#[derive(Clone, Copy, Debug)]
enum Cached {
    /// The incident matches none of the silences in `Silences::rules` up to and including this key.
    ClearUpTo(u64),
    SilencedBy(u64),
}

/// An index of the silences, and a cache of which subjects they suppress.
#[derive(Debug, Default)]
pub(super) struct Silences {
    pub(super) patterns: Patterns,
    /// The acknowledgements that do not follow a status, by subject and incident.
    pub(super) acknowledged: BTreeMap<(Arc<str>, Kind), Vec<Acknowledged>>,
    /// Active and recently ended silences, keyed by a counter. A changed silence gets a new, higher key.
    rules: BTreeMap<u64, Rule>,
    /// The highest key that a rule has had. Keys start at 1.
    last_number: u64,
    /// The silences that require a substring in a label, by (label name, length of the substring).
    indexed: BTreeMap<(Box<str>, usize), ByText>,
    unindexed: Vec<u64>,
    cache: BTreeMap<Arc<str>, Vec<(Query, Cached)>>,
    /// The queries that did not fit into a turn's budget.
    backlog: Vec<(Arc<str>, Query)>,
    /// How much of this turn's [`BUDGET`] is used.
    spent: usize,
}

impl Silences {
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

    /// Rebuilds the rules from the silences and maintenance windows that are active or have recently ended.
    /// `has_elapsed` returns whether a silence has ended on the monotonic clock.
    pub(super) fn refresh(
        &mut self,
        quiet: &Quiet,
        wall: Wall,
        has_elapsed: impl Fn(&Silence) -> bool,
    ) {
        self.backlog.clear();
        let before = std::mem::take(&mut self.rules);
        let old_numbers: BTreeMap<_, _> = before
            .iter()
            .map(|(number, rule)| ((&rule.silence.id, rule.silence.from), *number))
            .collect();

        for silence in quiet.silences.values().chain(&quiet.windows) {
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

        if !self.rules.keys().eq(before.keys()) {
            self.reindex();
        }
    }

    /// Rebuilds the index. A silence without a matcher that requires a substring cannot be indexed.
    fn reindex(&mut self) {
        self.indexed.clear();
        self.unindexed.clear();

        for (number, rule) in &self.rules {
            // Each matcher that requires a substring is a place in the index where the rule could go.
            let candidates = rule.silence.of.iter().filter_map(|matcher| {
                let text = matcher.required_text().as_bytes();
                let key = (matcher.name.clone(), text.len());
                (!text.is_empty()).then_some((key, text))
            });
            // Index the silence under the matcher that the fewest other silences are indexed under. A common
            // matcher such as `env="production"` would not narrow the search.
            let rarest = candidates.min_by_key(|(key, text)| {
                let others = self.indexed.get(key).and_then(|texts| texts.get(*text));
                others.map(Vec::len)
            });

            match rarest {
                Some((key, text)) => {
                    let texts = self.indexed.entry(key).or_default();
                    texts.entry(text.into()).or_default().push(*number);
                }
                None => self.unindexed.push(*number),
            }
        }
    }

    /// Drops the cached results of a subject that has changed or is gone.
    pub(super) fn forget(&mut self, id: &str) {
        self.cache.remove(id);
    }

    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Looks up the incidents that were left as [`Suppression::Unknown`], until this turn's [`BUDGET`] is spent.
    pub(super) fn resume(&mut self, subjects: &BTreeMap<Arc<str>, Arc<Subject>>) {
        while self.spent < BUDGET
            && let Some((id, query)) = self.backlog.pop()
        {
            if let Some(subject) = subjects.get(&id) {
                self.suppression(&id, subject, query);
            }
            self.spent += 1;
        }
    }

    /// Whether a silence suppresses an incident. If the cache has no answer and this turn's budget is spent, the
    /// query is left for [`Self::resume`].
    pub(super) fn suppression(
        &mut self,
        id: &Arc<str>,
        subject: &Subject,
        query: Query,
    ) -> Suppression {
        if self.rules.is_empty() {
            return Suppression::Clear;
        }

        let silenced = |rule: &Rule| Suppression::Silenced(Arc::clone(rule.silence.title()));

        // Use the cached answer, or else find up to which key the rules are known not to match.
        let checked_up_to = match self.cached(id, query) {
            Some(Cached::ClearUpTo(last)) if last == self.last_number => return Suppression::Clear,
            Some(Cached::ClearUpTo(last)) => last,
            Some(Cached::SilencedBy(number)) => match self.rules.get(&number) {
                Some(rule) => return silenced(rule),
                // That silence has changed or is gone, so all others must be tried.
                None => 0,
            },
            None => 0,
        };
        if self.spent >= BUDGET {
            self.backlog.push((Arc::clone(id), query));
            return Suppression::Unknown;
        }

        match self.search(subject, query, checked_up_to) {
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

    /// The title of the acknowledgement that suppresses an incident at one sink, which [`Self::suppression`] omits.
    ///
    /// The acknowledgement of a dependency or zone counts only if the sink `receives` its alert. Any other sink
    /// may belong to another team, which knows of neither.
    pub(super) fn acknowledgement(
        &self,
        id: &Arc<str>,
        subject: &Subject,
        kind: Kind,
        receives: impl Fn(&str) -> bool,
    ) -> Option<&Arc<str>> {
        let acknowledgements_of = |id: &Arc<str>| self.acknowledged.get(&(Arc::clone(id), kind));
        let own = acknowledgements_of(id)
            .into_iter()
            .flatten()
            .filter(|acknowledged| acknowledged.cause.as_deref().is_none_or(&receives));

        // A lost zone is notified before the gaps that it causes become incidents, so those share its acknowledgement.
        let of_zones = subject
            .depends_on
            .iter()
            .filter(|dependency| is_node(dependency) && receives(dependency))
            .filter_map(acknowledgements_of)
            .flatten();
        own.chain(of_zones)
            .next()
            .map(|acknowledged| &acknowledged.title)
    }

    /// Returns the key in `self.rules` of a silence that suppresses `subject`. Skips the keys up to `checked_up_to`.
    fn search(&mut self, subject: &Subject, query: Query, checked_up_to: u64) -> Option<u64> {
        let labels = Labels::of(subject, query.kind);

        // Collect the sorted lists of the silences that could match.
        let few: Vec<u64>;
        let mut lists = BTreeSet::new();
        if self.last_number - checked_up_to <= FEW {
            few = self
                .rules
                .range(checked_up_to + 1..)
                .map(|(number, _)| *number)
                .collect();
            lists.insert(&few);
        } else {
            // Look up each substring of the subject's labels that has the length of an indexed one.
            lists.insert(&self.unindexed);
            for ((label, length), by_text) in &self.indexed {
                self.spent += 1;
                let substrings = labels
                    .values(label)
                    .flat_map(|value| value.as_bytes().windows(*length));
                for text in substrings {
                    self.spent += 1;
                    lists.extend(by_text.get(text));
                }
            }
        }

        // Try the rules in those lists that have not been checked before.
        let candidates = lists.into_iter().flat_map(|list| {
            let first_unchecked = list.partition_point(|number| *number <= checked_up_to);
            &list[first_unchecked..]
        });
        candidates.copied().find(|number| {
            let rule = &self.rules[number];
            self.spent += rule.silence.of.len().max(1);
            rule.suppresses(subject, query, self.patterns)
        })
    }
}
