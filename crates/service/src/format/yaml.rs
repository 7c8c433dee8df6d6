//! Writes JSON as block-style YAML for people to edit.

use serde_json::Value;

/// The text of a mapping; empty if it has no keys.
pub fn write(mapping: &Value) -> String {
    lines(mapping)
        .iter()
        .flat_map(|line| [line, "\n"])
        .collect()
}

/// Returns nothing for a value that fits on its parent's line.
fn lines(value: &Value) -> Vec<String> {
    let mut out = Vec::new();
    let mut fields = Vec::from_iter(value.as_object().into_iter().flatten());
    fields.sort_by_key(|(key, _)| *key != "name");
    for (key, inner) in fields {
        let key = string(key);
        let nested = lines(inner);
        out.push(match nested.is_empty() {
            true => format!("{key}: {}", scalar(inner)),
            false => format!("{key}:"),
        });
        out.extend(nested.iter().map(|line| format!("  {line}")));
    }
    for item in value.as_array().into_iter().flatten() {
        let mut nested = lines(item).into_iter();
        out.push(format!(
            "- {}",
            nested.next().unwrap_or_else(|| scalar(item))
        ));
        out.extend(nested.map(|line| format!("  {line}")));
    }
    out
}

fn scalar(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), string)
}

fn string(text: &str) -> String {
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
        && !["true", "false", "null"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(text));
    if is_word {
        return text.to_owned();
    }
    // JSON allows some characters unescaped that YAML does not.
    let mut quoted = String::new();
    for c in Value::from(text).to_string().chars() {
        match c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}') {
            true => quoted.push_str(&format!("\\u{:04x}", u32::from(c))),
            false => quoted.push(c),
        }
    }
    quoted
}
