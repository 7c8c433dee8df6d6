//! Decides which punctuation in a template's quoted strings is text rather than syntax.
//!
//! The `&` of `join('&')` separates fields, but that of `'Q&A'` does not. Text is escaped like data.
//! Most cases are decided from the string alone, and the others from its place in the rendered body.

use super::protect::{MARK, as_text, protected};

/// The longest name of an HTML entity, with its semicolon.
const ENTITY_MAX: usize = 32;
/// The longest local part of a mail address.
const LOCAL_PART_MAX: usize = 64;

/// Whether `c`, between `before` and `after` in a string of a form's template, is text. `has_fields`
/// says that the string contains an `=`.
pub(super) fn is_form_text(before: &str, c: char, after: &str, has_fields: bool) -> bool {
    match c {
        '&' => {
            let is_in_word =
                before.ends_with(char::is_alphanumeric) && after.starts_with(char::is_alphanumeric);
            after.starts_with(' ') || is_entity(after) || is_in_word && !has_fields
        }
        '+' => is_plus_sign(before, after),
        ';' => true,
        _ => false,
    }
}

/// Whether a plus is unlikely to stand for the space between two words.
fn is_plus_sign(before: &str, after: &str) -> bool {
    let is_sign = after.starts_with(|it: char| it.is_ascii_digit())
        || after.is_empty() && before.ends_with([':', '=']);
    let has_neighbour = before.ends_with([' ', '(', '+']) || after.starts_with([' ', ')', '+']);
    let mut following = after.chars().take(LOCAL_PART_MAX);
    let is_in_address = following.find(|it| " &+@".contains(*it)) == Some('@');
    is_sign || has_neighbour || is_in_address
}

/// Whether the text after an `&` completes an entity or a character reference. No name has one letter.
pub(super) fn is_entity(after: &str) -> bool {
    let mut start = after.char_indices().take(ENTITY_MAX);
    let end = start.find(|(_, c)| !c.is_ascii_alphanumeric() && *c != '#');
    matches!(end, Some((2.., ';')))
}

/// Marks the plus of `a={{ '+' ~ phone }}`, and the `&` of `a={{ '/?b=' ~ x ~ '&c=1' }}`.
pub(super) fn mark_text_in_form(rendered: &str) -> String {
    let mut marked = String::new();
    let mut has_name = false;
    for (index, part) in rendered.split(MARK).enumerate() {
        if index > 0 {
            marked.push(MARK);
        }
        let is_expression = index % 2 == 1;
        if is_expression && has_name {
            push_field_value(&mut marked, part);
        } else {
            marked.push_str(part);
        }
        if !is_expression && let Some(at) = part.rfind(['&', '=']) {
            has_name = part[at..].starts_with('=');
        }
    }
    marked
}

/// Adds the result of an expression that follows `NAME=`.
fn push_field_value(marked: &mut String, mut value: &str) {
    if let Some(number) = value.strip_prefix(protected('+'))
        && number.starts_with(|it: char| it.is_ascii_digit())
    {
        marked.push(as_text('+'));
        value = number;
    }

    let mut is_in_query = false;
    let mut has_parameter = false;
    for c in value.chars() {
        is_in_query |= c == protected('?');
        has_parameter |= is_in_query && c == protected('=');
        if c != protected('&') {
            marked.push(c);
        } else if has_parameter {
            marked.push(as_text('&'));
        } else {
            is_in_query = false;
            marked.push(c);
        }
    }
}

/// Marks each `<` of a string whose tag never ends, as in `'<limit'`.
pub(super) fn mark_text_in_xml(rendered: &str) -> String {
    let mut is_expression = false;
    let mut is_closed = false;
    let mut reversed = Vec::new();
    let mut next = ' ';
    for c in rendered.chars().rev() {
        is_expression ^= c == MARK;
        let is_syntax = |plain| c == protected(plain) || c == plain && !is_expression;
        // Comments and CDATA sections may contain further tags.
        let is_text = c == protected('<') && !is_closed && next != '!';
        reversed.push(if is_text { as_text('<') } else { c });
        is_closed = is_syntax('>') || is_closed && !is_syntax('<');
        next = c;
    }
    reversed.into_iter().rev().collect()
}
