//! The parts of a definition that are safe to display.
//!
//! The name of a parameter rarely shows whether its value is a credential, so every value is hidden unless it
//! is known to be harmless. These functions take text with unexpanded variables. `${NAME}` stays visible,
//! because it only refers to a secret.

mod key;

use std::borrow::Cow;
use std::fmt;

use crate::SecretSource;

pub use key::is_key;

pub const HIDDEN: &str = "***";

/// Returns `text` if it consists of `${NAME}` references only, and `***` otherwise.
#[must_use]
pub fn hide(text: &str) -> &str {
    let is_reference = |part: &str| {
        let name = part.strip_prefix("${").and_then(|p| p.strip_suffix('}'));
        name.is_some_and(is_identifier)
    };
    if text.split_inclusive('}').all(is_reference) {
        text
    } else {
        HIDDEN
    }
}

fn is_identifier(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// Whether a header, parameter, option or variable of this name usually holds a secret.
#[must_use]
pub fn is_sensitive(name: &str) -> bool {
    const PARTS: &str =
        "auth cookie token secret pass pwd credential session key signature community";
    let name = name.to_ascii_lowercase();
    PARTS.split(' ').any(|part| name.contains(part))
        || matches!(&*name, "sig" | "pw" | "pin" | "code" | "otp" | "jwt")
}

/// Whether a parameter is a plain setting, such as `full=true` or `format=prometheus`.
#[must_use]
pub fn is_harmless(name: &str, value: &str) -> bool {
    const SETTINGS: &str = "action check exclude format lang level mode module output probe service status type verbose view";
    let is_setting = || SETTINGS.split(' ').any(|known| known == name);
    is_identifier(value) && !is_sensitive(name) && (value.len() <= 5 || is_setting())
}

/// A URL or `host:port` with its userinfo, the keys in its path, its query values and its fragment hidden.
#[must_use]
pub fn url(address: &str) -> Cow<'_, str> {
    let shown = login_and_parameters(address);
    match path_keys(&shown) {
        Cow::Borrowed(_) => shown,
        Cow::Owned(hidden) => Cow::Owned(hidden),
    }
}

/// The path of a URL, which may lack its scheme or its host, and the position at which it begins.
#[must_use]
pub fn path_of(url: &str) -> (usize, &str) {
    let head = url.split(['?', '#', ';']).next().unwrap_or(url);
    let scheme = head.find("://").filter(|&end| !head[..end].contains('/'));
    let host = scheme.map_or(0, |end| end + 3);
    let start = head[host..].find('/').map_or(head.len(), |at| host + at);
    (start, &head[start..])
}

/// Hides the segments of a URL's path that look like keys.
#[must_use]
pub fn path_keys(url: &str) -> Cow<'_, str> {
    let (start, path) = path_of(url);
    if !path.split('/').any(is_key) {
        return Cow::Borrowed(url);
    }
    let segments = path
        .split('/')
        .map(|it| if is_key(it) { hide(it) } else { it });
    let shown = Vec::from_iter(segments).join("/");
    Cow::Owned([&url[..start], &shown, &url[start + path.len()..]].concat())
}

/// Like [`url`], but with the whole path.
#[must_use]
pub fn login_and_parameters(address: &str) -> Cow<'_, str> {
    if !address.contains(['@', '?', '#', ';']) {
        return Cow::Borrowed(address);
    }
    Cow::Owned(match split_userinfo(address) {
        Some((scheme, _, rest)) => format!("{scheme}{HIDDEN}@{}", parameters(rest)),
        None => parameters(address),
    })
}

/// Splits an address into its scheme with `://`, its userinfo, and the text after the `@`.
#[must_use]
pub fn split_userinfo(address: &str) -> Option<(&str, &str, &str)> {
    let scheme = address.find("://");
    let scheme = scheme.filter(|&end| !address[..end].contains(['/', '?', '#', '@']));
    let (scheme, rest) = address.split_at(scheme.map_or(0, |end| end + 3));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    // An unescaped `/` in a password cuts `authority` short, as in `user:pa/ss@host`. The text after the `:`
    // is then not a valid port. In that case, search all of `rest` for the `@`.
    let has_bad_port = authority
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_err() && !port.ends_with([']', '}']));
    let at = if has_bad_port && !authority.contains('@') {
        rest
    } else {
        authority
    }
    .rfind('@')?;
    Some((scheme, &rest[..at], &rest[at + 1..]))
}

