//! Who may do what: principals, their tokens and sessions, and the passwords, links and keys with which they sign in.

pub mod credentials;
pub mod generated_token;
pub mod invitations;
pub mod keys;
pub mod links;
pub mod named;
pub mod page_keys;
pub mod passwords;
pub mod people;
pub mod restore;
pub mod sessions;
pub mod tokens;

use agent::handle::NodeHandle;
use agent::handle::access::Reads;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::{Role, Token};
use health::Audience;
use ring::hmac;

use tokens::Tokens;

/// The start of every user's name. A token's name has no colon, so the two cannot be confused.
pub const USER_PREFIX: &str = "sso:";

/// On whose behalf an operation runs.
#[derive(Clone, Debug, Default)]
pub struct Principal {
    /// `None` for a visitor, and for a reader with the credentials of `api.read`.
    pub token: Option<Token>,
    /// Whether the request has the credentials of `api.read`.
    has_read_credentials: bool,
    are_reads_open: bool,
}

impl Principal {
    /// `has_read_credentials` is whether the client has presented those of `api.read`.
    pub const fn new(tokens: &Tokens, token: Option<Token>, has_read_credentials: bool) -> Self {
        Self {
            token,
            has_read_credentials,
            are_reads_open: tokens.are_reads_open,
        }
    }

    pub fn may(&self, role: Role) -> bool {
        match &self.token {
            Some(token) => token.role >= role,
            None => role == Role::Read && (self.has_read_credentials || self.are_reads_open),
        }
    }

    /// Decides which private text the response may contain.
    pub const fn audience(&self) -> Audience {
        if self.token.is_some() || self.has_read_credentials {
            Audience::Authenticated
        } else {
            Audience::Visitor
        }
    }

    /// Whether the response may contain the notes and exclusion reasons of incidents, their excerpts, and the
    /// authors of notices and items. Unlike private text, these are also withheld from the readers of `api.read`.
    pub const fn reads_internal_notes(&self) -> bool {
        self.token.is_some()
    }

    /// Whether the token has been removed or changed, or open reads have been closed, since the request began.
    pub fn is_revoked(&self, handle: &NodeHandle) -> bool {
        match &self.token {
            Some(token) => !Tokens::of(handle).signers().any(|it| it == *token),
            None => self.are_reads_open && handle.reads() != Reads::Open,
        }
    }
}

/// The author to record for a write: the token's name, followed by the name that the client gave.
///
/// `api.token` is shared and has no name of its own, so its clients choose any author that does not
/// begin with the name of another token or of a user. No client can write under the name of another person.
pub fn author(tokens: &Tokens, token: &Token, given: &str) -> String {
    let name = &*token.name;
    let given = given.trim();
    let begins_with = |name: &str| given.split_whitespace().next() == Some(name);
    let is_unnamed = tokens.unnamed().as_ref() == Some(token);
    let is_user = tokens.settings.oidc.is_some() && given.starts_with(USER_PREFIX);
    let is_free = is_unnamed && !is_user && !tokens.all().any(|other| begins_with(&other.name));
    let is_other_person = !given.is_empty()
        && people::names::token_name_of(&tokens.items, given).is_some_and(|other| other != name);
    match given {
        "" => name.to_owned(),
        _ if is_other_person => format!("{name} ({given})"),
        // A client that updates a silence sends the recorded author back.
        _ if is_free || begins_with(name) => given.to_owned(),
        _ => format!("{name} ({given})"),
    }
}

/// Compares in constant time. The duration depends only on the length of `given`, which its sender
/// knows.
pub fn constant_time_eq(given: &[u8], token: &[u8]) -> bool {
    let mut difference = usize::from(token.is_empty()) | (given.len() ^ token.len());
    for (at, byte) in given.iter().enumerate() {
        let expected = token.get(at % token.len().max(1)).copied().unwrap_or(0);
        difference |= usize::from(std::hint::black_box(byte ^ expected));
    }
    difference == 0
}

/// An HMAC of `text` under `token`. Tags for different purposes are unrelated.
pub fn sign(token: &Token, purpose: &str, text: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, token.secret.expose().as_bytes());
    let message = format!("roundsman {purpose}\0{}\0{text}", token.name);
    URL_SAFE_NO_PAD.encode(hmac::sign(&key, message.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_token_matches() {
        assert!(constant_time_eq(b"secret", b"secret"));
        for wrong in [&b""[..], b"secre", b"secrets", b"secretsecret", b"Secret"] {
            assert!(!constant_time_eq(wrong, b"secret"), "{wrong:?}");
        }
        assert!(!constant_time_eq(b"", b""));
    }
}
