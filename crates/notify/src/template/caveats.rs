//! Finds the parts of a form that the receiver may read differently than the template's author intends.
//!
//! The name of the sink follows each message.

use super::is_expression;
use super::protect::{MARK, as_text, protected};

const WHOLE_FIELD: &str = "an expression produces a form field without '='; write NAME={{ value }}, \
    %26 for an '&' that is text, or '| safe' after data that is a form already, in the body of";
const AMPERSAND: &str = "an '&' that looks like text, as in 'R&D' or in a link, is sent as %26; \
    write %26, or move the '&' out of the expression if it separates fields, in the body of";
const PLUS: &str = "a '+' that looks like text, as in default('+49'), is sent as %2B; \
    write %2B for a plus or %20 for a space in the body of";
const SEMICOLON: &str = "a ';' in a string, as in join('; '), is sent as %3B; \
    write %3B, or move the ';' out of the expression if it separates fields, in the body of";

/// The caveats of the template `source`, whose output before escaping is `rendered`.
pub(super) fn of_form(source: &str, rendered: &str) -> Vec<&'static str> {
    let rendered = without_data_separators(rendered);
    let mut fields = rendered.split(['&', protected('&')]);
    let mut caveats = Vec::new();
    if source.split('&').any(is_label) || fields.any(lacks_name) {
        caveats.push(WHOLE_FIELD);
    }
    for (c, caveat) in [('&', AMPERSAND), ('+', PLUS), (';', SEMICOLON)] {
        if rendered.contains(as_text(c)) {
            caveats.push(caveat);
        }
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
