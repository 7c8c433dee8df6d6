//! A login that waits for the provider. Each has a cookie of its own, so that tabs do not interfere.

use agent::handle::NodeHandle;
use axum::http::HeaderMap;
use base::Wall;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::Oidc;
use service::random::random;

use crate::caller::cookies::Scope;
use crate::caller::cookies::cookies;
use crate::caller::session::{open, seal};
use crate::caller::user::signer;

const COOKIE_PREFIX: &str = "roundsman_login_";
const PURPOSE: &str = "login";
const LIFETIME_SECONDS: i64 = 15 * 60;
/// With these two limits, a browser's cookies stay within the 8 KiB that proxies accept.
const PENDING_MAX: usize = 5;
const NEXT_MAX: usize = 600;

/// It has no `Debug`, because the verifier is a secret.
pub(crate) struct Login {
    pub(super) state: String,
    pub(super) nonce: String,
    pub(super) verifier: String,
    /// The local path to which the user returns.
    pub(crate) next: String,
}

impl Login {
    pub(crate) fn new(next: &str) -> Self {
        Self {
            state: URL_SAFE_NO_PAD.encode(random::<18>()),
            nonce: URL_SAFE_NO_PAD.encode(random::<18>()),
            verifier: URL_SAFE_NO_PAD.encode(random::<32>()),
            next: if next.len() <= NEXT_MAX { next } else { "/" }.to_owned(),
        }
    }

    /// The `Set-Cookie` values that store this login, and remove the browser's oldest ones.
    pub(crate) fn store(
        &self,
        oidc: &Oidc,
        handle: &NodeHandle,
        headers: &HeaderMap,
    ) -> Vec<String> {
        let scope = Scope::of(handle, headers);
        let state = &self.state;
        let next = URL_SAFE_NO_PAD.encode(&self.next);
        let content = format!("{state}.{}.{}.{next}", self.nonce, self.verifier);
        let expiry = Wall(handle.clock().wall().0 + LIFETIME_SECONDS * 1_000);
        let value = seal(&signer(oidc), PURPOSE, expiry, &content);
        let own = scope.set(
            &format!("{COOKIE_PREFIX}{state}"),
            &value,
            Some(LIFETIME_SECONDS),
        );
        // Browsers send the oldest cookie first.
        let others = Vec::from_iter(cookies(headers).filter(|it| is_cookie_name(it.0)));
        let excess = others.iter().rev().skip(PENDING_MAX - 1).take(PENDING_MAX);
        let removals = excess.map(|(name, _)| scope.remove(name));
        removals.chain([own]).collect()
    }

    /// The login that this browser has started with `state`, unless it has expired.
    pub(crate) fn find(
        oidc: &Oidc,
        handle: &NodeHandle,
        headers: &HeaderMap,
        state: &str,
    ) -> Option<Self> {
        let (_, value) =
            cookies(headers).find(|it| it.0.strip_prefix(COOKIE_PREFIX) == Some(state))?;
        let (_, content) = open(&signer(oidc), PURPOSE, value, handle.clock().wall())?;
        let [signed_state, nonce, verifier, next] = *Vec::from_iter(content.split('.')) else {
            return None;
        };
        let login = Self {
            state: signed_state.to_owned(),
            nonce: nonce.to_owned(),
            verifier: verifier.to_owned(),
            next: String::from_utf8(URL_SAFE_NO_PAD.decode(next).ok()?).ok()?,
        };
        (login.state == state).then_some(login)
    }

    /// The `Set-Cookie` value that removes this login.
    pub(crate) fn removal(&self, handle: &NodeHandle, headers: &HeaderMap) -> String {
        Scope::of(handle, headers).remove(&format!("{COOKIE_PREFIX}{}", self.state))
    }
}

fn is_cookie_name(name: &str) -> bool {
    name.starts_with(COOKIE_PREFIX) && config_reader::is_token(name)
}
