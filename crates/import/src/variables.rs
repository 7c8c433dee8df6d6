//! Adds a default to each imported `${NAME}` that is unset in this process.
//!
//! Gatus treats an unset variable as empty, whereas roundsman rejects the config. An unset host
//! defaults to a `.invalid` name, so that no other host is checked by accident.

pub(crate) fn from_env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Adds defaults to the variables in `text`, which follows `context` in the value of `key`.
pub(crate) fn add_defaults(context: &str, text: &str, key: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        let (before, after) = rest.split_at(at);
        out.push_str(before);
        if let Some(after) = after.strip_prefix("$$") {
            out.push_str("$$");
            rest = after;
            continue;
        }
        let Some((name, default, after)) = variable(after) else {
            out.push('$');
            rest = &after[1..];
            continue;
        };
        rest = after;
        if from_env(name).is_some_and(|value| !value.is_empty()) {
            out.push_str(&format!("${{{name}}}"));
            continue;
        }
        match default {
            // Defaults cannot be nested, so an unset variable is replaced by its default.
            Some(default) if default.contains('$') => {
                let inner = add_defaults(&format!("{context}{out}"), default, key);
                out.push_str(&inner);
            }
            Some(default) => out.push_str(&format!("${{{name}:-{default}}}")),
            None => {
                let default = placeholder(name, key, &format!("{context}{out}"), rest);
                out.push_str(&format!("${{{name}:-{default}}}"));
            }
        }
    }
    out + rest
}

/// Parses the variable at the start of `text` into its name, its default and the remaining text.
fn variable(text: &str) -> Option<(&str, Option<&str>, &str)> {
    let is_name = |name: &str| {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '_';
        name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && name.chars().all(is_valid)
    };
    let Some(inner) = text.strip_prefix("${") else {
        let name = &text[1..];
        let end = name.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (name, rest) = name.split_at(end.unwrap_or(name.len()));
        // Without braces, only upper-case names are variables; `$.path` and `ok$` are not.
        let is_variable = is_name(name) && !name.contains(|c: char| c.is_ascii_lowercase());
        return is_variable.then_some((name, None, rest));
    };
    let mut depth = 1;
    let end = inner.char_indices().find(|&(_, c)| {
        depth += match c {
            '{' => 1,
            '}' => -1,
            _ => 0,
        };
        depth == 0
    });
    let (inner, rest) = inner.split_at(end?.0);
    let (name, default) = match inner.split_once(":-") {
        Some((name, default)) => (name, Some(default)),
        None => (inner, None),
    };
    is_name(name).then_some((name, default, &rest[1..]))
}

fn placeholder(name: &str, key: &str, before: &str, after: &str) -> String {
    let word = name.to_lowercase().replace('_', "-");
    let has_scheme = before.contains("://");
    let path = before
        .split_once("://")
        .is_some_and(|(_, rest)| rest.contains('/'));
    match key {
        "http" | "url" | "tcp" | "grpc" | "address" | "server"
            if before.ends_with(':') && !after.starts_with("//") =>
        {
            "80".to_owned()
        }
        "http" | "url" if has_scheme && !path => format!("{word}.invalid"),
        "tcp" | "tls" | "grpc" | "address" | "server" | "icmp" | "dns" => {
            format!("{word}.invalid")
        }
        "http" | "url" if before.is_empty() => format!("http://{word}.invalid"),
        "name" | "token" | "password" | "" => word,
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_variable_has_a_value_or_a_default() {
        for (text, key, expected) in [
            (
                "https://${NO_HOST}/a",
                "http",
                "https://${NO_HOST:-no-host.invalid}/a",
            ),
            (
                "https://a.${NO_HOST}",
                "url",
                "https://a.${NO_HOST:-no-host.invalid}",
            ),
            ("${NO_HOST}:5432", "tcp", "${NO_HOST:-no-host.invalid}:5432"),
            ("db:${NO_PORT}", "tcp", "db:${NO_PORT:-80}"),
            ("https://a/${NO_PATH}", "http", "https://a/${NO_PATH:-}"),
            ("Bearer $NO_TOKEN", "Authorization", "Bearer ${NO_TOKEN:-}"),
            ("${NO_A:-${NO_B}}.x", "name", "${NO_B:-no-b}.x"),
            (
                "https://${NO_A:-${NO_B}}.${NO_C}",
                "http",
                "https://${NO_B:-no-b.invalid}.${NO_C:-no-c.invalid}",
            ),
            ("${NO_A:-b}", "name", "${NO_A:-b}"),
            ("$.a ok$ $$5 ${1}", "matches", "$.a ok$ $$5 ${1}"),
            ("${PATH}", "body", "${PATH}"),
        ] {
            assert_eq!(add_defaults("", text, key), expected);
        }
    }
}
