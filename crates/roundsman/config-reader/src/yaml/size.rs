//! Measures trees, to limit how much anchors and aliases can copy.

use super::{Kind, Node, SyntaxError};
use crate::Position;

impl Node<'_> {
    pub(super) fn size(&self) -> Size {
        let leaf = |bytes| Size {
            values: 1,
            bytes,
            depth: 0,
        };
        let nest = |outer: Size, inner: Size| Size {
            values: outer.values + inner.values,
            bytes: outer.bytes + inner.bytes,
            depth: outer.depth.max(inner.depth + 1),
        };
        match &self.kind {
            Kind::List(items) => items.iter().map(Node::size).fold(leaf(0), nest),
            Kind::Map(pairs) => pairs
                .iter()
                .flat_map(|(key, value)| [leaf(key.text.len()), value.size()])
                .fold(leaf(0), nest),
            Kind::Scalar { text, .. } => leaf(text.len()),
            Kind::Refused => leaf(0),
        }
    }
}

/// The size of a tree with its aliases expanded.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub(super) values: usize,
    bytes: usize,
    pub(super) depth: usize,
}

impl Size {
    /// Adds a copy to the total, which may grow in proportion to the `length` of the file.
    pub(super) fn charge(
        &mut self,
        copy: Self,
        length: usize,
        at: Position,
    ) -> Result<(), SyntaxError> {
        self.values += copy.values;
        self.bytes += copy.bytes;
        let values = length.saturating_mul(4).max(1_000_000);
        let bytes = length.saturating_mul(32).max(32 << 20);
        if self.values > values || self.bytes > bytes {
            let message = format!(
                "aliases expand to more than {values} values or {bytes} bytes in this file; use fewer or smaller ones"
            );
            return Err(SyntaxError { at, message });
        }
        Ok(())
    }
}
