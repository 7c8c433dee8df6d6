//! Writes values and comments as YAML.

use crate::builder::Node;

pub(crate) fn comment(out: &mut String, indent: usize, line: &str) {
    let line = line.replace(|c: char| c.is_control(), " ");
    out.push_str(&format!("{:indent$}# {}\n", "", line.trim_end()));
}

/// Writes `key: value`, in block style unless the value fits on one line.
pub(crate) fn pair(out: &mut String, indent: usize, key: &str, value: &Node) {
    let key = scalar(key);
    match value {
        Node::Map(pairs) if !value_fits(value) => {
            out.push_str(&format!("{:indent$}{key}:\n", ""));
            for (key, value) in pairs {
                pair(out, indent + 2, key, value);
            }
        }
        Node::List(items) if !value_fits(value) => {
            out.push_str(&format!("{:indent$}{key}:\n", ""));
            for item in items {
                let start = out.len() + indent + 2;
                match item {
                    Node::Map(pairs) => {
                        for (key, value) in pairs {
                            pair(out, indent + 4, key, value);
                        }
                        out.replace_range(start..=start, "-");
                    }
                    other => out.push_str(&format!("{:indent$}  - {}\n", "", inline(other))),
                }
            }
        }
        other => out.push_str(&format!("{:indent$}{key}: {}\n", "", inline(other))),
    }
}

/// Whether a value is short and flat enough for flow style.
fn value_fits(value: &Node) -> bool {
    match value {
        Node::Plain(_) => true,
        Node::Text(text) => text.len() < 40 && !text.contains(['{', '}', '[', ']', ',']),
        Node::List(items) => {
            items.len() < 8 && items.iter().all(|i| !is_nested(i) && value_fits(i))
        }
        Node::Map(pairs) => {
            pairs.len() < 5 && pairs.iter().all(|(_, v)| !is_nested(v) && value_fits(v))
        }
    }
}

const fn is_nested(value: &Node) -> bool {
    matches!(value, Node::List(_) | Node::Map(_))
}

fn inline(value: &Node) -> String {
    match value {
        Node::Plain(text) => text.clone(),
        Node::Text(text) => scalar(text),
        Node::List(items) => {
            let items: Vec<String> = items.iter().map(inline).collect();
            format!("[{}]", items.join(", "))
        }
        Node::Map(pairs) => {
            let pairs = pairs
                .iter()
                .map(|(k, v)| format!("{}: {}", scalar(k), inline(v)));
            format!("{{ {} }}", pairs.collect::<Vec<_>>().join(", "))
        }
    }
}

/// Quotes `text` unless YAML would read it back as the same string.
fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["true", "false", "yes", "no", "on", "off", "null", "y", "n"];
    let is_plain = text.starts_with(char::is_alphabetic)
        && text
            .chars()
            .all(|c| c.is_alphanumeric() || " _-./:@%+=?&()".contains(c))
        && !text.contains(": ")
        && !text.ends_with([' ', ':'])
        && !KEYWORDS.contains(&&*text.to_lowercase());
    if is_plain {
        return text.to_owned();
    }
    serde_json::Value::from(text).to_string()
}
