//! Finds the parts of a form that the receiver may read differently than the template's author intends.
//!
//! The name of the sink follows each message.

use super::is_expression;
use super::protect::{MARK, as_text, protected};

const WHOLE_FIELD: &str = "an expression produces a form field without '='; write NAME={{ value }}, \
    %26 for an '&' that is text, or '| safe' after data that is a form already, in the body of";
const TEXT: &str = "an '&', '+' or ';' in a string of text, as in 'R&D' or default('+49'), is sent as \
    %26, %2B or %3B; add '| urlencode' to the string, or '| safe' if the '&' or '+' is syntax, in the body of";
const PLUS: &str = "a '+' in a piece of a form, as in 'to=+49', is sent as written and means a space; \
    write %2B for a plus or %20 for a space in the body of";
const SEMICOLON: &str = "a ';' in a piece of a form, as in 'a=1;2', is sent as written, and some receivers \
    split or reject the field; write %3B in the body of";
const LINK: &str = "an '&' in a string with a link is sent as written and starts a new form field; \
    add '| urlencode' to the link in the body of";

/// The caveats of the template `source`, whose output before escaping is `rendered`.
pub(super) fn of_form(source: &str, rendered: &str) -> Vec<&'static str> {
    let rendered = without_data_separators(rendered);
    let mut fields = rendered.split(['&', protected('&')]);
    let mut values = rendered.split(MARK).skip(1).step_by(2);
    let mut caveats = Vec::new();
    if source.split('&').any(is_label) || fields.any(lacks_name) {
        caveats.push(WHOLE_FIELD);
    }
    if rendered.contains(['&', '+', ';'].map(as_text)) {
        caveats.push(TEXT);
    }
    if values.clone().any(|it| has_plus_sign(source, it)) {
        caveats.push(PLUS);
    }
    if values.clone().any(|it| it.contains(protected(';'))) {
        caveats.push(SEMICOLON);
    }
    if values.any(has_divided_link) {
        caveats.push(LINK);
    }
    caveats
}

/// Hides the separators in data, which are escaped and so separate nothing.
fn without_data_separators(rendered: &str) -> String {
    let mut is_value = false;
    let hide = |c| {
        is_value ^= c == MARK;
        if is_value && matches!(c, '&' | '=') {
            '_'
        } else {
            c
        }
    };
    rendered.chars().map(hide).collect()
}

/// Whether a field is only a label. The samples of `validate` lack the label, so they would not show it.
fn is_label(field: &str) -> bool {
    is_expression(field) && field.contains("labels.") && !field.contains(['|', '\'', '"'])
}

fn lacks_name(field: &str) -> bool {
    let field = field.replace(&format!("{MARK}{MARK}"), "");
    let has_text = field.contains(char::is_alphanumeric);
    has_text && field.contains(MARK) && !field.contains(['=', protected('=')])
}

/// Whether a plus of the template is unlikely to stand for the space between two words.
fn has_plus_sign(source: &str, value: &str) -> bool {
    value.match_indices(protected('+')).any(|(at, plus)| {
        let before = &value[..at];
        let after = &value[at + plus.len()..];
        let starts_value = before.is_empty() || before.ends_with(['=', ':'].map(protected));
        // Elsewhere, a digit of the data may follow the plus of `join('+')`.
        let digit = after.chars().next().filter(char::is_ascii_digit);
        let is_sign = digit.is_some_and(|it| starts_value || source.contains(&format!("+{it}")));
        let mut words = after.split([' ', '&', '+'].map(protected));
        let is_in_address = words.next().is_some_and(|it| it.contains(protected('@')));
        is_sign || is_in_address || before.ends_with([' ', '('].map(protected))
    })
}

fn has_divided_link(value: &str) -> bool {
    let mut fields = value.rsplit(protected('&')).skip(1);
    fields.any(|field| {
        let parts = field.split_once(protected('?'));
        parts.is_some_and(|(_, query)| query.contains(protected('=')))
    })
}
