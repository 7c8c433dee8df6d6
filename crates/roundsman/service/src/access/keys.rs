//! Sign-in keys, which people may still hold in place of passwords. None are issued.
//!
//! A key is `NAME.NONCE.TAG`, signed with the token like a session. Nothing is stored, so any node accepts it,
//! until the token is revoked or its password is changed. Only the sign-in page accepts it.

use config::Token;

use super::tokens::Tokens;
use super::{constant_time_eq, sign};

const PURPOSE: &str = "key";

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
