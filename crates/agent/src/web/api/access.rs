//! Checks a request's credentials: a bearer token or basic authentication.
//!
//! The write token also grants read access.

use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::ReadCredentials;

use super::Problem;
use crate::handle::{NodeHandle, Settings};

/// The token in the header, if there is one.
pub(super) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    credentials(headers, "bearer")
}

fn credentials<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (given, credentials) = value.split_once(' ')?;
    given
        .eq_ignore_ascii_case(scheme)
        .then(|| credentials.trim())
}

pub(super) fn has_writers_token(settings: &Settings, headers: &HeaderMap) -> bool {
    let credentials = bearer_token(headers).unwrap_or_default().as_bytes();
    let token = settings.token.as_ref();
    token.is_some_and(|token| constant_time_eq(credentials, token.expose().as_bytes()))
}

pub(crate) fn may_read(
    readers: &ReadCredentials,
    settings: &Settings,
    headers: &HeaderMap,
) -> bool {
    if let Some(credentials) = bearer_token(headers) {
        let known = [&readers.token, &settings.token].into_iter().flatten();
        return known.fold(false, |is, token| {
            is | constant_time_eq(credentials.as_bytes(), token.expose().as_bytes())
        });
    }
    let (Some((user, password)), Some(credentials)) =
        (&readers.basic, credentials(headers, "basic"))
    else {
        return false;
    };
    let expected = [user.as_bytes(), b":", password.expose().as_bytes()].concat();
    let credentials = STANDARD.decode(credentials).unwrap_or_default();
    constant_time_eq(&credentials, &expected)
}

pub(super) fn authorize(handle: &NodeHandle, headers: &HeaderMap) -> Result<(), Problem> {
    let settings = handle.settings.load();
    let Some(token) = settings.token.as_ref() else {
        return Err(Problem::new(
            StatusCode::FORBIDDEN,
            "writes are disabled because no token is configured; set api.token_file in \
                 the config",
        ));
    };
    let given = headers
        .get(header::AUTHORIZATION)
        .and_then(|value| value.as_bytes().split_at_checked("Bearer ".len()))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"Bearer "))
        .map(|(_, given)| given);
    if given.is_some_and(|given| constant_time_eq(given, token.expose().as_bytes())) {
        return Ok(());
    }
    let detail = if given.is_some() {
        "invalid token"
    } else {
        "writes require the node's token in the header 'Authorization: Bearer TOKEN'"
    };
    Err(Problem::new(StatusCode::UNAUTHORIZED, detail)
        .with("www-authenticate", "Bearer realm=\"roundsman\""))
}

/// Compares in constant time. The duration depends only on the length of `given`, which its sender
/// knows.
pub(super) fn constant_time_eq(given: &[u8], token: &[u8]) -> bool {
    let mut difference = usize::from(token.is_empty()) | (given.len() ^ token.len());
    for (at, byte) in given.iter().enumerate() {
        let expected = token.get(at % token.len().max(1)).copied().unwrap_or(0);
        difference |= usize::from(std::hint::black_box(byte ^ expected));
    }
    difference == 0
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
        let readers = ReadCredentials {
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
        let token_alone = ReadCredentials {
            basic: None,
            ..readers.clone()
        };
        assert!(!may_read(&token_alone, &settings, &{
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, basic(":").parse().unwrap());
            headers
        }));
    }

    #[test]
    fn only_the_exact_token_matches() {
        assert!(constant_time_eq(b"secret", b"secret"));
        for wrong in [&b""[..], b"secre", b"secrets", b"secretsecret", b"Secret"] {
            assert!(!constant_time_eq(wrong, b"secret"), "{wrong:?}");
        }
        assert!(!constant_time_eq(b"", b""));
    }
}
