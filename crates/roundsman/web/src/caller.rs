//! Identifies the caller of a request by a bearer token, Basic credentials or a session.

pub(crate) mod address;
pub(crate) mod cookies;
pub(crate) mod session;
pub(crate) mod user;

use std::ops::Deref;

use agent::handle::NodeHandle;
use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::{ReadCredentials, Role, Token};
use service::access::links::scheme;
use service::access::tokens::Tokens;
use service::access::{Principal, USER_PREFIX, constant_time_eq};

use crate::problem::Problem;
use service::edits::Author;
use session::Session;

/// The challenge of a 401 response.
pub(crate) const BEARER: &str = "Bearer realm=\"roundsman\"";

/// The sender of a request. The middleware stores it in the request's extensions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    principal: Principal,
    /// Set if the token was identified by a cookie.
    pub(crate) session: Option<Session>,
    host: Option<String>,
}

impl Deref for Caller {
    type Target = Principal;

    fn deref(&self) -> &Principal {
        &self.principal
    }
}

impl Caller {
    /// Reads the `Authorization` header.
    pub(crate) fn of(tokens: &Tokens, headers: &HeaderMap) -> Self {
        let token = bearer_token(headers).and_then(|given| tokens.find(given));
        let readers = tokens.settings.readers.as_ref();
        let has_read_credentials = readers.is_some_and(|readers| is_reader(readers, headers));
        Self {
            principal: Principal::new(tokens, token, has_read_credentials),
            session: None,
            host: headers
                .get(header::HOST)
                .and_then(|it| it.to_str().ok())
                .map(String::from),
        }
    }

    pub(crate) fn with(mut self, session: Option<Session>) -> Self {
        self.principal.token = session.as_ref().map(|session| session.token.clone());
        self.session = session;
        self
    }

    /// The caller as the author of a change that is recorded under `name`.
    pub(crate) fn as_author(&self, name: String) -> Author {
        let host = self.host.clone();
        Author { name, host }
    }

    /// The role of a caller that may at least read.
    pub(crate) fn role(&self) -> Role {
        self.token.as_ref().map_or(Role::Read, |token| token.role)
    }

    /// Whether the caller has lost its access since the request began.
    pub(crate) fn is_revoked(&self, handle: &NodeHandle) -> bool {
        let session = self.session.as_ref();
        if session.is_some_and(|it| it.has_ended(&handle.items())) {
            return true;
        }
        match session.and_then(|it| it.has_valid_user(handle)) {
            Some(is_valid) => !is_valid,
            None => self.principal.is_revoked(handle),
        }
    }
}

pub(crate) fn lacks_role(token: &Token, role: Role) -> Problem {
    let is_user = token.name.starts_with(USER_PREFIX);
    let holder = if is_user { "user" } else { "token" };
    let detail = format!(
        "this request requires the role '{}', but the {holder} '{}' has the role '{}'",
        role.name(),
        token.name,
        token.role.name()
    );
    Problem::new(StatusCode::FORBIDDEN, detail)
}

/// Whether a browser sent the request on behalf of another origin. `url` is the public address.
pub(crate) fn is_cross_site(url: Option<&str>, headers: &HeaderMap) -> bool {
    // Browsers send this header only to HTTPS and loopback origins.
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    let Some(origin) = headers.get(header::ORIGIN) else {
        return false;
    };
    let origin = origin.to_str().unwrap_or_default();
    let host = headers.get(header::HOST);
    let is_host = (origin.split_once("://").zip(host)).is_some_and(|((_, it), host)| host == it);
    // A proxy may have replaced the Host header.
    let external = url.and_then(|it| url::Url::parse(it).ok());
    !is_host && external.is_none_or(|url| url.origin().ascii_serialization() != origin)
}

pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    credentials(headers, "bearer")
}

fn credentials<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (given, credentials) = value.split_once(' ')?;
    given
        .eq_ignore_ascii_case(scheme)
        .then(|| credentials.trim())
}

fn is_reader(readers: &ReadCredentials, headers: &HeaderMap) -> bool {
    if let Some((given, token)) = bearer_token(headers).zip(readers.token.as_ref()) {
        return constant_time_eq(given.as_bytes(), token.expose().as_bytes());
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

/// The scheme, host and port at which the client has reached this node.
pub(crate) fn origin_of(handle: &NodeHandle, headers: &HeaderMap) -> Option<String> {
    let text = |name| headers.get(name).and_then(|it| it.to_str().ok());
    match text(header::ORIGIN).filter(|it| it.starts_with("http")) {
        Some(origin) => Some(origin.to_owned()),
        None => text(header::HOST).map(|host| format!("{}://{host}", scheme(handle))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent::handle::Settings;
    use config_reader::secret::Secret;

    #[test]
    fn readers_authenticate_with_a_token_or_a_password() {
        let tokens = |settings: Settings| {
            let mut tokens = Tokens::default();
            tokens.settings = settings.into();
            tokens
        };
        let settings = |basic| Settings {
            token: Some(Secret::new("writer")),
            readers: Some(ReadCredentials {
                token: Some(Secret::new("reader")),
                basic,
            }),
            ..Settings::default()
        };
        let both = tokens(settings(Some(("ops".to_owned(), Secret::new("pä:ss")))));
        let token_alone = tokens(settings(None));
        let may_read = |tokens: &Tokens, credentials: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, credentials.parse().unwrap());
            Caller::of(tokens, &headers).may(Role::Read)
        };
        let reads = |credentials: &str| may_read(&both, credentials);
        let basic = |text: &str| format!("Basic {}", STANDARD.encode(text));
        assert!(reads("Bearer reader") && reads("bearer  writer") && reads(&basic("ops:pä:ss")));
        for wrong in ["Bearer", "Bearer x", "reader", "Basic reader", "Basic "] {
            assert!(!reads(wrong), "{wrong}");
        }
        assert!(!reads(&basic("ops:")) && !reads(&basic("eve:pä:ss")));
        assert!(!Caller::of(&both, &HeaderMap::new()).may(Role::Read));
        assert!(!may_read(&token_alone, &basic(":")));
    }
}
