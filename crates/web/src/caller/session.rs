//! Browser sessions.
//!
//! A session is a cookie `EXPIRY.ID.TAG`, where the tag is an HMAC under the token that signed in.
//! Any node that has the token can verify it, also after a restart, and it ends when the token
//! or its password changes. Cookies do not distinguish ports, so the cookie's name is derived from the token too:
//! otherwise two nodes on one host would overwrite each other's session.
//!
//! A session in use is renewed with a later expiry. `ID` then becomes `ID~FIRST`, with the first expiry,
//! so that its forms and its sign-out stay valid.
//!
//! With single sign-on, there is no renewal. The cookie is `EXPIRY.ID.USER.TAG`, and the token that signs it is derived
//! from the client secret.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use agent::handle::NodeHandle;
use axum::http::HeaderMap;
use base::Wall;
use config::{Oidc, Token};
use service::access::tokens::Tokens;
use service::access::{constant_time_eq, sign};
use service::random::fresh_id;

use super::cookies::{Scope, cookies};
use super::user::{User, signer};

const LEFT_MAX_MS: i64 = Lifetime::Month.millis() + Lifetime::Day.millis();
const COOKIE_PREFIX: &str = "roundsman-";
/// The number of sign-outs that a node remembers. Beyond it, the oldest is forgotten.
const ENDED_MAX: usize = 4_096;
/// The least time by which a renewal extends a session.
const RENEW_AFTER_MS: i64 = 3_600_000;
/// The start of the ID of a session that lasts a month. Other IDs start with a hex digit.
const MONTH: &str = "m";
/// The end of the ID of a session that began over HTTPS. The request that renews it may not show its scheme.
const HTTPS: &str = "s";

/// How long a session lasts without use.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lifetime {
    /// For a user who has the token, and can sign in again with it.
    Day,
    /// For a user who has signed in with a password, a key or a link.
    Month,
}

impl Lifetime {
    const fn millis(self) -> i64 {
        match self {
            Self::Day => 24 * 3_600_000,
            Self::Month => 30 * 24 * 3_600_000,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) token: Token,
    /// `EXPIRY.ID`, with the first expiry.
    claim: String,
    expiry: Wall,
    cookie_name: String,
    /// With single sign-on, the user for whom `token` stands.
    user: Option<User>,
}

/// The sessions that were signed out on this node, so that a copy of their cookie is rejected.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<VecDeque<String>>);

fn cookie_name(token: &Token) -> String {
    format!("{COOKIE_PREFIX}{}", &sign(token, "cookie", "")[..8])
}

/// The value of a signed cookie: `EXPIRY.CONTENT.TAG`.
pub(crate) fn seal(token: &Token, purpose: &str, expiry: Wall, content: &str) -> String {
    let claim = format!("{}.{content}", expiry.0);
    format!("{claim}.{}", sign(token, purpose, &claim))
}

/// The expiry and the content of a value from [`seal`], unless it is forged or has expired.
pub(crate) fn open<'v>(
    token: &Token,
    purpose: &str,
    value: &'v str,
    now: Wall,
) -> Option<(Wall, &'v str)> {
    let (claim, tag) = value.rsplit_once('.')?;
    let (expiry, content) = claim.split_once('.')?;
    let expiry: i64 = expiry.parse().ok()?;
    // The upper bound limits the cookies from a node whose clock was far ahead.
    let is_current = (1..=LEFT_MAX_MS).contains(&expiry.saturating_sub(now.0));
    let is_signed = constant_time_eq(tag.as_bytes(), sign(token, purpose, claim).as_bytes());
    (is_current && is_signed).then_some((Wall(expiry), content))
}

/// The value of the cookie of a new session.
fn cookie_value(token: &Token, lifetime: Lifetime, is_https: bool, now: Wall) -> String {
    let scheme = if is_https { HTTPS } else { "" };
    let id = match lifetime {
        Lifetime::Day => format!("{}{scheme}", fresh_id()),
        Lifetime::Month => format!("{MONTH}{}{scheme}", fresh_id()),
    };
    seal(token, "session", Wall(now.0 + lifetime.millis()), &id)
}

