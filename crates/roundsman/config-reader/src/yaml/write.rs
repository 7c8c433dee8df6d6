//! Writes YAML for people to read and edit.

use serde_json::Value;

/// A value whose keys keep their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tree {
    /// A string, which is quoted if necessary.
    Text(String),
    /// A number, a duration, a boolean or null.
    Plain(String),
    List(Vec<Self>),
    Map(Vec<(String, Self)>),
}

/// How much is written on one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// One value per line, and quotes around everything but a word, so that any edit of a value is safe.
    Block,
    /// Short lists and mappings on one line, and few quotes, as people write a file.
    Compact,
}

/// A list or mapping in [`Style::Block`], with `name` first. Anything else is empty.
#[must_use]
pub fn block(value: &Value) -> String {
    let mut out = String::new();
    Style::Block.contents(&mut out, 0, &Tree::from(value));
    out
}

impl From<&Value> for Tree {
    fn from(value: &Value) -> Self {
        match value {
            Value::String(text) => Self::Text(text.clone()),
            Value::Array(items) => Self::List(items.iter().map(Self::from).collect()),
            Value::Object(fields) => {
                let pairs = fields
                    .iter()
                    .map(|(key, value)| (key.clone(), value.into()));
                let mut pairs = Vec::from_iter(pairs);
                pairs.sort_by_key(|(key, _)| key != "name");
                Self::Map(pairs)
            }
            other => Self::Plain(other.to_string()),
        }
    }
}

impl Style {
    /// Appends `key: value`.
    pub fn pair(self, out: &mut String, indent: usize, key: &str, value: &Tree) {
        let key = self.scalar(key);
        if self.is_inline(value) {
            *out += &format!("{:indent$}{key}: {}\n", "", self.inline(value));
        } else {
            *out += &format!("{:indent$}{key}:\n", "");
            self.contents(out, indent + 2, value);
        }
    }

    /// Appends the pairs of a mapping or the items of a list.
    fn contents(self, out: &mut String, indent: usize, value: &Tree) {
        match value {
            Tree::Map(pairs) => {
                for (key, value) in pairs {
                    self.pair(out, indent, key, value);
                }
            }
            Tree::List(items) => items.iter().for_each(|item| self.item(out, indent, item)),
            Tree::Text(_) | Tree::Plain(_) => {}
        }
    }

    fn item(self, out: &mut String, indent: usize, item: &Tree) {
        let is_mapping = matches!(item, Tree::Map(pairs) if !pairs.is_empty());
        if self.is_inline(item) && !is_mapping {
            *out += &format!("{:indent$}- {}\n", "", self.inline(item));
            return;
        }
        let dash = out.len() + indent;
        self.contents(out, indent + 2, item);
        out.replace_range(dash..=dash, "-");
    }

    fn is_inline(self, value: &Tree) -> bool {
        let is_short = |value: &Tree| match value {
            Tree::Plain(_) => true,
            Tree::Text(text) => text.len() < 40 && !text.contains(['{', '}', '[', ']', ',']),
            Tree::List(_) | Tree::Map(_) => false,
        };
        match (value, self) {
            (Tree::Text(_) | Tree::Plain(_), _) => true,
            (Tree::List(items), Self::Block) => items.is_empty(),
            (Tree::Map(pairs), Self::Block) => pairs.is_empty(),
            (Tree::List(items), Self::Compact) => items.len() < 8 && items.iter().all(is_short),
            (Tree::Map(pairs), Self::Compact) => {
                pairs.len() < 5 && pairs.iter().all(|(_, value)| is_short(value))
            }
        }
    }

    fn inline(self, value: &Tree) -> String {
        match value {
            Tree::Plain(text) => text.clone(),
            Tree::Text(text) => self.scalar(text),
            Tree::List(items) => {
                let items = Vec::from_iter(items.iter().map(|item| self.inline(item)));
                format!("[{}]", items.join(", "))
            }
            Tree::Map(pairs) if pairs.is_empty() => "{}".to_owned(),
            Tree::Map(pairs) => {
                let pair = |(key, value): &(String, Tree)| {
                    format!("{}: {}", self.scalar(key), self.inline(value))
                };
                format!(
                    "{{ {} }}",
                    Vec::from_iter(pairs.iter().map(pair)).join(", ")
                )
            }
        }
    }

    /// Quotes `text` unless every YAML parser reads it back as the same string.
    fn scalar(self, text: &str) -> String {
        const KEYWORDS: [&str; 9] = ["true", "false", "yes", "no", "on", "off", "null", "y", "n"];
        let is_allowed = |c: char| match self {
            Self::Block => c.is_ascii_alphanumeric() || "-_./".contains(c),
            Self::Compact => c.is_alphanumeric() || " _-./:@%+=?&()".contains(c),
        };
        let is_plain = text.starts_with(char::is_alphabetic)
            && text.chars().all(is_allowed)
            && !text.contains(": ")
            && !text.ends_with([' ', ':'])
            && !KEYWORDS.iter().any(|it| it.eq_ignore_ascii_case(text));

        if is_plain {
            return text.to_owned();
        }

        // JSON allows some characters unescaped that YAML does not.
        let mut quoted = String::new();
        for c in Value::from(text).to_string().chars() {
            if c.is_control()
                || matches!(
                    c,
                    '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
                )
            {
                quoted += &format!("\\u{:04x}", u32::from(c));
            } else {
                quoted.push(c);
            }
        }
        quoted
    }
}
