//! Converts the literals and `pat(…)` patterns of conditions to regular expressions.

/// Any bytes, including line breaks and invalid UTF-8.
const ANYTHING: &str = "(?s-u:.*)";

/// How a regex is anchored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Style {
    pub(super) start: &'static str,
    pub(super) end: &'static str,
    /// Whether Gatus removes the whitespace around the text.
    pub(super) is_trimmed: bool,
    /// Gatus removes all slashes from the text before it applies a pattern. Allowing them
    /// everywhere makes a regex hard to read, so it is done only where a match fails the check.
    pub(super) skips_slashes: bool,
}

impl Style {
    pub(super) const VALUE: Self = Self {
        start: "^",
        end: "$",
        is_trimmed: false,
        skips_slashes: false,
    };
    pub(super) const BODY: Self = Self {
        start: r"^\s*",
        end: r"\s*$",
        is_trimmed: true,
        skips_slashes: false,
    };
    /// In a dialogue, `^` and `$` match at every line.
    pub(super) const DIALOGUE: Self = Self {
        start: r"\A\s*",
        end: r"\s*\z",
        ..Self::BODY
    };
}

/// A regex for text that equals one of `choices`.
pub(super) fn literals(choices: &[&str], style: Style) -> String {
    let escape = |mut text: &str| {
        let mut escaped = String::new();
        while let Some(one) = literal(&mut text) {
            escaped.push_str(&one);
        }
        escaped
    };
    let all: Vec<String> = choices.iter().copied().map(escape).collect();
    let Style { start, end, .. } = style;
    match &all[..] {
        [one] => format!("{start}{one}{end}"),
        _ => format!("{start}({}){end}", all.join("|")),
    }
}

/// Removes one character or variable from `text`, and returns its regex.
fn literal(text: &mut &str) -> Option<String> {
    let first = text.chars().next()?;
    let length = match first {
        '$' if text.starts_with("${") => text.find('}')? + 1,
        '$' if text.starts_with("$$") => 2,
        other => other.len_utf8(),
    };
    let (one, rest) = text.split_at(length);
    *text = rest;
    Some(match one {
        "$$" => r"\x24".to_owned(),
        _ if one.starts_with("${") => one.to_owned(),
        "-" | "#" | "&" | "~" => one.to_owned(),
        _ => regex::escape(one),
    })
}

/// Converts a pattern with `*`, `?` and `[a-z]`. Returns `None` if it is malformed.
pub(super) fn regex(pattern: &str, style: Style) -> Option<String> {
    let mut rest = pattern;
    let mut parts = Vec::<String>::new();
    while let Some(first) = rest.chars().next() {
        if "*?/[\\".contains(first) {
            rest = &rest[1..];
        }
        let is_edge = style.is_trimmed && (parts.is_empty() || rest.is_empty());
        parts.push(match first {
            '*' if parts.last().is_some_and(|last| last == ANYTHING) => continue,
            '*' => ANYTHING.to_owned(),
            '/' if style.skips_slashes => continue,
            '/' => "/*".to_owned(),
            '?' if is_edge => r"[^/\s]".to_owned(),
            '?' => "[^/]".to_owned(),
            '[' => {
                let (class, after) = rest.split_once(']')?;
                rest = after;
                if class.is_empty() || class.contains(['\\', '$']) {
                    return None;
                }
                let class = class.replace('[', r"\[").replace('&', r"\&");
                match class.strip_prefix('^') {
                    Some(excluded) => format!("[^{excluded}/]"),
                    None => format!("[{class}]"),
                }
            }
            _ => literal(&mut rest)?,
        });
    }

    let is_open = |part: Option<&String>| part.is_some_and(|part| part == ANYTHING);
    // A space next to an outer `*` must not match the whitespace that Gatus removes.
    let is_space = |part: Option<&String>| style.is_trimmed && part.is_some_and(|it| it == " ");
    if !is_open(parts.first()) {
        parts.insert(0, style.start.to_owned());
    } else if parts.len() == 1 {
        return Some("^".to_owned());
    } else if is_space(parts.get(1)) {
        parts.insert(0, r"\S".to_owned());
    } else {
        parts.remove(0);
    }
    if !is_open(parts.last()) {
        parts.push(style.end.to_owned());
    } else if is_space(parts.iter().nth_back(1)) {
        parts.push(r"\S".to_owned());
    } else {
        parts.pop();
    }

    Some(parts.join(if style.skips_slashes { "/*" } else { "" }))
}
