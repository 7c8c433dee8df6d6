//! Finds the placeholders in a sink's settings that nothing expands, and likely mistakes in templates.

use config_reader::warning::{self, BARE_VARIABLE, TEMPLATE, foreign_placeholder};
use config_reader::yaml::{Kind, Node};

use crate::sinks::parser::Parser;
use crate::template::Template;

/// Checks the templates of `message`.
pub(crate) fn message(parser: &mut Parser<'_, '_>) {
    for it in Vec::from_iter(parser.style.templates()) {
        template(parser, &it);
        if matches!(&it, Template::Text(text) if text.replace("${{", "").contains("${")) {
            parser.warn_about_template(
                "variables are not replaced in 'message'; write the text itself in",
            );
        }
    }
}

pub(crate) fn template(parser: &mut Parser<'_, '_>, template: &Template) {
    if template.compares_in_vain() {
        parser.warn_about_template(
            "'state' is down, unknown, warning or up, and 'event' is problem, recovery or notice; \
             correct the comparison in the template of",
        );
    }
    if template.has_single_braces() {
        parser.warn_about_template(
            "a field needs double braces, as in {{ title }}, in the template of",
        );
    }
}

pub(crate) fn placeholders(parser: &mut Parser<'_, '_>, node: &Node<'_>, is_template: bool) {
    match &node.kind {
        Kind::Scalar { text, .. } => {
            // `$$` is an escaped dollar sign.
            let text = text.replace("$$", "_");
            let found = if is_template {
                foreign_placeholder(&text.replace("${", "$"))
            } else {
                foreign_placeholder(&text)
            };
            match found {
                Some(TEMPLATE) if is_template => {}
                Some(BARE_VARIABLE) if is_template => parser.warn_about_template(
                    "variables are not replaced in 'body'; use a field such as {{ title }}, or \
                     pass the value in 'headers' or 'url', in",
                ),
                Some(message) => warn(parser, message, is_template),
                None => {}
            }
        }
        Kind::List(items) if items.iter().any(is_shell_option) => {}
        Kind::List(items) => {
            for item in items {
                placeholders(parser, item, is_template);
            }
        }
        Kind::Map(pairs) => {
            for (key, value) in pairs {
                if let Some(message) = foreign_placeholder(&key.text) {
                    warn(parser, message, is_template);
                }
                placeholders(parser, value, is_template || key.text == "body");
            }
        }
        Kind::Refused => {}
    }
}

fn warn(parser: &mut Parser<'_, '_>, message: &'static str, is_template: bool) {
    if is_template {
        parser.warn_about_template(message);
    } else if message == TEMPLATE {
        parser.warn(warning::template());
    } else {
        parser.warn(message);
    }
}

/// Whether an argument, such as `-c` or `-ec`, passes a script to a shell.
fn is_shell_option(node: &Node<'_>) -> bool {
    matches!(&node.kind, Kind::Scalar { text, .. }
        if text.len() <= 4 && text.starts_with('-') && text.ends_with('c')
            || text.eq_ignore_ascii_case("-command"))
}