/// The request's session cookies, which may be invalid.
pub(crate) fn session_cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    cookies(headers).filter(|(name, _)| name.starts_with(COOKIE_PREFIX))
}

impl Session {
    /// The `Set-Cookie` value that starts a session in the browser that sent `headers`.
    pub(crate) fn start(
        token: &Token,
        lifetime: Lifetime,
        handle: &NodeHandle,
        headers: &HeaderMap,
    ) -> String {
        let name = cookie_name(token);
        let seconds = lifetime.millis() / 1_000;
        let scope = Scope::of(handle, headers);
        let now = handle.clock().wall();
        let value = cookie_value(token, lifetime, scope.is_secure, now);
        scope.set(&name, &value, Some(seconds))
    }

    /// Like [`Self::start`], for a user whom the provider has confirmed.
    pub(crate) fn start_user(
        oidc: &Oidc,
        user: &User,
        handle: &NodeHandle,
        headers: &HeaderMap,
    ) -> String {
        let token = signer(oidc);
        let seconds = oidc.session.as_secs();
        let expiry = Wall(handle.clock().wall().0 + seconds.cast_signed() * 1_000);
        let content = format!("{}.{}", fresh_id(), user.encode());
        let value = seal(&token, "session", expiry, &content);
        let name = cookie_name(&token);
        let scope = Scope::of(handle, headers);
        scope.set(&name, &value, Some(seconds.cast_signed()))
    }

    fn verify(token: &Token, value: &str, now: Wall) -> Option<Self> {
        let (expiry, content) = open(token, "session", value, now)?;
        let (id, user) = match content.split_once('.') {
            Some((id, user)) => (id, Some(User::decode(user)?)),
            None => (content, None),
        };
        let claim = match id.split_once('~') {
            Some((id, first)) => format!("{first}.{id}"),
            None => format!("{}.{id}", expiry.0),
        };
        Some(Self {
            token: token.clone(),
            claim,
            expiry,
            cookie_name: cookie_name(token),
            user,
        })
    }

    /// Whether the session comes from single sign-on.
    pub(crate) const fn is_sso(&self) -> bool {
        self.user.is_some()
    }

    /// The `Set-Cookie` value that extends the session, if that is due.
    pub(crate) fn renewal(&self, handle: &NodeHandle, headers: &HeaderMap) -> Option<String> {
        let now = handle.clock().wall();
        let lifetime = self.lifetime(handle.clock().wall());
        let is_due = now.0 + lifetime.millis() - self.expiry.0 >= RENEW_AFTER_MS;
        (is_due && !self.is_sso()).then(|| self.extended(now, Scope::of(handle, headers)))
    }

    /// The `Set-Cookie` value that keeps the session valid below any prefix.
    pub(crate) fn for_all_paths(&self, handle: &NodeHandle, headers: &HeaderMap) -> Option<String> {
        let scope = Scope::of(handle, headers).widened();
        (!self.is_sso()).then(|| self.extended(handle.clock().wall(), scope))
    }

    /// The `Set-Cookie` values that remove the session from the browser.
    pub(crate) fn removal(&self, handle: &NodeHandle, headers: &HeaderMap) -> Vec<String> {
        let scope = Scope::of(handle, headers);
        let mut cookies = vec![scope.remove(&self.cookie_name)];

        // The session may be older than the prefix.
        if !handle.prefix().is_empty() {
            cookies.push(scope.widened().remove(&self.cookie_name));
        }
        cookies
    }

    fn lifetime(&self, now: Wall) -> Lifetime {
        let id = self.claim.split_once('.').unwrap_or_default().1;
        // An older release does not mark the ID.
        if id.starts_with(MONTH) || self.expiry.0 - now.0 > 2 * Lifetime::Day.millis() {
            Lifetime::Month
        } else {
            Lifetime::Day
        }
    }

