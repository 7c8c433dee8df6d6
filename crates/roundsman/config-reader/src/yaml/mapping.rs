//! The keys of a mapping: duplicates, and merges with `<<`.

use std::collections::HashSet;

use super::{Key, Kind, Node};
use crate::error::Errors;
use crate::{Diagnostic, ErrorKind};
use crate::{Position, quote};

/// Merges the mappings under `<<` into `pairs`. Existing keys take precedence.
pub(super) fn merge<'a>(pairs: &mut Vec<(Key<'a>, Node<'a>)>) {
    let Some(at) = pairs.iter().position(|(key, _)| key.text == "<<") else {
        return;
    };
    let (_, merged) = pairs.remove(at);
    let all = match merged.kind {
        Kind::List(items) => items,
        _ => vec![merged],
    };
    let mut known: HashSet<_> = pairs.iter().map(|(key, _)| key.text.clone()).collect();
    for node in all {
        if let Kind::Map(more) = node.kind {
            pairs.extend(
                more.into_iter()
                    .filter(|(key, _)| known.insert(key.text.clone())),
            );
        }
    }
}

/// Reports and removes duplicate keys, keeping the first.
pub(super) fn remove_duplicates(pairs: &mut Vec<(Key<'_>, Node<'_>)>, errors: &mut Errors) {
    let mut order: Vec<usize> = (0..pairs.len()).collect();
    order.sort_by(|&a, &b| pairs[a].0.text.cmp(&pairs[b].0.text));
    let mut earlier: Vec<Option<Position>> = vec![None; pairs.len()];
    for run in order.chunk_by(|&a, &b| pairs[a].0.text == pairs[b].0.text) {
        for &again in &run[1..] {
            earlier[again] = Some(pairs[run[0]].0.at);
        }
    }
    let mut earlier = earlier.into_iter();
    pairs.retain(|(key, _)| match earlier.next().flatten() {
        None => true,
        Some(first) => {
            errors.push(key.at, duplicate_key(&key.text, first));
            false
        }
    });
}

pub fn duplicate_key(key: &str, first: Position) -> Diagnostic {
    let remedy = match key {
        "<<" => "list both in one, as in <<: [*a, *b]",
        _ => "remove one",
    };
    let key = quote(key);
    let message = format!("duplicate key {key} (first defined at {first}); {remedy}");
    Diagnostic::new(ErrorKind::DuplicateKey, message)
}
