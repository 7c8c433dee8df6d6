//! Converts YAML nodes to typed values and records errors with their positions.
//!
//! A conversion returns `None` after recording an error, so that one run reports every error.
//! [`Fields::finish`] reports the keys of a mapping that were never read.

mod inputs;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use base::Duration;

use crate::error::Errors;
use crate::regexes::TARGET_SIZE_MAX;
use crate::stand_in::StandIns;
use crate::{
    Check, Diagnostic, ErrorKind, Key, Kind, Message, Node, Position, message, quantity, quote,
    quote_key, term,
};

/// Looks up an environment variable.
pub type Env<'e> = &'e dyn Fn(&str) -> Option<String>;

const NO_FILES: &str =
    "targets created through the API cannot read files; define this target in the config file";
/// The capacity of the validation cache and of the string interner.
const CACHE_MAX: usize = 4_096;

/// The state of one parse: its errors and caches.
pub struct Decoder<'e> {
    pub errors: Errors,
    /// The settings so far that have no effect.
    pub warnings: crate::Warnings,
    env: Env<'e>,
    reads_files: bool,
    stand_ins: Option<&'e StandIns>,
    /// The keys and names of the variables in typed values.
    substituted: BTreeSet<(String, String)>,
    lacks_secret: bool,
    checked: HashMap<(&'static str, Box<str>), Result<usize, Diagnostic>>,
    /// The estimated size of the patterns of the target that is being read.
    pub compiled: Option<usize>,
    interned: HashSet<Arc<str>>,
}

impl<'e> Decoder<'e> {
    pub fn new(env: Env<'e>) -> Self {
        Self {
            errors: Errors::default(),
            warnings: crate::Warnings::default(),
            env,
            reads_files: true,
            stand_ins: None,
            substituted: BTreeSet::new(),
            lacks_secret: false,
            checked: HashMap::new(),
            compiled: None,
            interned: HashSet::new(),
        }
    }

    /// A decoder for untrusted input. It rejects file names without opening the files.
    pub fn without_files(env: Env<'e>) -> Self {
        Self {
            reads_files: false,
            ..Self::new(env)
        }
    }

