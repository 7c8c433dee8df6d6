//! Browser sessions.
//!
//! A session is a cookie `EXPIRY.ID.TAG`, where the tag is an HMAC under the token that signed in.
//! Any node that has the token can verify it, also after a restart, and it ends when the token
//! or its password changes, or as `service::access::sessions` records. Cookies do not distinguish ports, so the cookie's name is derived from the token too:
//! otherwise two nodes on one host would overwrite each other's session.
//!
//! A session in use is renewed with a later expiry. `ID` then becomes `ID~FIRST`, with the first expiry,
//! so that its forms and its sign-out stay valid.
//!
//! With single sign-on, there is no renewal. The cookie is `EXPIRY.ID.USER.TAG`, and the token that signs it is derived
//! from the client secret.

mod id;

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use axum::http::HeaderMap;
use base::Wall;
use config::{Oidc, Token};
use service::access::sessions::{self, SessionId};
use service::access::tokens::Tokens;
use service::access::{constant_time_eq, sign};

use super::cookies::{Scope, cookies};
use super::user::{User, signer};
use id::{Id, MONTH_MS};

pub(crate) use id::Proof;

/// The most time that a cookie may have left. It allows for a day between the clocks of nodes.
const LEFT_MAX_MS: i64 = MONTH_MS + 24 * 3_600_000;
const COOKIE_PREFIX: &str = "roundsman-";
/// The least time by which a renewal extends a session.
const RENEW_AFTER_MS: i64 = 3_600_000;

#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) token: Token,
    id: Id,
    /// The expiry before any renewal.
    first_expiry: Wall,
    expiry: Wall,
    cookie_name: String,
    /// With single sign-on, the user for whom `token` stands.
    user: Option<User>,
}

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

/// What the tag of a session's cookie is for.
fn purpose(items: &ApiItems) -> String {
    sessions::until_restore(items, "session")
}

/// The request's session cookies, which may be invalid.
pub(crate) fn session_cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    cookies(headers).filter(|(name, _)| name.starts_with(COOKIE_PREFIX))
}

impl Session {
    /// The `Set-Cookie` value that starts a session in the browser that sent `headers`.
    pub(crate) fn start(
        token: &Token,
        proof: Proof,
        handle: &NodeHandle,
        headers: &HeaderMap,
    ) -> String {
        let scope = Scope::of(handle, headers);
        let now = handle.clock().wall();
        let id = Id::new(proof, scope.is_secure, now);
        let millis = id.lifetime_ms();
        let value = seal(
            token,
            &purpose(&handle.items()),
            Wall(now.0 + millis),
            &id.0,
        );
        scope.set(&cookie_name(token), &value, Some(millis / 1_000))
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
        let now = handle.clock().wall();
        let expiry = Wall(now.0 + seconds.cast_signed() * 1_000);
        let content = format!("{}.{}", Id::new(Proof::Person, false, now).0, user.encode());
        let value = seal(&token, &purpose(&handle.items()), expiry, &content);
        let name = cookie_name(&token);
        let scope = Scope::of(handle, headers);
        scope.set(&name, &value, Some(seconds.cast_signed()))
    }

    /// The request's session. Of several, the one with the highest role.
    pub(crate) fn find(handle: &NodeHandle, headers: &HeaderMap) -> Option<Self> {
        let all = Self::all(handle, headers);
        all.into_iter().max_by_key(|session| session.token.role)
    }

    /// The request's valid sessions.
    pub(crate) fn all(handle: &NodeHandle, headers: &HeaderMap) -> Vec<Self> {
        let cookies = Vec::from_iter(session_cookies(headers));
        if cookies.is_empty() {
            return Vec::new();
        }
        let tokens = Tokens::of(handle);
        let purpose = purpose(&tokens.items);
        let now = handle.clock().wall();
        let signed_by = |token: Token| {
            let name = cookie_name(&token);
            let values = cookies.iter().filter(|cookie| cookie.0 == name);
            Vec::from_iter(values.filter_map(|it| Self::verify(&token, &purpose, it.1, now)))
        };

        let mut all = Vec::from_iter(tokens.signers().flat_map(signed_by));
        if let Some(oidc) = &tokens.settings.oidc {
            all.extend(signed_by(signer(oidc)).into_iter().filter_map(|session| {
                let token = session.user.as_ref()?.token(oidc)?;
                Some(Self { token, ..session })
            }));
        }
        all.retain(|session| !session.has_ended(&tokens.items));
        all
    }

