//! The labels that put a target on the public page.

/// Publishes a target.
pub const LABEL: &str = "status_page";
/// The target's own `group` is not used, because it was never meant to be public.
pub const GROUP_LABEL: &str = "status_page_group";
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

/// The public name of a target whose [`LABEL`] has this value; `None` if it is not public.
#[must_use]
pub fn labelled_name<'a>(target: &'a str, value: &'a str) -> Option<&'a str> {
    let bare = value.trim_matches(|c: char| c.is_whitespace() || "\"',;".contains(c));
    if is_among(&FALSE, bare) || bare.parse() == Ok(0.0_f64) {
        None
    } else if is_among(&TRUE, bare) {
        Some(target)
    } else {
        Some(value.trim())
    }
}

/// The group that this value of [`GROUP_LABEL`] specifies.
#[must_use]
pub fn public_group(value: &str) -> Option<&str> {
    Some(value.trim()).filter(|group| !is_among(&FALSE, group))
}