    pub fn env(&self) -> Env<'e> {
        self.env
    }

    pub fn error(&mut self, at: Position, error: impl Into<Diagnostic>) {
        if self.stand_ins.is_some_and(|it| it.reject(at)) {
            self.errors.unreported += 1;
        } else {
            self.errors.push(at, error);
        }
    }

    /// Records an error and returns `None`.
    pub fn fail<T>(&mut self, at: Position, error: impl Into<Diagnostic>) -> Option<T> {
        self.error(at, error);
        None
    }

    /// Records an error if the collection `key` has more than `limit` of `what`.
    pub fn at_most(
        &mut self,
        at: Position,
        key: &str,
        count: usize,
        what: impl Into<Message>,
        limit: usize,
    ) -> Option<()> {
        let message = || message!("{} has {count} {} (limit: {limit})", term::key(key), what);
        self.value(at, (count <= limit).then_some(()).ok_or_else(message))
    }

    /// Returns the value of `result`, or records its error.
    pub fn value<T>(
        &mut self,
        at: Position,
        result: Result<T, impl Into<Diagnostic>>,
    ) -> Option<T> {
        result.map_err(|error| self.error(at, error)).ok()
    }

    /// Returns a shared copy of `text`, because many targets have the same labels.
    pub fn intern(&mut self, text: &str) -> Arc<str> {
        if let Some(known) = self.interned.get(text) {
            return Arc::clone(known);
        }
        if self.interned.len() >= CACHE_MAX {
            self.interned.clear();
        }
        let shared: Arc<str> = text.into();
        self.interned.insert(Arc::clone(&shared));
        shared
    }

    /// The unexpanded text of a scalar. Null, lists and mappings are errors.
    pub fn written<'n>(&mut self, key: &str, node: &'n Node<'_>) -> Option<&'n str> {
        let message = match &node.kind {
            Kind::Scalar { text, plain } if !(*plain && is_null(text)) => return Some(text),
            Kind::Scalar { .. } => no_value(quote_key(key)),
            Kind::List(_) => message!("{} must be a single value, not a list", term::key(key)),
            Kind::Map(_) => message!("{} must be a single value, not a mapping", term::key(key)),
            Kind::Refused => return None,
        };
        self.fail(node.at, message)
    }

    /// A scalar's text with its variables replaced.
    pub fn expanded(&mut self, key: &str, node: &Node<'_>) -> Option<String> {
        self.expanded_among(key, node, &[])
    }

    /// Converts the expanded text with `parse`, and records its error.
    pub fn parsed<T, E: Into<Diagnostic>>(
        &mut self,
        key: &str,
        node: &Node<'_>,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        let text = self.expanded(key, node)?;
        self.value(node.at, parse(&text))
    }

    /// Validates the expanded text and returns it unexpanded, so that secrets stay on this node.
    pub fn text(&mut self, key: &str, node: &Node<'_>, check: Check) -> Option<Box<str>> {
        let written = self.written(key, node)?;
        self.passes(node.at, written, check)?;
        Some(written.into())
    }

    /// Expands and validates `written`, recording any error.
    pub fn passes(&mut self, at: Position, written: &str, check: Check) -> Option<()> {
        if matches!(check, Check::File(..)) && !self.reads_files {
            return self.fail(at, Diagnostic::needs_file(NO_FILES));
        }

        let before = self.errors.count();
        if matches!(check, Check::File(..)) && self.skips_file(at, written) {
            return (self.errors.count() == before).then_some(());
        }

        let (Check::File(name, _) | Check::Compiled(name, _)) = check else {
            return self.value(at, self.run(at, written, check)).map(drop);
        };
        if self.compiled > Some(TARGET_SIZE_MAX) {
            return None;
        }

        let key = (name, Box::from(written));
        let result = match self.checked.get(&key) {
            Some(known) => known.clone(),
            None => {
                if self.checked.len() >= CACHE_MAX {
                    self.checked.clear();
                }
                let result = self.run(at, written, check);
                self.checked.insert(key, result.clone());
                result
            }
        };

        // Rejecting a pattern can take as long as compiling the largest one.
        let size = *result.as_ref().unwrap_or(&(TARGET_SIZE_MAX / 8));
        self.compiled = self.compiled.map(|total| total + size);
        self.value(at, result)?;
        if self.compiled > Some(TARGET_SIZE_MAX) {
            return self.fail(at, "the regexes and JSON paths of this target compile to more than 32 MiB; use fewer or simpler ones");
        }
        Some(())
    }

    /// An integer within `bounds`.
    pub fn integer(
        &mut self,
        key: &str,
        node: &Node<'_>,
        bounds: RangeInclusive<u64>,
    ) -> Option<u64> {
        let text = self.expanded(key, node)?;
        let number = quantity::integer(&text).filter(|n| bounds.contains(n));
        let (low, high) = bounds.into_inner();
        let message = || {
            let text = quote(&text);
            message!(
                "{} must be an integer from {low} to {high}, not {text}",
                term::key(key)
            )
        };
        self.value(node.at, number.ok_or_else(message))
    }

    /// `true` or `false`, or YAML 1.1's `yes`, `no`, `on` and `off`.
    pub fn boolean(&mut self, key: &str, node: &Node<'_>) -> Option<bool> {
        let text = self.expanded_among(key, node, &["true", "false"])?;
        let is_one_of = |names: &[&str]| names.iter().any(|w| w.eq_ignore_ascii_case(&text));
        if is_one_of(&["true", "yes", "on"]) {
            return Some(true);
        }
        if is_one_of(&["false", "no", "off"]) {
            return Some(false);
        }
        let text = quote(&text);
        self.fail(
            node.at,
            message!("{} must be true or false, not {text}", term::key(key)),
        )
    }

    /// A duration longer than zero.
    pub fn duration(&mut self, key: &str, node: &Node<'_>) -> Option<Duration> {
        let text = self.expanded(key, node)?;
        let result = quantity::duration(&text).map_err(|why| message!("{}: {why}", term::key(key)));
        self.value(node.at, result)
    }

    /// A duration, or zero for `off`. Also accepts `false`, because YAML 1.1 tools such as Helm
    /// convert an unquoted `off` to it.
    pub fn duration_or_off(&mut self, key: &str, node: &Node<'_>) -> Option<Duration> {
        let text = self.expanded(key, node)?;
        if text.eq_ignore_ascii_case("off") || text.eq_ignore_ascii_case("false") {
            return Some(Duration::ZERO);
        }
        let result = quantity::duration(&text)
            .map_err(|why| message!("{}: {why} ('off' disables it)", term::key(key)));
        self.value(node.at, result)
    }

    /// One of several names, ignoring case.
    pub fn choice<T: Copy>(
        &mut self,
        key: &str,
        node: &Node<'_>,
        choices: &[(&str, T)],
    ) -> Option<T> {
        let names: Vec<&str> = choices.iter().map(|&(name, _)| name).collect();
        let text = self.expanded_among(key, node, &names)?;
        let found = choices
            .iter()
            .find(|&&(name, _)| name.eq_ignore_ascii_case(&text));
        let message = || {
            let text = quote(&text);
            message!("{} must be {}, not {text}", term::key(key), one_of(&names))
        };
        self.value(node.at, found.map(|&(_, value)| value).ok_or_else(message))
    }

    /// An IP address and a port to listen on.
    pub fn socket(&mut self, key: &str, node: &Node<'_>) -> Option<SocketAddr> {
        let text = self.expanded(key, node)?;
        let message = |_| {
            let text = quote(&text);
            message!(
                "{} must be an IP address and a port, such as 127.0.0.1:7717 or [::1]:7717, not \
                 {text}",
                term::key(key)
            )
        };
        self.value(node.at, text.parse().map_err(message))
    }

    /// The items of a non-empty list. A single value counts as a list of one.
    pub fn one_or_more<'a>(&mut self, key: &str, node: Node<'a>) -> Option<Vec<Node<'a>>> {
        match node.kind {
            Kind::List(items) if items.is_empty() => {
                let message = message!(
                    "{} is an empty list; add an item or remove the key",
                    term::key(key)
                );
                self.fail(node.at, message)
            }
            Kind::List(items) => Some(items),
            Kind::Refused => None,
            Kind::Scalar { .. } | Kind::Map(_) => Some(vec![node]),
        }
    }

    /// The items of a list, which may be empty.
    pub fn list<'a>(&mut self, key: &str, node: Node<'a>) -> Option<Vec<Node<'a>>> {
        match node.kind {
            Kind::List(items) => Some(items),
            Kind::Refused => None,
            Kind::Scalar { .. } | Kind::Map(_) => self.fail(
                node.at,
                message!("{} must be a list, such as [a, b]", term::key(key)),
            ),
        }
    }

    /// The entries of a mapping with arbitrary keys. `place` names the mapping in errors.
    pub fn pairs<'a>(
        &mut self,
        place: impl Into<Message>,
        node: Node<'a>,
    ) -> Option<Vec<(Key<'a>, Node<'a>)>> {
        match node.kind {
            Kind::Map(pairs) => Some(pairs),
            Kind::Refused => None,
            Kind::Scalar { .. } | Kind::List(_) => {
                let message = if is_empty(&node) {
                    no_value(place)
                } else {
                    message!("{} must be a mapping, such as {{ key: value }}", place)
                };
                self.fail(node.at, message)
            }
        }
    }

    /// A mapping with fixed keys. `place` names the mapping in errors.
    pub fn fields<'a>(&mut self, place: impl Into<Message>, node: Node<'a>) -> Option<Fields<'a>> {
        let at = node.at;
        let place = place.into();
        let pairs = self.pairs(&place, node)?;
        Some(Fields {
            at,
            place,
            pairs,
            known: Vec::new(),
        })
    }
}

