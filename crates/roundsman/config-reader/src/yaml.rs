//! Parses YAML into small trees whose nodes carry their positions.
//!
//! [`Reader::node`] builds one section or target at a time, so the whole file is never in memory as
//! a tree. Multiple documents and non-scalar keys are rejected, and so are tags and anchors unless
//! they are enabled. Depth and size are limited after alias expansion, because a few lines could
//! otherwise expand to gigabytes.

mod mapping;
mod node;
mod size;
pub mod write;

use std::collections::HashMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, StrInput, Tag};

use crate::Position;
use crate::error::Errors;
use mapping::{merge, remove_duplicates};
use size::Size;

pub use mapping::duplicate_key;
pub use node::{Key, Kind, Node, node_of};

/// The maximum nesting depth of lists and mappings.
pub(crate) const DEPTH_MAX: usize = 32;
/// The maximum number of nodes in one section or target.
pub(crate) const NODES_MAX: usize = 100_000;
/// The limit for other programs' files, in which one section can list every host.
const FOREIGN_NODES_MAX: usize = 2_000_000;

/// The prefix of a `!!binary` scalar after [`Reader::mark_binary`].
const BINARY_MARK: &str = "\0!!binary ";

/// The bytes of a scalar that [`Reader::mark_binary`] has marked; `None` for any other text.
pub fn binary(text: &str) -> Option<Result<Vec<u8>, String>> {
    let digits: String = text.strip_prefix(BINARY_MARK)?.split_whitespace().collect();
    let bytes = BASE64_STANDARD.decode(digits);
    Some(bytes.map_err(|_| "a '!!binary' value must be Base64".to_owned()))
}

/// An error that ends parsing.
#[derive(Debug)]
pub struct SyntaxError {
    pub at: Position,
    pub message: String,
}

impl SyntaxError {
    pub fn new(at: Position, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { at, message }
    }
}

impl From<ScanError> for SyntaxError {
    fn from(error: ScanError) -> Self {
        let at = Position::new(error.marker().line(), error.marker().col() + 1);
        // The parser's look-ahead reaches its own depth limit before ours applies.
        let message = match error.info() {
            "recursion limit exceeded" => too_deep(),
            flow if flow.contains("',' or") => {
                format!(
                    "invalid YAML: {flow}; quote values such as \"${{NAME}}\" inside {{ }} \
                     and [ ]"
                )
            }
            indentation if indentation.starts_with("invalid indentation") => format!(
                "invalid YAML: {indentation}; indent every further line of a value in brackets or \
                 quotes more than its key, including the closing bracket"
            ),
            "found unprintable character" => {
                "invalid YAML: found an unprintable character; remove \
                 it, or save the file as UTF-8 if it has another encoding"
                    .to_owned()
            }
            other => format!("invalid YAML: {other}"),
        };
        Self { at, message }
    }
}

/// Parses a small YAML or JSON text as a whole. Returns `None` if it has no value.
///
/// JSON allows some text that the YAML parser rejects, such as an escaped surrogate pair. The nodes of
/// such a document have no positions.
pub fn document<'a>(text: &'a str, errors: &mut Errors) -> Result<Option<Node<'a>>, SyntaxError> {
    let mut yaml = || {
        let Some(mut reader) = Reader::open(text)? else {
            return Ok(None);
        };
        let node = reader.node(errors)?;
        reader.close().map(|()| Some(node))
    };
    yaml().or_else(|error| {
        let json = serde_json::from_str(text).ok().map(|json| node_of(&json));
        let within_limits = json.filter(|node| {
            let size = node.size();
            size.depth <= DEPTH_MAX && size.values <= NODES_MAX
        });
        within_limits.map(Some).ok_or(error)
    })
}

/// The kind of value that [`Reader::enter`] found.
#[derive(Debug)]
pub enum Container {
    /// A mapping; its keys follow.
    Map,
    /// A list; its items follow.
    List,
    /// Neither; [`Reader::node`] reads it.
    Other,
}

/// Reads a YAML document one part at a time.
pub struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    peeked: Option<(Event<'a>, Position)>,
    budget: usize,
    /// The values of the anchors, or `None` if anchors are not allowed.
    anchors: Option<HashMap<usize, Node<'a>>>,
    /// The total number of values under anchors.
    anchored: usize,
    nodes_max: usize,
    length: usize,
    /// The amount that anchors and aliases copied in the whole text. A limit per part is not enough:
    /// each of many small targets can refer to one large value.
    copied: Size,
    ignores_tags: bool,
    marks_binary: bool,
}

