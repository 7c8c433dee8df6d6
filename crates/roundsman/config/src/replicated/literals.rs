//! Finds the values of an item that may be secrets written literally in the file.
//!
//! A value is replicated if the mark of its key allows that, or if its text reveals nothing.

use std::collections::BTreeMap;

use config_reader::expand::{Piece, Pieces};

use crate::schema::Mark;
use crate::secrets::{Place, walk};
use crate::tree::Tree;

/// Words that reveal nothing in a URL's path or query, or beside a variable.
const COMMON_WORDS: &str = "alert alertmanager alerts api basic bearer discovery enqueue hook hooks json key list notify \
    ping prometheus sd services targets token v1 v2 webhook webhooks";
/// A host label of this length with a digit is taken for a generated, secret one.
const GENERATED_LABEL: usize = 14;

fn is_among(words: &str, word: &str) -> bool {
    words
        .split(' ')
        .any(|known| known.eq_ignore_ascii_case(word))
}

/// Calls `withhold` for each value of an item that must not be replicated.
pub(crate) fn visit(
    section: &str,
    item: &mut BTreeMap<String, Tree>,
    withhold: &mut dyn FnMut(&mut Tree),
) {
    let root = Place::section(section);
    for (key, value) in item {
        walk(root.child(key), value, &mut |place, value| {
            if !is_replicated(place, value) {
                withhold(value);
            }
        });
    }
}

fn is_replicated(place: Place<'_>, value: &Tree) -> bool {
    if place.is_public() || place.is_in_target {
        return true;
    }
    match (place.mark, value) {
        (Mark::Replicated, _) => true,
        (Mark::Template, _) => false,
        (mark, Tree::Text(text) | Tree::Plain(text)) => is_harmless(mark, text),
        (_, Tree::List(_) | Tree::Map(_) | Tree::Withheld(_)) => false,
    }
}

/// Whether `text` reveals nothing, although its key may hold a secret.
pub(crate) fn is_harmless(mark: Mark, text: &str) -> bool {
    let literal = Pieces(text).map(|piece| match piece {
        Ok(Piece::Literal(literal)) => literal,
        Ok(Piece::Variable { default, .. }) => default.unwrap_or(""),
        Err(_) => text,
    });
    let literal: String = literal.collect();

    let is_common = |text: &str| {
        let mut words = text.split(['/', '?', '&', '=', ':', '.', ' ']);
        words.all(|word| word.is_empty() || is_among(COMMON_WORDS, word))
    };

    match (mark, literal.split_once("://")) {
        (Mark::Host, _) => !literal.contains('@'),
        (Mark::Proxy, None) if literal == "none" => true,
        // The path of a program or a file, as opposed to an argument or a shell command.
        (Mark::Program, None) if literal.starts_with('/') || literal.starts_with("./") => {
            !literal.contains([' ', '\t', '\n', '=', '+'])
        }
        (_, Some((scheme, rest))) if is_among("http https socks5 socks5h", scheme) => {
            let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
            let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
            let is_generated = |label: &str| {
                label.len() >= GENERATED_LABEL && label.contains(|c: char| c.is_ascii_digit())
            };
            matches!(login, "" | ":")
                && !host.split(['.', ':']).any(is_generated)
                && is_common(path)
        }
        _ => literal.is_empty() || literal != text && is_common(&literal),
    }
}
