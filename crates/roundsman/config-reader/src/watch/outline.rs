//! Lists the entries of a YAML file, to recognize a truncated version of it.
//!
//! A truncation that removes any entry also removes the last one.

use base::hash64;

use crate::error::Errors;
use crate::yaml::{Container, Reader, SyntaxError};
use crate::{Kind, Node, quote};

/// The sections of a file, and the keys or list items directly below them.
#[derive(Debug, Default)]
pub(super) struct Outline {
    hashes: Vec<u64>,
    /// A description of the last entry.
    last: String,
    ends_with_line_break: bool,
}

impl Outline {
    pub(super) fn of(text: &str) -> Self {
        let mut outline = Self {
            ends_with_line_break: text.trim_end_matches(' ').ends_with('\n'),
            ..Self::default()
        };
        // The config's parser reports the errors.
        let _ = outline.read(text, &mut Errors::default());
        outline
    }

    /// Describes the end of this file if `newer` lacks it.
    pub(super) fn lost_end(&self, newer: &Self) -> Option<String> {
        if !newer.hashes.contains(self.hashes.last()?) {
            return Some(format!("its last entry ({})", self.last));
        }
        let is_cut = self.ends_with_line_break && !newer.ends_with_line_break;
        is_cut.then(|| "its final line break".to_owned())
    }

    fn add(&mut self, entry: String) {
        self.hashes.push(hash64(entry.as_bytes()));
        self.last = entry;
    }

    fn read(&mut self, text: &str, errors: &mut Errors) -> Result<(), SyntaxError> {
        let Some(mut reader) = Reader::open(text)? else {
            return Ok(());
        };
        reader.allow_all();
        if !matches!(reader.enter(errors)?.0, Container::Map) {
            return Ok(());
        }

        while !reader.ends()? {
            let section = reader.key(errors)?.map(|key| key.text).unwrap_or_default();
            self.add(section.to_string());
            // Only `targets` can be too large for a tree. Other sections may define anchors.
            if section == "targets" && matches!(reader.enter(errors)?.0, Container::List) {
                while !reader.ends()? {
                    self.add_item(&section, 0, &reader.node(errors)?);
                }
                continue;
            }
            match reader.node(errors)?.kind {
                Kind::List(items) => {
                    for (index, item) in items.iter().enumerate() {
                        self.add_item(&section, index, item);
                    }
                }
                Kind::Map(fields) => {
                    for (key, _) in fields {
                        self.add(format!("{section}.{}", key.text));
                    }
                }
                Kind::Scalar { .. } | Kind::Refused => {}
            }
        }
        Ok(())
    }

    fn add_item(&mut self, section: &str, index: usize, item: &Node<'_>) {
        let name = match &item.kind {
            Kind::Map(fields) => fields.iter().find(|(key, _)| key.text == "name"),
            _ => None,
        };
        let Some(Kind::Scalar { text, .. }) = name.map(|(_, name)| &name.kind) else {
            return self.add(format!("item {} of {section}", index + 1));
        };
        self.add(format!("{section}.{text}"));
        // Quoting shortens and redacts the name, so it is only for display.
        self.last = format!("{} in {section}", quote(text));
    }
}