/// Hides the values in the query, fragment and `;name=value` path parameters of a URL.
#[must_use]
pub fn parameters(url: &str) -> String {
    let Some(start) = url.find(['?', '#', ';']) else {
        return url.to_owned();
    };
    let mut shown = url[..=start].to_owned();
    for part in url[start + 1..].split_inclusive(['&', '#']) {
        let pair = part.trim_end_matches(['&', '#']);
        match pair.split_once('=') {
            Some((name, value)) if !value.trim_matches('=').is_empty() => {
                let value = if is_harmless(name, value) {
                    value
                } else {
                    hide(value)
                };
                shown.extend([name, "=", value]);
            }
            // This parameter has no value. It is a flag, or a token that may end in base64 padding (`=`).
            _ if is_harmless(pair, pair.trim_end_matches('=')) => shown.push_str(pair),
            _ => shown.push_str(hide(pair)),
        }
        shown.push_str(&part[pair.len()..]);
    }
    shown
}

/// The program of a command, without arguments or leading `NAME=value` assignments.
#[must_use]
pub fn program(command: &str) -> &str {
    // Skip only simple assignments. If a value has quotes or substitutions, only a shell can find its end.
    let is_assignment =
        |word: &str| word.contains('=') && !word.contains(['\'', '"', '\\', '`', '(', '{']);
    let word = command.split_whitespace().find(|word| !is_assignment(word));
    let is_path = |word: &&str| {
        word.chars()
            .all(|c| c.is_alphanumeric() || "/._-+~${}".contains(c))
    };
    word.filter(is_path).unwrap_or("sh")
}

impl fmt::Debug for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(f, "Text({})", hide(text)),
            Self::File(path) => write!(f, "File({path:?})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacting_a_url_hides_secrets_but_keeps_host_path_and_harmless_parameters() {
        for (address, shown) in [
            ("h:80", "h:80"),
            ("http://a:b@h/x@y", "http://***@h/x@y"),
            ("http://[::1]/@me", "http://[::1]/@me"),
            ("${USER}:p@h:80", "***@h:80"),
            ("http://a:p@w@h", "http://***@h"),
            ("http://a:p/w@h", "http://***@h"),
            ("http://h/?token=x&n=1", "http://h/?token=***&n=1"),
            ("http://h/?appid=hunter2", "http://h/?appid=***"),
            ("http://h/?aHVudGVyMg==", "http://h/?***"),
            ("http://h/?verbose&k=${K}", "http://h/?verbose&k=${K}"),
            ("http://h/;sid=hunter2#t=hunter2", "http://h/;sid=***#t=***"),
        ] {
            assert_eq!(url(address), shown);
        }
    }

    #[test]
    fn redacting_a_url_hides_the_keys_in_its_path_and_nothing_else() {
        for (address, shown) in [
            ("https://h/bot1:KEY/getMe", "https://h/***/getMe"),
            (
                "wss://a:b@h/v3/KEY?n=1&t=KEY",
                "wss://***@h/v3/***?n=1&t=***",
            ),
            ("h/KEY/", "h/***/"),
            ("/KEY/KEY", "/***/***"),
            ("${BASE}/KEY#top", "${BASE}/***#top"),
            ("https://KEY.example/a", "https://KEY.example/a"),
            (
                "https://h/wp-json/wp/v2/posts",
                "https://h/wp-json/wp/v2/posts",
            ),
        ] {
            let [address, shown] =
                [address, shown].map(|it| it.replace("KEY", "q7ZtLw2KpXv9RbN4mYc8"));
            assert_eq!(url(&address), shown);
        }
    }

    #[test]
    fn redacting_a_command_keeps_only_the_program_name() {
        for (command, shown) in [
            ("/bin/check -p hunter2", "/bin/check"),
            ("PGPASSWORD=hunter2 psql", "psql"),
            ("PGPASSWORD='a hunter2 b' psql", "sh"),
            ("check<<<hunter2", "sh"),
        ] {
            assert_eq!(program(command), shown);
        }
    }
}
