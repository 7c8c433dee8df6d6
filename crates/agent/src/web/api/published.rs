//! Reads the labels that put a target on the public page.

use health::Row;

const LABEL: &str = "status_page";
/// The target's own `group` is not used, because it was never meant to be public.
const GROUP_LABEL: &str = "status_page_group";
/// How people, YAML and template languages spell false or unset. Labels are text, so any other
/// value is a public name.
const FALSE: [&str; 23] = [
    "",
    "false",
    "$false",
    "f",
    "no",
    "n",
    "off",
    "null",
    "nil",
    "none",
    "n/a",
    "0x0",
    "~",
    "-",
    "undefined",
    "<nil>",
    "<no value>",
    "disable",
    "disabled",
    "hide",
    "hidden",
    "private",
    "never",
];
const TRUE: [&str; 8] = ["true", "t", "yes", "y", "on", "1", "enable", "enabled"];

fn is_among(values: &[&str], text: &str) -> bool {
    values.iter().any(|value| value.eq_ignore_ascii_case(text))
}

/// The public name of a target; `None` if it is not public.
pub(crate) fn public_name(row: &Row) -> Option<&str> {
    let (_, value) = row.labels().find(|(key, _)| *key == LABEL)?;
    let bare = value.trim_matches(|c: char| c.is_whitespace() || "\"',;".contains(c));
    if is_among(&FALSE, bare) || bare.parse() == Ok(0.0_f64) {
        None
    } else if is_among(&TRUE, bare) {
        Some(row.name())
    } else {
        Some(value.trim())
    }
}

/// The group that a target's label specifies for its service.
pub(crate) fn public_group(row: &Row) -> Option<&str> {
    let (_, group) = row.labels().find(|(key, _)| *key == GROUP_LABEL)?;
    Some(group.trim()).filter(|group| !is_among(&FALSE, group))
}