/// A mapping with fixed keys.
#[derive(Debug)]
pub struct Fields<'a> {
    pub at: Position,
    place: Message,
    pairs: Vec<(Key<'a>, Node<'a>)>,
    known: Vec<&'static str>,
}

impl<'a> Fields<'a> {
    pub fn take(&mut self, key: &'static str) -> Option<Node<'a>> {
        self.known.push(key);
        let place = self.pairs.iter().position(|(k, _)| k.text == key)?;
        // All entries of these are often commented out. Other keys may have been cut off.
        Some(self.pairs.remove(place).1)
            .filter(|it| !matches!(key, "labels" | "headers") || !is_empty(it))
    }

    /// Converts the value of `key`, if present.
    pub fn read<'e, T>(
        &mut self,
        decoder: &mut Decoder<'e>,
        key: &'static str,
        convert: impl FnOnce(&mut Decoder<'e>, &str, &Node<'_>) -> Option<T>,
    ) -> Option<T> {
        let node = self.take(key)?;
        convert(decoder, key, &node)
    }

    /// Like [`Self::read`], but also returns the position of the value.
    pub fn read_at<'e, T>(
        &mut self,
        decoder: &mut Decoder<'e>,
        key: &'static str,
        convert: impl FnOnce(&mut Decoder<'e>, &str, &Node<'_>) -> Option<T>,
    ) -> Option<(T, Position)> {
        let node = self.take(key)?;
        Some((convert(decoder, key, &node)?, node.at))
    }

    /// Reads `key` with [`Decoder::text`].
    pub fn text(
        &mut self,
        decoder: &mut Decoder<'_>,
        key: &'static str,
        check: Check,
    ) -> Option<Box<str>> {
        decoder.text(key, &self.take(key)?, check)
    }

    /// Records an error if `key` is missing. Call it before reading the key.
    pub fn require(&mut self, decoder: &mut Decoder<'_>, key: &'static str) -> &mut Self {
        if !self.has(key) {
            let message = message!(
                "{} is missing the required key {}",
                &self.place,
                term::key(key)
            );
            decoder.error(self.at, Diagnostic::missing(key, message));
        }
        self
    }

    /// Like [`Self::text`], but a missing key is an error.
    pub fn required_text(
        &mut self,
        decoder: &mut Decoder<'_>,
        key: &'static str,
        check: Check,
    ) -> Option<Box<str>> {
        self.require(decoder, key).text(decoder, key, check)
    }

    /// Whether `key` is present and has not been read.
    pub fn has(&self, key: &str) -> bool {
        self.pairs.iter().any(|(k, _)| k.text == key)
    }

    /// Reports every key that was not read. `later` lists keys reserved for future versions.
    pub fn finish(self, decoder: &mut Decoder<'_>, later: &[&str]) {
        for (key, value) in &self.pairs {
            // Inside `{ }`, a comma in an unquoted password turns the rest of it into a key.
            let is_fragment = is_empty(value)
                && !later.contains(&&*key.text)
                && !key.text.contains(':')
                && nearest(&key.text, &self.known).is_none();
            let name = if is_fragment {
                model::redact::HIDDEN
            } else {
                &key.text
            };
            let message = unknown_key(name, &self.place, &self.known, later);
            decoder.error(key.at, Diagnostic::new(ErrorKind::UnknownKey, message));
        }
    }
}

