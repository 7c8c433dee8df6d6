//! The passwords of people: who may set one, and with which proof. `history` stores them.
//!
//! A change draws a new *generation*, which becomes part of the token's signing secret. That ends all sessions,
//! keys and links of the token. A first password has none, and so ends nothing, unless an invited person chooses it.
//!
//! [`sign_in`] checks a password.

pub mod attempts;
pub mod devices;
pub mod hasher;
pub(super) mod history;
pub mod sign_in;

use agent::handle::NodeHandle;
use base::Wall;
use config::Token;
use config_reader::{Secret, message};
use serde_json::json;

use super::people;
use super::sessions::SessionId;
use super::tokens::{Tokens, in_effect};
use crate::change_log;
use crate::error::{Error, ErrorKind};
use crate::state::Service;
use attempts::{Attempts, QueueFull, Source};
use hasher::{Hasher, Password, Queue};
use history::Authority;

pub const LENGTH_MIN: usize = 8;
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

/// Why someone may set a password.
#[derive(Debug)]
pub struct Permit {
    proof: Proof,
    /// The IDs of the session and of the link that the user has.
    sources: Vec<String>,
}

#[derive(Debug)]
enum Proof {
    /// An invitation, or a sign-in link for which a token was presented, with the time at which it was issued.
    Link(Wall),
    /// The ID of the old password, which was entered. `None` if there is none.
    OldPassword(Option<String>),
}

impl Permit {
    /// For the user of the link `id`, who has no session yet.
    pub(super) fn of_link(id: String, issued: Wall) -> Self {
        Self {
            proof: Proof::Link(issued),
            sources: vec![id],
        }
    }

    /// For a session that has just begun with a link that [allows a new password](super::links::Link::allows_password).
    pub fn of_new_session(session: SessionId<'_>, issued: Wall) -> Self {
        Self::new(Proof::Link(issued), session)
    }

    /// For any other session of `token`. If its holder has a password, `old` must be that.
    pub async fn of_session(
        handle: &NodeHandle,
        limits: &Limits,
        (token, session): (&Token, SessionId<'_>),
        old: &str,
    ) -> Result<Self, Error> {
        let issued = holder(handle, token)?;
        let Some(current) = history::current_entry(&handle.items(), &issued) else {
            check_first(session)?;
            return Ok(Self::new(Proof::OldPassword(None), session));
        };

        // A stolen session must not allow fast guessing.
        let source = Source::Sessions(token.name.to_string());
        let turn = limits.attempts.wait_for_turn(&source).await;
        turn.map_err(|QueueFull| {
            let detail =
                message!("too many attempts are waiting").with_advice("try again in a few seconds");
            Error::new(ErrorKind::Busy, detail)
        })?;

        let old = Password::new(old);
        let verify = move || old.matches(Some(&current.password.hash));
        if !limits.hasher.run(Queue::Known, verify).await? {
            let detail = "the current password is wrong";
            return Err(Error::new(ErrorKind::Invalid, detail));
        }
        limits.attempts.forgive(&source);
        Ok(Self::new(Proof::OldPassword(Some(current.id)), session))
    }

    fn new(proof: Proof, session: SessionId<'_>) -> Self {
        let sources = session.sources().map(str::to_owned).collect();
        Self { proof, sources }
    }
}

pub fn is_set(handle: &NodeHandle, token: &Token) -> bool {
    let tokens = Tokens::of(handle);
    let issued = tokens.as_issued(token);
    issued.is_some_and(|issued| history::current(&tokens.items, &issued).is_some())
}

/// Whether anyone can sign in with a password.
pub fn is_any_set(tokens: &Tokens) -> bool {
    let mut issued = tokens.issued();
    issued.any(|it| history::current(&tokens.items, &it).is_some())
}

/// Fails unless the holder of `token` can set a password now. The kind is [`ErrorKind::Forbidden`] if that
/// will never be possible.
pub fn check_allowed(handle: &NodeHandle, token: &Token) -> Result<(), Error> {
    holder(handle, token).map(drop)
}

/// Like [`check_allowed`], for one session of `token`.
pub fn check_session(
    handle: &NodeHandle,
    token: &Token,
    session: SessionId<'_>,
) -> Result<(), Error> {
    check_allowed(handle, token)?;
    if is_set(handle, token) {
        return Ok(());
    }
    check_first(session)
}

/// A sign-out voids only the passwords of that session, so one that it has begun must not set a first password.
fn check_first(session: SessionId<'_>) -> Result<(), Error> {
    if session.is_indirect {
        let detail = message!("this browser cannot set your first password").with_advice(
            "set it in the browser in which you first signed in, or ask for a new invitation",
        );
        return Err(Error::conflict(detail));
    }
    Ok(())
}

/// `token` as it was created, if its holder can set a password now.
fn holder(handle: &NodeHandle, token: &Token) -> Result<Token, Error> {
    let tokens = Tokens::of(handle);
    let is_person = |issued: &Token| people::of_token(&tokens.items, &issued.name).is_some();
    let Some(issued) = tokens.as_issued(token).filter(is_person) else {
        let detail = message!("this account cannot have a password")
            .with_advice("ask an administrator to invite you as a person");
        return Err(Error::new(ErrorKind::Forbidden, detail));
    };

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
    pub async fn store(
        self,
        service: &Service,
        token: &Token,
        permit: Permit,
    ) -> Result<Token, Error> {
        let handle = &service.handle;
        let _lock = service.editing.lock().await;

        // A revocation or another change may have ended the caller's session during the hashing.
        let issued = holder(handle, token)?;
        let current = history::current_entry(&handle.items(), &issued).map(|it| it.id);
        let Permit { proof, sources } = permit;
        let authority = match proof {
            Proof::Link(issued_at) => Authority::Link(issued_at),
            Proof::OldPassword(None) if current.is_none() => Authority::FirstPassword,
            Proof::OldPassword(old) if old == current => Authority::OldPassword,
            Proof::OldPassword(_) => {
                let detail = message!("a password was set in the meantime")
                    .with_advice("enter it as the current password");
                return Err(Error::conflict(detail));
            }
        };

        let person = people::name_of(handle, token);
        let hash = self.0.expose().to_owned();
        history::add(handle, &issued, hash, authority, sources, &person).await?;
        log(handle, &token.name, &person).await;

        Ok(in_effect(&handle.items(), issued))
    }
}

/// Logs only that the password was set.
async fn log(handle: &NodeHandle, name: &str, by: &str) {
    tracing::info!(event = "password_set", name, "password set");

    let values = [Some(json!({})), Some(json!({ "password": "set" }))];
    change_log::event(handle, (change_log::TOKENS, name, None), values, by).await;
}
