//! A mapping of a module file that is being read, and the file's errors and warnings.

use config_reader::{Decoder, Diagnostic, Fields, Message, Node, Position};

use super::is_bare;

pub(super) struct Parser {
    pub(super) decoder: Decoder<'static>,
    pub(super) warnings: Vec<(Position, String)>,
}

impl Parser {
    /// `place` names the mapping in errors.
    pub(super) fn open<'a>(
        &'a mut self,
        place: impl Into<Message>,
        node: Node<'a>,
    ) -> Option<Section<'a>> {
        Some(Section {
            at: node.at,
            fields: self.decoder.fields(place, node)?,
            parser: self,
        })
    }

    /// Reads the section `key` of a module. A missing or invalid one has default settings.
    pub(super) fn read<T: Default>(
        &mut self,
        key: &str,
        node: Option<Node<'_>>,
        read: fn(Section<'_>) -> T,
    ) -> T {
        let section = node.and_then(|node| self.open(format!("'{key}'"), node));
        section.map(read).unwrap_or_default()
    }

    pub(super) fn warn(&mut self, at: Position, message: impl Into<String>) {
        self.warnings.push((at, message.into()));
    }
}

/// A mapping with fixed keys. `values.rs` has the methods that read them.
pub(super) struct Section<'a> {
    pub(super) at: Position,
    pub(super) fields: Fields<'a>,
    pub(super) parser: &'a mut Parser,
}

impl<'a> Section<'a> {
    /// The value of `key`, unless it is null or an empty collection.
    pub(super) fn take(&mut self, key: &'static str) -> Option<Node<'a>> {
        self.fields.take(key).filter(|node| !is_bare(node))
    }

    /// The mapping under `key`, unless it is empty.
    pub(super) fn nested(&mut self, key: &'static str) -> Option<Section<'_>> {
        let node = self.take(key)?;
        self.parser.open(format!("'{key}'"), node)
    }

    /// Records an error at the start of the mapping.
    pub(super) fn error(&mut self, message: impl Into<Diagnostic>) {
        self.parser.decoder.error(self.at, message);
    }

    /// Returns the value of `result`, or records its error.
    pub(super) fn value<T>(&mut self, at: Position, result: Result<T, String>) -> Option<T> {
        self.parser.decoder.value(at, result)
    }

    /// Reports the keys that were not read. Returns the decoder, for errors that follow those.
    pub(super) fn finish(self) -> &'a mut Decoder<'static> {
        let decoder = &mut self.parser.decoder;
        self.fields.finish(decoder, &[]);
        decoder
    }
}