/// Converts a number whose bounds were checked by [`Decoder::integer`].
pub fn narrow<T: TryFrom<u64>>(number: u64) -> T {
    T::try_from(number).ok().expect("the bounds fit the type")
}

fn no_value(place: impl Into<Message>) -> Message {
    message!("{} has no value; set one or remove the key", place)
}

/// The error for an unknown key, with a suggestion or the list of valid keys.
pub fn unknown_key(
    key: &str,
    place: impl Into<Message>,
    known: &[&str],
    later: &[&str],
) -> Message {
    if later.contains(&key) {
        return message!(
            "{} is not in this version of roundsman; remove the key",
            term::key(key)
        );
    }

    let head = message!("unknown key {}", quote_key(key));
    if let Some(near) = nearest(key, known) {
        return message!("{}; did you mean {}?", head, term::key(near));
    }

    let place = term::inside(&place.into());
    message!("{}{}; valid keys: {}", head, place, known.join(", "))
}

/// The known key that `key` is most likely a typo of.
fn nearest<'k>(key: &str, known: &[&'k str]) -> Option<&'k str> {
    // The edit distance takes quadratic time, and no known key is this long.
    if key.len() > 64 {
        return None;
    }
    let lower = key.to_lowercase().replace('-', "_");
    let distance = |name: &&str| strsim::osa_distance(&lower, name);
    let near = known.iter().copied().min_by_key(distance)?;
    (distance(&near) <= (near.len() / 3).max(1)).then_some(near)
}

/// "a, b or c".
pub fn one_of(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [only] => (*only).to_owned(),
        [most @ .., last] => format!("{} or {last}", most.join(", ")),
    }
}

pub fn is_null(text: &str) -> bool {
    matches!(text, "" | "~" | "null" | "Null" | "NULL")
}

/// Whether a node is a plain null.
pub fn is_empty(node: &Node<'_>) -> bool {
    matches!(&node.kind, Kind::Scalar { text, plain: true } if is_null(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_key_names_the_nearest_known_one() {
        let known = ["interval", "timeout", "ip", "follow_redirects"];
        let message = |key| unknown_key(key, "a target", &known, &["exclusive"]);
        assert_eq!(
            message("intervall"),
            "unknown key 'intervall'; did you mean 'interval'?"
        );
        assert_eq!(
            message("Follow-Redirects"),
            "unknown key 'Follow-Redirects'; did you mean 'follow_redirects'?"
        );
        assert_eq!(
            message("colour"),
            "unknown key 'colour' in a target; valid keys: interval, timeout, ip, \
                 follow_redirects"
        );
        assert!(message("exclusive").starts_with("'exclusive' is not in this version"));
        assert!(message(&"x".repeat(1_000_000)).len() < 200);
    }

    #[test]
    fn interned_strings_are_shared_and_bounded() {
        let mut decoder = Decoder::new(&|_| None);
        let one = decoder.intern("web");
        let two = decoder.intern("web");
        assert!(Arc::ptr_eq(&one, &two));
        for n in 0..3 * CACHE_MAX {
            decoder.intern(&n.to_string());
        }
        assert!(decoder.interned.len() <= CACHE_MAX);
    }

    #[test]
    fn alternatives_are_joined_with_or() {
        assert_eq!(one_of(&["a"]), "a");
        assert_eq!(one_of(&["a", "b", "c"]), "a, b or c");
    }
}