    fn extended(&self, now: Wall, mut scope: Scope) -> String {
        let (first, id) = self.claim.split_once('.').unwrap_or_default();
        let name = &self.cookie_name;
        let millis = self.lifetime(now).millis();
        let content = format!("{id}~{first}");
        let value = seal(&self.token, "session", Wall(now.0 + millis), &content);
        scope.is_secure |= id.ends_with(HTTPS);
        scope.set(name, &value, Some(millis / 1_000))
    }

    /// Whether the session still grants its user the same role. `None` without single sign-on.
    pub(crate) fn has_valid_user(&self, handle: &NodeHandle) -> Option<bool> {
        let user = self.user.as_ref()?;
        let settings = handle.settings();
        let token = settings.oidc.as_ref().and_then(|oidc| user.token(oidc));
        Some(token.as_ref() == Some(&self.token) && handle.clock().wall().0 < self.expiry.0)
    }

    /// The value that this session's forms must carry.
    pub(crate) fn form_token(&self) -> String {
        sign(&self.token, "form", &self.claim)
    }

    pub(crate) fn is_form_token(&self, given: &str) -> bool {
        constant_time_eq(given.as_bytes(), self.form_token().as_bytes())
    }
}

impl Sessions {
    /// The request's session. Of several, the one with the highest role.
    pub(crate) fn find(&self, handle: &NodeHandle, headers: &HeaderMap) -> Option<Session> {
        let all = self.all(handle, headers);
        all.into_iter().max_by_key(|session| session.token.role)
    }

    /// Ends the request's sessions, and returns the `Set-Cookie` values that remove them.
    pub(crate) fn end(&self, handle: &NodeHandle, headers: &HeaderMap) -> Vec<String> {
        let mut cookies = Vec::new();
        for session in self.all(handle, headers) {
            cookies.extend(session.removal(handle, headers));
            let mut ended = self.ended();
            ended.truncate(ENDED_MAX - 1);
            ended.push_front(session.claim);
        }
        cookies
    }

    fn all(&self, handle: &NodeHandle, headers: &HeaderMap) -> Vec<Session> {
        let cookies = Vec::from_iter(session_cookies(headers));
        if cookies.is_empty() {
            return Vec::new();
        }
        let tokens = Tokens::of(handle);
        let now = handle.clock().wall();
        let session = |token: Token| {
            let name = cookie_name(&token);
            let values = cookies.iter().filter(|cookie| cookie.0 == name);
            values
                .filter_map(|cookie| Session::verify(&token, cookie.1, now))
                .find(|session| !self.ended().contains(&session.claim))
        };
        let of_user = tokens.settings.oidc.as_ref().and_then(|oidc| {
            let session = session(signer(oidc))?;
            let token = session.user.as_ref()?.token(oidc)?;
            Some(Session { token, ..session })
        });
        let of_tokens = tokens.signers().filter_map(session);
        of_tokens.chain(of_user).collect()
    }

    fn ended(&self) -> MutexGuard<'_, VecDeque<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config_reader::Secret;

    #[test]
    fn a_session_expires_and_cannot_be_extended() {
        const LIFETIME_MS: i64 = Lifetime::Day.millis();
        let token = &Token {
            name: "ann".into(),
            role: config::Role::Admin,
            secret: Secret::new("t0ken"),
        };
        let start = 1_800_000_000_000;
        let value = cookie_value(token, Lifetime::Day, false, Wall(start));
        let session = Session::verify(token, &value, Wall(start)).unwrap();
        let claim = &session.claim;
        let is_valid = |value: &str, now| Session::verify(token, value, Wall(now)).is_some();
        assert!(is_valid(&value, start + LIFETIME_MS - 1));
        assert!(!is_valid(&value, start + LIFETIME_MS));
        assert!(!is_valid(&value, start - LEFT_MAX_MS));
        assert!(!is_valid(
            &value.replacen("18000", "18001", 1),
            start + LIFETIME_MS
        ));
        // Pages contain the form token, so it must not work as a cookie.
        assert!(!is_valid(
            &format!("{claim}.{}", session.form_token()),
            start
        ));
    }
}
