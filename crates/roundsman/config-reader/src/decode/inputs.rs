//! A decoder's access to variables and files, which [`StandIns`] can replace.

use std::collections::BTreeSet;

use base::hash64;
use model::SecretSource;

use super::Decoder;
use crate::expand::{Piece, Pieces, expand};
use crate::placeholder::is_unset;
use crate::secret::resolve;
use crate::stand_in::{self, Input, StandIns};
use crate::{Check, Diagnostic, Env, Node, Position, Secret};

impl<'e> Decoder<'e> {
    /// A decoder that, with `stand_ins`, accepts unknown variables and opens no files.
    pub fn with_stand_ins(env: Env<'e>, stand_ins: Option<&'e StandIns>) -> Self {
        Self {
            stand_ins,
            ..Self::new(env)
        }
    }

    /// The replacements for variables and files, if there are any.
    pub const fn stand_ins(&self) -> Option<&'e StandIns> {
        self.stand_ins
    }

    /// Whether the file at the unexpanded `path` must not be opened. If so, it is recorded as
    /// unchecked. A parser that reads a file without [`Check::File`] or [`Self::resolved`] must call
    /// this first.
    pub fn skips_file(&mut self, at: Position, path: &str) -> bool {
        let Some(stand_ins) = self.stand_ins else {
            return false;
        };
        self.passes(at, path, Check::ANY);
        stand_ins.note(at, Input::File(path.to_owned()));
        true
    }

    /// Reads the secret that `source` refers to.
    pub fn resolved(&mut self, at: Position, source: &SecretSource) -> Option<Secret> {
        // Different sources yield different secrets of a plausible length.
        let unique = |text: &str| format!("{}{:016x}", stand_in::PREFIX, hash64(text.as_bytes()));
        let result = match source {
            SecretSource::File(path) if self.skips_file(at, path) => Ok(Secret::new(&unique(path))),
            SecretSource::Text(text) if self.has_unknown(at, text) => {
                let filled = stand_in::fill(text, self.env, &unique(text), None);
                filled.map(|text| Secret::new(&text)).map_err(Into::into)
            }
            _ => resolve(source, self.env),
        };
        self.value(at, result)
    }

    /// Whether the expansion of `written` starts with `prefix`, ignoring case. An unknown variable
    /// may have any value.
    pub fn may_start_with(&self, written: &str, prefix: &str) -> bool {
        let starts = |text: String| {
            let head = text.get(..prefix.len());
            head.is_some_and(|head| head.eq_ignore_ascii_case(prefix))
        };
        match expand(written, self.env) {
            Ok(text) => starts(text),
            Err(_) => stand_in::expansions("", written, self.env).any(starts),
        }
    }

    /// The keys and names of the variables that [`Self::expanded`] has replaced since the last call.
    pub fn take_substituted(&mut self) -> BTreeSet<(String, String)> {
        std::mem::take(&mut self.substituted)
    }

    /// Whether [`Self::expanded`] has met the unset placeholder of a secret since the last call.
    pub const fn take_lacks_secret(&mut self) -> bool {
        std::mem::replace(&mut self.lacks_secret, false)
    }

    /// Like [`Self::expanded`], for a value that must be one of `names`.
    pub(super) fn expanded_among(
        &mut self,
        key: &str,
        node: &Node<'_>,
        names: &[&str],
    ) -> Option<String> {
        let written = self.written(key, node)?;
        for piece in Pieces(written) {
            if let Ok(Piece::Variable { name, default }) = piece {
                self.substituted.insert((key.to_owned(), name.to_owned()));
                self.lacks_secret |= is_unset(name, default, self.env);
            }
        }
        let result = match self
            .stand_ins
            .filter(|_| self.has_unknown(node.at, written))
        {
            Some(stand_ins) => stand_ins.value(node.at, (key, written), names, self.env),
            None => expand(written, self.env),
        };
        self.value(node.at, result)
    }

    pub(super) fn run(
        &self,
        at: Position,
        written: &str,
        check: Check,
    ) -> Result<usize, Diagnostic> {
        if self.has_unknown(at, written) {
            stand_in::run(check, written, self.env).map_err(Into::into)
        } else {
            Ok(check.validate(&expand(written, self.env)?)?)
        }
    }

    fn has_unknown(&self, at: Position, written: &str) -> bool {
        self.stand_ins
            .is_some_and(|it| it.note_variables(at, written, self.env))
    }
}