    fn verify(token: &Token, purpose: &str, value: &str, now: Wall) -> Option<Self> {
        let (expiry, content) = open(token, purpose, value, now)?;
        let (id, user) = match content.split_once('.') {
            Some((id, user)) => (id, Some(User::decode(user)?)),
            None => (content, None),
        };
        let (id, first_expiry) = match id.split_once('~') {
            Some((id, first)) => (id, Wall(first.parse().ok()?)),
            None => (id, expiry),
        };
        Some(Self {
            token: token.clone(),
            id: Id(id.to_owned()),
            first_expiry,
            expiry,
            cookie_name: cookie_name(token),
            user,
        })
    }

    pub(crate) fn identity(&self) -> SessionId<'_> {
        SessionId {
            id: &self.id.0,
            holder: &self.token.name,
            began: self.id.began(),
            link: self.id.link(),
            is_indirect: self.id.is_indirect(),
        }
    }

    /// Whether the session was signed out on any node.
    pub(crate) fn has_ended(&self, items: &ApiItems) -> bool {
        sessions::has_ended(items, self.identity())
    }

    /// Signs the session out on all nodes, so that a copy of its cookie is refused too.
    pub(crate) async fn end(&self, handle: &Arc<NodeHandle>) -> Result<(), service::Error> {
        // A node that is cut off goes on renewing a copy until it learns of this.
        let renewed = Wall(handle.clock().wall().0 + 2 * self.id.lifetime_ms());
        let expiry = if self.is_sso() { self.expiry } else { renewed };
        sessions::end(handle, self.identity(), expiry).await
    }

    /// If the session has just begun with a link that allows a new password, when that was issued.
    pub(crate) fn fresh_link(&self, handle: &NodeHandle) -> Option<Wall> {
        self.id.fresh_link(handle.clock().wall())
    }

    pub(crate) const fn is_sso(&self) -> bool {
        self.user.is_some()
    }

    /// The `Set-Cookie` value that extends the session, if that is due.
    pub(crate) fn renewal(&self, handle: &NodeHandle, headers: &HeaderMap) -> Option<String> {
        let now = handle.clock().wall();
        let is_due = now.0 + self.id.lifetime_ms() - self.expiry.0 >= RENEW_AFTER_MS;
        (is_due && !self.is_sso()).then(|| self.extended(handle, Scope::of(handle, headers)))
    }

    /// The `Set-Cookie` value that keeps the session valid below any prefix.
    pub(crate) fn for_all_paths(&self, handle: &NodeHandle, headers: &HeaderMap) -> Option<String> {
        let scope = Scope::of(handle, headers).widened();
        (!self.is_sso()).then(|| self.extended(handle, scope))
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

    fn extended(&self, handle: &NodeHandle, mut scope: Scope) -> String {
        let millis = self.id.lifetime_ms();
        let expiry = Wall(handle.clock().wall().0 + millis);
        let content = format!("{}~{}", self.id.0, self.first_expiry.0);
        let value = seal(&self.token, &purpose(&handle.items()), expiry, &content);
        scope.is_secure |= self.id.is_https();
        scope.set(&self.cookie_name, &value, Some(millis / 1_000))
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
        sign(&self.token, "form", &self.claim())
    }

    /// What the first cookie of the session has signed.
    fn claim(&self) -> String {
        format!("{}.{}", self.first_expiry.0, self.id.0)
    }

    pub(crate) fn is_form_token(&self, given: &str) -> bool {
        constant_time_eq(given.as_bytes(), self.form_token().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config_reader::Secret;

    #[test]
    fn a_session_expires_and_cannot_be_extended() {
        const LIFETIME_MS: i64 = 24 * 3_600_000;
        let token = &Token {
            name: "ann".into(),
            role: config::Role::Admin,
            secret: Secret::new("t0ken"),
        };
        let start = 1_800_000_000_000;
        let value = seal(token, "session", Wall(start + LIFETIME_MS), "id");
        let verify = |value: &str, now| Session::verify(token, "session", value, Wall(now));
        let session = verify(&value, start).unwrap();
        let claim = session.claim();
        let is_valid = |value: &str, now| verify(value, now).is_some();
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