impl<'a> Reader<'a> {
    /// Advances to the first value of `text`. Returns `None` if there is none.
    pub fn open(text: &'a str) -> Result<Option<Self>, SyntaxError> {
        // YAML allows a byte order mark, which the parser would take for a part of the first key.
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let mut reader = Self {
            parser: Parser::new_from_str(text),
            peeked: None,
            budget: NODES_MAX,
            anchors: None,
            anchored: 0,
            nodes_max: NODES_MAX,
            length: text.len(),
            copied: Size::default(),
            ignores_tags: false,
            marks_binary: false,
        };

        loop {
            match reader.next()? {
                (Event::StreamStart | Event::DocumentStart(_) | Event::Nothing, _) => {}
                (Event::StreamEnd, _) => return Ok(None),
                peeked => {
                    reader.peeked = Some(peeked);
                    return Ok(Some(reader));
                }
            }
        }
    }

    /// Enables anchors, aliases and `<<`. Expanded aliases count toward the limits.
    pub fn allow_anchors(&mut self) {
        self.anchors = Some(HashMap::new());
    }

    /// Marks scalars that have the tag `!!binary`, so that [`binary`] can decode them.
    pub fn mark_binary(&mut self) {
        self.marks_binary = true;
    }

    /// For other programs' files: enables anchors, ignores tags and raises the size limit.
    pub fn allow_all(&mut self) {
        self.allow_anchors();
        self.ignores_tags = true;
        self.nodes_max = self.length.clamp(NODES_MAX, FOREIGN_NODES_MAX);
    }

    /// Enters a mapping or list. Any other value is left unread.
    pub fn enter(&mut self, errors: &mut Errors) -> Result<(Container, Position), SyntaxError> {
        let (event, at) = self.next()?;
        let container = match &event {
            Event::MappingStart(anchor, tag) => {
                reject_anchor_or_tag(*anchor, is_custom(tag.as_deref()), at, errors);
                Container::Map
            }
            Event::SequenceStart(anchor, tag) => {
                reject_anchor_or_tag(*anchor, is_custom(tag.as_deref()), at, errors);
                Container::List
            }
            _ => {
                self.peeked = Some((event, at));
                Container::Other
            }
        };
        Ok((container, at))
    }

    /// Leaves the current mapping or list and returns `true` if it has no more items.
    pub fn ends(&mut self) -> Result<bool, SyntaxError> {
        let (event, at) = self.next()?;
        let ends = matches!(event, Event::MappingEnd | Event::SequenceEnd);
        if !ends {
            self.peeked = Some((event, at));
        }
        Ok(ends)
    }

