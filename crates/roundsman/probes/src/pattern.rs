//! Compiled regular expressions, shared between targets.

use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, Instant};

use config_reader::regexes;
use net::ProbeError;
use regex::bytes::Regex;

use crate::Run;
use crate::capacity::INLINE_MAX;

/// The estimated size at which the cache of compiled patterns is cleared.
const CACHE_MAX: usize = 128 << 20;
/// The age at which a new pattern clears the cache. Targets keep their patterns, so this frees only unused ones.
const AGE_MAX: Duration = Duration::from_mins(15);

/// A cache of compiled patterns, so that targets with the same pattern share it.
#[derive(Default)]
pub(crate) struct Patterns {
    compiled: HashMap<(Box<str>, bool), Regex>,
    size: usize,
    since: Option<Instant>,
}

/// Expands the variables in a string.
pub(crate) type Expand<'e> = &'e dyn Fn(&str) -> Result<String, String>;

/// A compiled pattern. It is displayed unexpanded, because variables may hold secrets.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    regex: Regex,
    /// The unexpanded text, if it differs from the regex.
    written: Option<Box<str>>,
}

impl Pattern {
    pub(crate) fn is_match(&self, bytes: &[u8]) -> bool {
        self.regex.is_match(bytes)
    }

    /// The first group that takes part in the first match, or the whole match if there are no groups.
    pub(crate) fn first_group(&self, bytes: &[u8]) -> Option<std::ops::Range<usize>> {
        let groups = self.regex.captures(bytes)?;
        let found = groups.iter().skip(usize::from(groups.len() > 1));
        found.flatten().next().map(|group| group.range())
    }

    /// Whether the pattern starts by switching from characters to bytes, as `(?-u)` does.
    pub(crate) fn is_binary(&self) -> bool {
        let flags = self.regex.as_str().strip_prefix("(?");
        let flags = flags.and_then(|rest| rest.split_once(')')?.0.split_once('-'));
        flags.is_some_and(|(on, off)| on.chars().all(char::is_alphabetic) && off == "u")
    }

    /// The worst-case work per input byte: about the number of states that can be active at once.
    pub(crate) fn cost(&self) -> usize {
        let text = self.regex.as_str();
        let counts = text.split('{').skip(1).filter_map(|rest| {
            let bounds = rest.split('}').next()?.split(',');
            bounds
                .filter_map(|bound| bound.trim().parse::<usize>().ok())
                .max()
        });
        counts
            .fold(text.len(), |cost, count| cost.saturating_mul(count.max(1)))
            .min(INLINE_MAX)
    }

    /// Where the first match begins and ends.
    pub(crate) async fn find(
        &self,
        run: &Run<'_>,
        bytes: &[u8],
    ) -> Result<Option<std::ops::Range<usize>>, ProbeError> {
        // A task can read up to 128 times before it yields, and searches after every read.
        if bytes.len().saturating_mul(self.cost()) <= INLINE_MAX / 16 {
            return Ok(self.regex.find(bytes).map(|found| found.range()));
        }
        let regex = self.regex.clone();
        let bytes = bytes.to_vec();
        run.evaluate(0, move |_| regex.find(&bytes).map(|found| found.range()))
            .await
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.written.as_deref().unwrap_or(self.regex.as_str()))
    }
}

impl Patterns {
    /// Compiles a pattern for a whole body or header.
    pub(crate) fn whole(&mut self, written: &str, expand: Expand<'_>) -> Result<Pattern, String> {
        self.get(written, false, expand)
    }

    /// Compiles a pattern for a dialogue, in which `^` and `$` match at line boundaries.
    pub(crate) fn line(&mut self, written: &str, expand: Expand<'_>) -> Result<Pattern, String> {
        self.get(written, true, expand)
    }

    fn get(&mut self, written: &str, lines: bool, expand: Expand<'_>) -> Result<Pattern, String> {
        let expanded = expand(written)?;
        let regex = self
            .compiled(&expanded, lines, Instant::now())
            .map_err(|reason| format!("pattern {written:?}: {reason}"))?;
        let written = (expanded != written).then(|| written.into());
        Ok(Pattern { regex, written })
    }

    fn compiled(&mut self, pattern: &str, lines: bool, now: Instant) -> Result<Regex, String> {
        let key = (pattern.into(), lines);
        if let Some(made) = self.compiled.get(&key) {
            return Ok(made.clone());
        }
        let (made, size) = regexes::compile(pattern, lines)?;
        if self.size + size > CACHE_MAX || self.since.is_some_and(|at| now - at >= AGE_MAX) {
            *self = Self::default();
        }
        self.since.get_or_insert(now);
        self.size += size;
        self.compiled.insert(key, made.clone());
        Ok(made)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_patterns_of_removed_targets_do_not_accumulate() {
        let mut patterns = Patterns::default();
        let start = Instant::now();
        for minute in 0..100 {
            let now = start + Duration::from_mins(minute);
            patterns.compiled(&minute.to_string(), false, now).unwrap();
            assert!(patterns.compiled.len() <= 15);
        }
    }
}
