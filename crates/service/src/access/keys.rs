//! Sign-in keys, with which a user who has only a session can sign in again.
//!
//! The value of a token is not stored, so it cannot be shown to its user. A key is `NAME.NONCE.TAG`, signed
//! with the token like a session. Nothing is stored, so any node accepts it, until the token is revoked.
//! Only the sign-in form accepts it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::Token;

use super::tokens::Tokens;
use super::{constant_time_eq, sign};
use crate::random::random;

const PURPOSE: &str = "key";

/// A new key. The token's earlier keys stay valid.
pub fn issue(token: &Token) -> String {
    let nonce = URL_SAFE_NO_PAD.encode(random::<6>());
    format!("{}.{nonce}.{}", token.name, sign(token, PURPOSE, &nonce))
}

/// The token that has signed `key`.
pub fn signer(tokens: &Tokens, key: &str) -> Option<Token> {
    // A name may contain dots.
    let [tag, nonce, name] = *Vec::from_iter(key.rsplitn(3, '.')) else {
        return None;
    };
    tokens.signers().find(|token| {
        *token.name == *name
            && constant_time_eq(tag.as_bytes(), sign(token, PURPOSE, nonce).as_bytes())
    })
}
