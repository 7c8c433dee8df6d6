//! Identifies the caller of a request by a bearer token, Basic credentials or a session.

pub(crate) mod credentials;
pub(crate) mod keys;
pub(crate) mod links;
pub(crate) mod named;
pub(crate) mod reads;
pub(crate) mod tokens;

use agent::handle::NodeHandle;
use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::{ReadCredentials, Role, Token};
use health::Audience;

use super::Problem;
use super::session::Session;
use crate::oidc::user;
use tokens::Tokens;

/// The challenge of a 401 response.
pub(crate) const BEARER: &str = "Bearer realm=\"roundsman\"";

/// The sender of a request. The middleware stores it in the request's extensions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    pub(crate) token: Option<Token>,
    /// Set if the token was identified by a cookie.
    pub(crate) session: Option<Session>,
    /// Whether reads are open, or the request has the credentials of `api.read`.
    is_reader: bool,
    are_reads_open: bool,
}

impl Caller {
    /// Reads the `Authorization` header.
    pub(crate) fn of(tokens: &Tokens, headers: &HeaderMap) -> Self {
        let readers = tokens.settings.readers.as_ref();
        let are_reads_open = !tokens.settings.closes_reads(&tokens.items);
        Self {
            token: bearer_token(headers).and_then(|given| tokens.find(given)),
            session: None,
            is_reader: are_reads_open || readers.is_some_and(|readers| is_reader(readers, headers)),
            are_reads_open,
        }
    }

    /// The same caller, on a node that does not know yet whether reads are open.
    pub(crate) fn undecided(self) -> Self {
        Self {
            is_reader: self.is_reader && !self.are_reads_open,
            ..self
        }
    }

    pub(crate) fn with(self, session: Option<Session>) -> Self {
        Self {
            token: session.as_ref().map(|session| session.token.clone()),
            session,
            ..self
        }
    }

    pub(crate) fn may(&self, role: Role) -> bool {
        match &self.token {
            Some(token) => token.role >= role,
            None => role == Role::Read && self.is_reader,
        }
    }

    /// Decides which private text the response may contain.
    pub(crate) const fn audience(&self) -> Audience {
        match self.token.is_some() || self.is_reader && !self.are_reads_open {
            true => Audience::Authenticated,
            false => Audience::Visitor,
        }
    }

    /// Whether the token has been removed or changed, or open reads have been closed, since the request began.
    pub(crate) async fn is_revoked(&self, handle: &NodeHandle) -> bool {
        if self.token.is_none() && self.are_reads_open {
            return !reads::wait(handle).await || handle.are_reads_closed();
        }
        if let Some(is_valid) = self
            .session
            .as_ref()
            .and_then(|it| it.has_valid_user(handle))
        {
            return !is_valid;
        }
        let is_valid = |token: &Token| Tokens::of(handle).signers().any(|it| it == *token);
        self.token.as_ref().is_some_and(|token| !is_valid(token))
    }
}

pub(crate) fn lacks_role(token: &Token, role: Role) -> Problem {
    let is_user = token.name.starts_with(user::PREFIX);
    let holder = if is_user { "user" } else { "token" };
    let detail = format!(
        "this request requires the role '{}', but the {holder} '{}' has the role '{}'",
        role.name(),
        token.name,
        token.role.name()
    );
    Problem::new(StatusCode::FORBIDDEN, detail)
}

/// The author to record for a write: the token's name, followed by the name that the client gave.
///
/// `api.token` is shared and has no name of its own, so its clients choose any author that does not
/// begin with the name of another token or of a user.
pub(super) fn author(tokens: &Tokens, token: &Token, given: &str) -> String {
    let (name, given) = (&*token.name, given.trim());
    let begins_with = |name: &str| given.split_whitespace().next() == Some(name);
    let is_unnamed = tokens.unnamed().as_ref() == Some(token);
    let is_user = tokens.settings.oidc.is_some() && given.starts_with(user::PREFIX);
    let is_free = is_unnamed && !is_user && !tokens.all().any(|other| begins_with(&other.name));
    match given {
        "" => name.to_owned(),
        // A client that updates a silence sends the recorded author back.
        _ if is_free || begins_with(name) => given.to_owned(),
        _ => format!("{name} ({given})"),
    }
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

/// The token in the header, if there is one.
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
    use agent::handle::Settings;
    use config_reader::secret::Secret;

    #[test]
    fn readers_authenticate_with_a_token_or_a_password() {
        let tokens = |settings: Settings| Tokens {
            settings: settings.into(),
            ..Tokens::default()
        };
        let settings = |basic| Settings {
            token: Some(Secret::new("writer")),
            readers: Some(ReadCredentials {
                token: Some(Secret::new("reader")),
                basic,
            }),
            ..Settings::default()
        };
        let (both, token_alone) = (
            tokens(settings(Some(("ops".to_owned(), Secret::new("pä:ss"))))),
            tokens(settings(None)),
        );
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

    #[test]
    fn only_the_exact_token_matches() {
        assert!(constant_time_eq(b"secret", b"secret"));
        for wrong in [&b""[..], b"secre", b"secrets", b"secretsecret", b"Secret"] {
            assert!(!constant_time_eq(wrong, b"secret"), "{wrong:?}");
        }
        assert!(!constant_time_eq(b"", b""));
    }
}
