//! Keeps credentials in discovered addresses out of names, labels and error messages.

use model::redact::{self, HIDDEN, is_key, is_sensitive, path_of};

use crate::parts::ListedTarget;

/// A shorter password is not searched for on its own, because it would match ordinary text.
const SEARCHED_MIN: usize = 6;

/// The user and password of an address, with the `@` that ends them.
pub(crate) fn userinfo(address: &str) -> &str {
    let parts = redact::split_userinfo(address);
    parts.map_or("", |(scheme, login, _)| {
        &address[scheme.len()..][..=login.len()]
    })
}

/// An address without user and password, and with `***` for sensitive query parameters.
pub fn without_credentials(address: &str) -> String {
    hide_query(&address.replacen(userinfo(address), "", 1))
}

/// `url` with a fingerprint in place of each key in its path. URLs may differ in nothing else, and a name must
/// not depend on the rest of the list.
pub(crate) fn without_keys(url: &str) -> String {
    let stand_in = |segment: &str| {
        if !is_key(segment) {
            return segment.to_owned();
        }
        format!("{HIDDEN}{:012x}", base::hash64(segment.as_bytes()) >> 16)
    };
    let (start, path) = path_of(url);
    let shown = Vec::from_iter(path.split('/').map(stand_in)).join("/");
    [&url[..start], &shown, &url[start + path.len()..]].concat()
}

/// Hides only parameters with sensitive names, because the others distinguish target names.
fn hide_query(url: &str) -> String {
    let Some((path, query)) = url.split_once('?') else {
        return url.to_owned();
    };
    let pairs = query.split('&').map(|pair| match pair.split_once('=') {
        Some((name, _)) if is_sensitive(name) => format!("{name}={HIDDEN}"),
        _ => pair.to_owned(),
    });
    format!("{path}?{}", pairs.collect::<Vec<_>>().join("&"))
}

/// The credentials of one list entry. Relabeling can copy any part of an address to any label.
pub(crate) struct Credentials(Vec<(String, &'static str)>);

impl Credentials {
    /// Collects them from an entry before and after relabeling.
    pub(crate) fn of(versions: [&ListedTarget; 2]) -> Self {
        let mut secrets = Vec::new();
        for found in versions {
            let urls = found.labels.values().filter(|value| value.contains("://"));
            for address in urls.chain([&found.address]) {
                let userinfo = userinfo(address);
                let login = userinfo.trim_end_matches('@');
                if !login.is_empty() {
                    secrets.push((userinfo.to_owned(), ""));
                }
                let password = login
                    .split_once(':')
                    .map_or(login, |(_, password)| password);
                let pairs = address.split(['?', '&', '#']).skip(1);
                let hidden = pairs.filter(|pair| hide_query(&format!("?{pair}"))[1..] != **pair);
                let values = hidden.filter_map(|pair| Some(pair.split_once('=')?.1));
                let long = values
                    .chain([password])
                    .filter(|text| text.len() >= SEARCHED_MIN);
                secrets.extend(long.map(|text| (text.to_owned(), "***")));
            }
        }
        Self(secrets)
    }

    /// A label value or error message without these credentials.
    pub(crate) fn remove(&self, text: &str) -> String {
        let secrets = self.0.iter();
        secrets.fold(hide_query(text), |text, (secret, replacement)| {
            text.replace(secret, replacement)
        })
    }
}
