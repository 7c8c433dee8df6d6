//! Checks a request's credentials: a bearer token or basic authentication.
//!
//! The write token also grants read access.

use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::Readers;

use super::writes::constant_time_eq;
use crate::handle::Settings;

/// The token in the header, if there is one.
pub(super) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let credentials = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = credentials.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Whether a request carries the write token.
pub(super) fn has_writers_token(settings: &Settings, headers: &HeaderMap) -> bool {
    let credentials = bearer_token(headers).unwrap_or_default().as_bytes();
    let token = settings.token.as_ref();
    token.is_some_and(|token| constant_time_eq(credentials, token.expose().as_bytes()))
}

/// Whether a request carries valid read credentials.
pub(crate) fn may_read(readers: &Readers, settings: &Settings, headers: &HeaderMap) -> bool {
    let credentials = headers.get(header::AUTHORIZATION);
    let Some((scheme, credentials)) =
        credentials.and_then(|value| value.to_str().ok()?.split_once(' '))
    else {
        return false;
    };
    let credentials = credentials.trim();
    if scheme.eq_ignore_ascii_case("bearer") {
        let known = [&readers.token, &settings.token].into_iter().flatten();
        return known.fold(false, |is, token| {
            is | constant_time_eq(credentials.as_bytes(), token.expose().as_bytes())
        });
    }
    let Some((user, password)) = readers
        .basic
        .as_ref()
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))
    else {
        return false;
    };
    let expected = [user.as_bytes(), b":", password.expose().as_bytes()].concat();
    let credentials = STANDARD.decode(credentials).unwrap_or_default();
    constant_time_eq(&credentials, &expected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use config_reader::secret::Secret;

    #[test]
    fn readers_authenticate_with_a_token_or_a_password() {
        let settings = Settings {
            token: Some(Secret::new("writer")),
            ..Settings::default()
        };
        let readers = Readers {
            token: Some(Secret::new("reader")),
            basic: Some(("ops".to_owned(), Secret::new("pä:ss"))),
        };
        let reads = |credentials: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, credentials.parse().unwrap());
            may_read(&readers, &settings, &headers)
        };
        let basic = |text: &str| format!("Basic {}", STANDARD.encode(text));
        assert!(reads("Bearer reader") && reads("bearer  writer") && reads(&basic("ops:pä:ss")));
        for wrong in ["Bearer", "Bearer x", "reader", "Basic reader", "Basic "] {
            assert!(!reads(wrong), "{wrong}");
        }
        assert!(!reads(&basic("ops:")) && !reads(&basic("eve:pä:ss")));
        assert!(!may_read(&readers, &settings, &HeaderMap::new()));
        let token_alone = Readers {
            basic: None,
            ..readers.clone()
        };
        assert!(!may_read(&token_alone, &settings, &{
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, basic(":").parse().unwrap());
            headers
        }));
    }
}
