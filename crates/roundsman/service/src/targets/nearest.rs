//! Finds the target that a mistyped name most likely means.

use health::{Row, View};

/// The targets whose names are compared. Of the others, only those at one edit's distance are found.
const COMPARED_MAX: usize = 1_000;
/// The cost of a search grows with the square of the name's length.
const LENGTH_MAX: usize = 64;
const ALPHABET: &str = "abcdefghijklmnopqrstuvwxyz0123456789-_./ ";

/// The name or title that `typed` is most likely a mistake for.
pub fn nearest<'v>(view: &'v View, typed: &str) -> Option<&'v str> {
    let length = typed.chars().count();
    if length > LENGTH_MAX {
        return None;
    }
    let lower = typed.to_lowercase();
    let limit = (length / 3).min(3);
    let edits = if view.len() > COMPARED_MAX {
        edits(typed)
    } else {
        Vec::new()
    };
    let edited = edits.iter().filter_map(|it| view.resolve(it));
    let rows = edited.chain(view.rows(None).take(COMPARED_MAX));
    let names = rows.flat_map(|row: &Row| [row.title(), row.name()]);
    let names = names.filter(|it| *it != typed && it.chars().count().abs_diff(length) <= limit);
    let distances = names.map(|it| (strsim::osa_distance(&lower, &it.to_lowercase()), it));
    let best = distances.filter(|it| it.0 <= limit).min_by_key(|it| it.0);
    best.map(|it| it.1)
}

/// The texts that differ from `text` by one edit, or by being in lower case.
fn edits(text: &str) -> Vec<String> {
    let mut all = vec![text.to_lowercase()];
    for at in (0..=text.len()).filter(|at| text.is_char_boundary(*at)) {
        let (start, end) = text.split_at(at);
        let mut rest = end.chars();
        let first = rest.next();
        let tail = rest.as_str();
        all.push(format!("{start}{tail}"));
        if let Some((first, second)) = first.zip(rest.next()) {
            all.push(format!("{start}{second}{first}{}", rest.as_str()));
        }
        for letter in ALPHABET.chars() {
            all.extend([end, tail].map(|end| format!("{start}{letter}{end}")));
        }
    }
    all
}