    /// The next value as a tree, with a fresh budget of nodes.
    pub fn node(&mut self, errors: &mut Errors) -> Result<Node<'a>, SyntaxError> {
        self.budget = self.nodes_max;
        self.tree(0, errors)
    }

    /// The next key of the current mapping, or `None` after an error.
    pub fn key(&mut self, errors: &mut Errors) -> Result<Option<Key<'a>>, SyntaxError> {
        self.budget = self.nodes_max;
        self.pair_key(0, errors)
    }

    /// Skips the next value without building it.
    pub fn skip(&mut self) -> Result<(), SyntaxError> {
        let mut depth = 0_usize;
        loop {
            match self.next()?.0 {
                Event::MappingStart(..) | Event::SequenceStart(..) => depth += 1,
                Event::MappingEnd | Event::SequenceEnd => depth = depth.saturating_sub(1),
                Event::StreamEnd => return Ok(()),
                _ => {}
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }

    /// Fails unless the input ends here.
    pub fn close(&mut self) -> Result<(), SyntaxError> {
        let mut start = None;
        loop {
            let (event, at) = self.next()?;
            match event {
                Event::StreamEnd => return Ok(()),
                Event::DocumentEnd | Event::Nothing => {}
                // Generated files often end with a separator.
                Event::DocumentStart(_) => start = Some(at),
                Event::Scalar(text, ScalarStyle::Plain, ..) if crate::decode::is_null(&text) => {}
                _ => {
                    let message = "multiple YAML documents are not supported; remove the '---' or split \
                         the file";
                    return Err(SyntaxError::new(start.unwrap_or(at), message));
                }
            }
        }
    }

    fn tree(&mut self, depth: usize, errors: &mut Errors) -> Result<Node<'a>, SyntaxError> {
        let (event, at) = self.next()?;
        self.spend(depth, at)?;

        let (anchor, kind) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                let is_string = tag.as_ref().is_some_and(|it| it.suffix == "str");
                let plain = style == ScalarStyle::Plain && !is_string;
                let refused = self.is_refused(anchor, is_custom(tag.as_deref()), at, errors);
                let text = if self.marks_binary && tag.is_some_and(|tag| tag.suffix == "binary") {
                    format!("{BINARY_MARK}{text}").into()
                } else {
                    text
                };
                (anchor, refuse_if(refused, Kind::Scalar { text, plain }))
            }
            Event::SequenceStart(anchor, tag) => {
                let refused = self.is_refused(anchor, is_custom(tag.as_deref()), at, errors);
                (
                    anchor,
                    refuse_if(refused, Kind::List(self.items(depth, errors)?)),
                )
            }
            Event::MappingStart(anchor, tag) => {
                let refused = self.is_refused(anchor, is_custom(tag.as_deref()), at, errors);
                (
                    anchor,
                    refuse_if(refused, Kind::Map(self.pairs(depth, errors)?)),
                )
            }
            Event::Alias(anchor) => return self.alias(anchor, depth, at, errors),
            _ => {
                return Err(SyntaxError::new(
                    at,
                    "unexpected end of input; expected a value",
                ));
            }
        };

        let node = Node { at, kind };
        if let Some(anchors) = self.anchors.as_mut().filter(|_| anchor > 0) {
            let size = node.size();
            self.copied.charge(size, self.length, at)?;
            self.anchored += size.values;
            if self.anchored > self.nodes_max {
                let message = format!(
                    "anchors contain too many values (limit: {})",
                    self.nodes_max
                );
                return Err(SyntaxError { at, message });
            }
            anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    /// Reports an anchor or tag that is not allowed here, and returns whether there was one.
    fn is_refused(&self, anchor: usize, tag: bool, at: Position, errors: &mut Errors) -> bool {
        let anchor = if self.anchors.is_some() { 0 } else { anchor };
        reject_anchor_or_tag(anchor, tag && !self.ignores_tags, at, errors)
    }

    fn alias(
        &mut self,
        anchor: usize,
        depth: usize,
        at: Position,
        errors: &mut Errors,
    ) -> Result<Node<'a>, SyntaxError> {
        let Some(anchors) = &self.anchors else {
            errors.push(at, ANCHORS.to_owned());
            let kind = Kind::Refused;
            return Ok(Node { at, kind });
        };
        let Some(node) = anchors.get(&anchor) else {
            return Err(SyntaxError::new(
                at,
                "an alias must come after the end of its anchor's value",
            ));
        };

        let size = node.size();
        if depth + size.depth > DEPTH_MAX {
            return Err(SyntaxError::new(at, too_deep()));
        }
        self.copied.charge(size, self.length, at)?;
        if size.values > self.budget {
            let message = format!(
                "too many values after expanding aliases (limit: {})",
                self.nodes_max
            );
            return Err(SyntaxError { at, message });
        }

        let node = node.clone();
        self.budget -= size.values;
        Ok(node)
    }

    fn items(&mut self, depth: usize, errors: &mut Errors) -> Result<Vec<Node<'a>>, SyntaxError> {
        let mut items = Vec::new();
        while !self.ends()? {
            items.push(self.tree(depth + 1, errors)?);
        }
        Ok(items)
    }

    fn pairs(
        &mut self,
        depth: usize,
        errors: &mut Errors,
    ) -> Result<Vec<(Key<'a>, Node<'a>)>, SyntaxError> {
        let mut pairs = Vec::new();
        while !self.ends()? {
            let key = self.pair_key(depth, errors)?;
            let value = self.tree(depth + 1, errors)?;
            pairs.extend(key.map(|key| (key, value)));
        }
        remove_duplicates(&mut pairs, errors);
        if self.anchors.is_some() {
            merge(&mut pairs);
        }
        Ok(pairs)
    }

    fn pair_key(
        &mut self,
        depth: usize,
        errors: &mut Errors,
    ) -> Result<Option<Key<'a>>, SyntaxError> {
        let Node { at, kind } = self.tree(depth + 1, errors)?;
        match kind {
            Kind::Scalar { text, plain: true } if text == "<<" && self.anchors.is_none() => {
                errors.push(at, format!("cannot merge with '<<': {ANCHORS}"));
                Ok(None)
            }
            Kind::Scalar { text, .. } => Ok(Some(Key { at, text })),
            Kind::Refused => Ok(None),
            Kind::List(_) | Kind::Map(_) => {
                let message = "a key must be a string; quote it if it starts with '{' or '['";
                errors.push(at, message.to_owned());
                Ok(None)
            }
        }
    }

    fn spend(&mut self, depth: usize, at: Position) -> Result<(), SyntaxError> {
        if depth > DEPTH_MAX {
            return Err(SyntaxError::new(at, too_deep()));
        }
        if self.budget == 0 {
            let message = format!(
                "too many values in one section or target (limit: {})",
                self.nodes_max
            );
            return Err(SyntaxError { at, message });
        }
        self.budget -= 1;
        Ok(())
    }

    fn next(&mut self) -> Result<(Event<'a>, Position), SyntaxError> {
        if let Some(peeked) = self.peeked.take() {
            return Ok(peeked);
        }
        match self.parser.next_event() {
            None => Ok((Event::StreamEnd, Position::START)),
            Some(Err(error)) => Err(error.into()),
            Some(Ok((event, span))) => {
                let at = Position::new(span.start.line(), span.start.col() + 1);
                Ok((event, at))
            }
        }
    }
}

