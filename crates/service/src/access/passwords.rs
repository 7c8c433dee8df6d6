//! The passwords of people: who may have one, and how it is stored.
//!
//! A password is a record of its own, because a rewritten token would win over its concurrent revocation. The
//! record has a fingerprint of its token, so a later token of the same name does not inherit it.
//!
//! A change draws a new *generation*, which becomes part of the token's signing secret. That ends all sessions,
//! keys and links of the token. The first password has no generation, so it ends nothing.
//!
//! [`sign_in`] checks a password.

pub mod attempts;
pub mod devices;
pub mod hasher;
pub mod sign_in;

use agent::compat::Feature;
use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use config::Token;
use config_reader::{Secret, message};
use serde_json::json;

use super::people;
use super::tokens::{Tokens, decode, sha256};
use crate::change_log;
use crate::compat;
use crate::error::{Error, ErrorKind};
use crate::items::records::{PASSWORDS, StoredPassword, TOKENS};
use crate::random::fresh_secret;
use crate::state::Service;
use attempts::Attempts;
use hasher::{Hasher, Password, Queue};

/// The fewest characters of a password.
pub const LENGTH_MIN: usize = 8;
/// The most characters of a password.
pub const LENGTH_MAX: usize = 256;

/// What keeps passwords from being guessed, and from exhausting the node. A node needs only one.
#[derive(Debug, Default)]
pub struct Limits {
    hasher: Hasher,
    attempts: Attempts,
}

/// The hash of a valid password that has yet to be stored.
#[derive(Debug)]
pub struct NewPassword(Secret);

/// The password of `issued`, which is a token as it was created, without a generation.
pub(super) fn record(items: &ApiItems, issued: &Token) -> Option<StoredPassword> {
    let record = PASSWORDS.get(items, &issued.name)?;
    (record.token == fingerprint(issued)).then_some(record)
}

fn fingerprint(issued: &Token) -> String {
    sha256(issued.secret.expose())
}

/// `issued` with the secret that signs its sessions, keys and links now.
pub(super) fn with_generation(items: &ApiItems, issued: Token) -> Token {
    let generation = record(items, &issued).and_then(|record| record.generation);
    let Some(generation) = generation else {
        return issued;
    };

    let secret = Secret::new(&format!("{}.{generation}", issued.secret.expose()));
    Token { secret, ..issued }
}

/// Whether the holder of `token` has a password.
pub fn is_set(handle: &NodeHandle, token: &Token) -> bool {
    let tokens = Tokens::of(handle);
    let issued = tokens.as_issued(token);
    issued.is_some_and(|issued| record(&tokens.items, &issued).is_some())
}

/// Fails unless the holder of `token` can set a password now. The kind is [`ErrorKind::Forbidden`] if that
/// will never be possible.
pub fn check_allowed(handle: &NodeHandle, token: &Token) -> Result<(), Error> {
    holder(handle, token).map(drop)
}

/// `token` as it was created, if its holder can set a password now.
fn holder(handle: &NodeHandle, token: &Token) -> Result<Token, Error> {
    let Some(issued) = Tokens::of(handle).as_issued(token) else {
        let detail = message!("this account cannot have a password")
            .with_advice("ask an administrator to invite you as a person");
        return Err(Error::new(ErrorKind::Forbidden, detail));
    };

    compat::require(handle, Feature::Passwords, "a password")?;
    Ok(issued)
}

impl NewPassword {
    /// Validates and hashes a password for the holder of `token`. Nothing is stored.
    pub async fn new(
        handle: &NodeHandle,
        limits: &Limits,
        token: &Token,
        text: &str,
    ) -> Result<Self, Error> {
        check_allowed(handle, token)?;

        let password = Password::new(text);
        if !(LENGTH_MIN..=LENGTH_MAX).contains(&password.length()) {
            let detail = format!("a password must have {LENGTH_MIN} to {LENGTH_MAX} characters");
            return Err(Error::new(ErrorKind::Invalid, detail));
        }

        let hash = limits.hasher.run(Queue::Known, move || password.hash());
        Ok(Self(Secret::new(&hash.await?)))
    }

    /// Sets or changes the password, and returns the token that signs new sessions.
    pub async fn store(self, service: &Service, token: &Token) -> Result<Token, Error> {
        let handle = &*service.handle;
        let _lock = service.editing.lock().await;

        // A revocation or another change may have ended the caller's session during the hashing.
        let issued = holder(handle, token)?;
        let is_change = record(&handle.items(), &issued).is_some();
        let record = StoredPassword {
            hash: self.0.expose().to_owned(),
            token: fingerprint(&issued),
            generation: is_change.then(|| fresh_secret().expose().to_owned()),
        };

        let name = &*token.name;
        let person = people::name_of(handle, token);
        PASSWORDS.put(handle, name, record, &person).await?;
        log(handle, name, &person).await;

        Ok(with_generation(&handle.items(), issued))
    }
}

/// Logs only that the password was set.
async fn log(handle: &NodeHandle, name: &str, by: &str) {
    tracing::info!(event = "password_set", name, "password set");

    let values = [Some(json!({})), Some(json!({ "password": "set" }))];
    change_log::event(handle, (change_log::TOKENS, name, None), values, by).await;
}

/// Deletes the password of a revoked token. It is invalid already, so a failure does no harm.
pub(super) async fn clean_up(handle: &NodeHandle, name: &str) {
    let items = handle.items_owned();
    // A new token may have taken the name since the revocation.
    let successor = TOKENS.item(&items, name);
    let successor = successor.and_then(|item| decode(&name.into(), item));
    let is_in_use = successor.is_some_and(|issued| record(&items, &issued).is_some());

    if PASSWORDS.has(&items, name) && !is_in_use {
        drop(PASSWORDS.delete(handle, name).await);
    }
}
