//! The regular expressions of matchers, compiled once for all threads.

use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use regex::{Regex, RegexBuilder};

/// The most regular expressions in unexpired silences.
pub const PATTERNS_MAX: usize = 10_000;
/// The cache also holds the expressions of the config and of recently expired silences.
const CACHED_MAX: usize = 2 * PATTERNS_MAX;
/// The largest compiled expression in a new silence, in bytes.
const SIZE_MAX: usize = 256 << 10;
/// How often new expressions displace those that have not been used since the previous time.
const SWEEP_EVERY: Duration = Duration::from_mins(15);

static CACHE: LazyLock<RwLock<Cache>> = LazyLock::new(RwLock::default);

#[derive(Default)]
struct Cache {
    /// Each expression has a flag that is set when it is used.
    all: HashMap<String, (Option<Arc<Regex>>, AtomicBool)>,
    swept_at: Option<Instant>,
}

impl Cache {
    fn get(&self, pattern: &str) -> Option<&Option<Arc<Regex>>> {
        let (regex, is_used) = self.all.get(pattern)?;
        is_used.store(true, Relaxed);
        Some(regex)
    }

    fn insert(&mut self, pattern: &str, regex: Option<Arc<Regex>>, now: Instant) {
        if now - *self.swept_at.get_or_insert(now) >= SWEEP_EVERY {
            self.swept_at = Some(now);
            self.all.retain(|_, (_, used)| used.swap(false, Relaxed));
        }
        if self.all.len() >= CACHED_MAX {
            // Evict only some entries, so that those in use are not all recompiled at once.
            let mut counter = 0..;
            (self.all).retain(|_, _| counter.next().is_some_and(|n| n % 16 != 0));
        }
        self.all.insert(pattern.to_owned(), (regex, true.into()));
    }
}

/// Whether a regular expression matches a whole text. An invalid one matches nothing.
pub fn pattern_matches(pattern: &str, text: &str) -> bool {
    compiled(pattern).is_some_and(|regex| regex.is_match(text))
}

/// Validates the expression of a new silence.
pub fn check(pattern: &str) -> Result<(), regex::Error> {
    RegexBuilder::new(&translate(pattern))
        .size_limit(SIZE_MAX)
        .build()?;
    anchored(pattern).map(drop)
}

fn anchored(pattern: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(&format!("^(?:{})$", translate(pattern)))
        .dfa_size_limit(SIZE_MAX)
        .build()
}

fn compiled(pattern: &str) -> Option<Arc<Regex>> {
    if let Some(known) = CACHE
        .read()
        .unwrap_or_else(PoisonError::into_inner)
        .get(pattern)
    {
        return known.clone();
    }
    let regex = anchored(pattern).ok().map(Arc::new);
    let mut cache = CACHE.write().unwrap_or_else(PoisonError::into_inner);
    cache.insert(pattern, regex.clone(), Instant::now());
    regex
}

/// Translates from Alertmanager's syntax (RE2), which has ASCII classes and `\Q…\E`.
fn translate(mut rest: &str) -> String {
    let mut out = String::new();
    while let Some((before, escape)) = rest.split_once('\\') {
        out.push_str(before);
        let mut chars = escape.chars();
        let letter = chars.next();
        rest = chars.as_str();

        match letter {
            Some('d') => out.push_str("[0-9]"),
            Some('D') => out.push_str("[^0-9]"),
            Some('w') => out.push_str("[0-9A-Za-z_]"),
            Some('W') => out.push_str("[^0-9A-Za-z_]"),
            Some('s') => out.push_str(r"[\t\n\f\r\x20]"),
            Some('S') => out.push_str(r"[^\t\n\f\r\x20]"),
            Some('b') => out.push_str(r"(?-u:\b)"),
            Some(literal @ ('<' | '>')) => out.push(literal),
            Some('Q') => {
                let (quoted, tail) = rest.split_once(r"\E").unwrap_or((rest, ""));
                out.push_str(&regex::escape(quoted));
                rest = tail;
            }
            other => out.extend(['\\'].into_iter().chain(other)),
        }
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use model::alerting::Matcher;

    use super::*;

    #[test]
    fn expressions_that_are_no_longer_used_are_dropped() {
        let mut cache = Cache::default();
        let start = Instant::now();
        cache.insert("in use", None, start);
        for minute in 0..600 {
            let now = start + Duration::from_mins(minute);
            cache.insert(&minute.to_string(), None, now);
            assert!(cache.get("in use").is_some() && cache.all.len() <= 31);
        }
    }

    #[test]
    fn patterns_are_anchored_bounded_and_use_re2_syntax() {
        assert!(pattern_matches("a|b", "b") && !pattern_matches("a|b", "ab"));
        assert!(
            pattern_matches(r"[\w-]+\d", "a-1")
                && !pattern_matches(r"\w", "é")
                && pattern_matches(r"\\d", r"\d")
        );
        assert!(pattern_matches(r"\Qa.b\E.", "a.bc") && !pattern_matches(r"\Qa.b", "axb"));
        assert!(check(r"\w{1,253}").is_ok());
        assert!(check("(.{100}){100}").is_err() && check("a)|(b").is_err());
    }

    #[test]
    fn a_thousand_patterns_are_compiled_once() {
        let all = || (0..1_000).map(|n| compiled(&format!("db{n}")).unwrap());
        let first: Vec<_> = all().collect();
        assert!(all().zip(first).all(|(a, b)| Arc::ptr_eq(&a, &b)));
    }

    /// The index of silences would miss a match otherwise.
    #[test]
    fn every_match_contains_the_required_text() {
        let pieces = [
            "ab", "é", "?", "{0}", "|", "(a|b)", "[ab]", "[]ab]", r"\x61", "(?i)", r"\d",
        ];
        let count = pieces.len();
        for n in 0..count.pow(3) {
            let pattern = [n, n / count, n / count / count]
                .map(|n| pieces[n % count])
                .concat();
            let matcher = Matcher {
                is_regex: true,
                ..Matcher::equal("a", &pattern)
            };
            for text in [
                "", "a", "b", "aa", "ab", "AB", "aaa", "aab", "é", "aé", "1", "1a", "1ab", "ABA",
            ] {
                assert!(
                    text.contains(matcher.required_text()) || !pattern_matches(&pattern, text),
                    "{pattern} {text}"
                );
            }
        }
    }
}