const ANCHORS: &str = "anchors and aliases are not allowed here; use the value itself";

fn too_deep() -> String {
    format!("nested deeper than {DEPTH_MAX} levels; reduce the nesting")
}

fn refuse_if(refused: bool, kind: Kind<'_>) -> Kind<'_> {
    if refused { Kind::Refused } else { kind }
}

/// Whether a tag does more than name the type that a value has anyway.
fn is_custom(tag: Option<&Tag>) -> bool {
    let types = ["str", "int", "float", "bool", "seq", "map"];
    tag.is_some_and(|it| !it.is_yaml_core_schema() || !types.contains(&&*it.suffix))
}

/// Reports an anchor or tag, and returns whether there was one.
fn reject_anchor_or_tag(anchor: usize, tag: bool, at: Position, errors: &mut Errors) -> bool {
    if anchor > 0 {
        errors.push(at, ANCHORS.to_owned());
    }
    if tag {
        let message =
            "this YAML tag is not supported; remove it, or quote a value that starts with '!'";
        errors.push(at, message.to_owned());
    }
    anchor > 0 || tag
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(text: &str) -> Result<Value, String> {
        let node = document(text, &mut Errors::default());
        let node = node.map_err(|error| format!("{}: {}", error.at, error.message))?;
        Ok(node.unwrap().into_value())
    }

    #[test]
    fn layouts_that_only_some_parsers_accept_are_errors_with_a_line_and_a_remedy() {
        for (text, line, remedy) in [
            (
                "k:\n  - t: [\n      'a'\n    ]\n",
                "4:",
                "more than its key",
            ),
            ("k:\n  t: [\n  'a'\n   ]\n", "3:", "more than its key"),
            ("k:\n  t: [\n  a\n   ]\n", "3:", "more than its key"),
            ("k:\n  t: [\na\n]\n", "3:", "more than its key"),
            ("k:\n  t: \"a\nb\"\n", "2:", "more than its key"),
            ("k\0:\0 \0a\0", "1:", "save the file as UTF-8"),
            ("\0k\0:\0 \0a", "1:", "save the file as UTF-8"),
        ] {
            let error = parse(text).unwrap_err();
            let is_explained = error.starts_with(line) && error.contains(remedy);
            assert!(is_explained, "{text:?}: {error}");
        }
    }

    #[test]
    fn every_character_survives_json_and_our_own_yaml() {
        let odd = ['\u{2028}', '\u{feff}', '\u{fffe}', '\u{ffff}', '😀'];
        for c in ('\0'..='\u{a0}').chain(odd) {
            let value = json!({ "k": format!("a{c}b") });
            for text in [value.to_string(), write::block(&value)] {
                assert_eq!(parse(&text).as_ref(), Ok(&value), "{text:?}");
            }
        }
        let escaped = "{\n\t\"k\":\t\"\\ud83d\\ude00\"}";
        assert_eq!(parse(escaped), Ok(json!({ "k": "😀" })));
    }

    #[test]
    fn a_tab_may_follow_a_key() {
        assert_eq!(parse("k:\ta\n"), Ok(json!({ "k": "a" })));
    }

    #[test]
    fn json_has_the_limits_of_yaml() {
        let deep = "[".repeat(50) + &"]".repeat(50);
        assert!(parse(&deep).unwrap_err().contains("nested deeper"));
    }
}
