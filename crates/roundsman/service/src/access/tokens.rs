//! The tokens that a node accepts: from its config file, from its data directory and from the API.
//!
//! Of a token from the API, only the SHA-256 hash is stored. Its [`Token::secret`] is that hash,
//! which signs sessions and links, but which no client may send in place of the token. Once the holder has
//! changed a password, the secret also includes that password's generation.

use std::sync::Arc;

use agent::handle::access::Reads;
use agent::handle::items::{ApiItems, StoredItem};
use agent::handle::{NodeHandle, Settings};
use config::{Role, Token};
use config_reader::Secret;

use super::constant_time_eq;
use super::credentials::{are_configured, why_disabled};
use super::named::OWNER;
use super::{passwords, people};
use crate::items::records::{StoredToken, TOKENS};

/// The name under which the token of `api.read` appears.
pub const READER: &str = "reader";

/// A snapshot of a node's credentials.
#[derive(Debug, Default)]
pub struct Tokens {
    /// The settings of this node's config file.
    pub settings: Arc<Settings>,
    /// The secret of the generated token, if that is valid: its value, or its hash without `owner`.
    pub(crate) generated: Option<Secret>,
    /// The replicated items, which include the tokens from the API.
    pub items: Arc<ApiItems>,
    pub(crate) has_owner: bool,
    pub(crate) are_reads_open: bool,
}

impl Tokens {
    /// The credentials that are valid now.
    pub fn of(handle: &NodeHandle) -> Self {
        let settings = handle.settings_owned();
        let generated = handle.generated_token();
        let items = handle.items_owned();
        let exists = generated.is_some() || TOKENS.has(&items, OWNER);
        let is_allowed = exists && why_disabled(handle, &items).is_none();
        let has_owner = is_allowed && !are_configured(handle, &items);
        let mut generated = generated.filter(|_| is_allowed).cloned();
        if !has_owner {
            // Signing with another secret voids the links that are in a log, and their sessions.
            generated = generated.map(|it| Secret::new(&sha256(it.expose())));
        }
        Self {
            generated,
            has_owner,
            are_reads_open: handle.reads() == Reads::Open,
            items,
            settings,
        }
    }

    /// `api.token`, or the generated token in its place.
    pub(crate) fn unnamed(&self) -> Option<Token> {
        let secret = self.settings.token.as_ref().or(self.generated.as_ref())?;
        Some(Token {
            name: Token::DEFAULT_NAME.into(),
            role: Role::Admin,
            secret: secret.clone(),
        })
    }

    pub(crate) fn is_generated(&self, token: &Token) -> bool {
        self.generated.as_ref() == Some(&token.secret)
    }

    /// The token of `api.read`. It can sign in, but it is not an API token.
    pub(crate) fn reader(&self) -> Option<Token> {
        Some(Token {
            name: READER.into(),
            role: Role::Read,
            secret: self.settings.readers.as_ref()?.token.clone()?,
        })
    }

    /// The API tokens that are not replicated.
    pub fn local(&self) -> impl Iterator<Item = Token> {
        let named = self.settings.tokens.iter().cloned();
        self.unnamed().into_iter().chain(named)
    }

    /// As with other items, the file overrides the API.
    pub(crate) fn is_in_file(&self, name: &str) -> bool {
        self.settings.tokens.iter().any(|it| *it.name == *name)
    }

    /// The valid tokens from the API as they were created. See [`in_effect`].
    pub(super) fn issued(&self) -> impl Iterator<Item = Token> {
        TOKENS
            .items(&self.items)
            .filter(|(name, _)| self.accepts_stored(name))
            .filter_map(|(name, item)| decode(name, item))
    }

    /// `token` as it was created, if it comes from the API and still signs sessions.
    pub(crate) fn as_issued(&self, token: &Token) -> Option<Token> {
        let issued = stored(&self.items, &token.name)?;
        let is_current = in_effect(&self.items, issued.clone()) == *token;
        (is_current && self.accepts_stored(&token.name)).then_some(issued)
    }

    fn accepts_stored(&self, name: &str) -> bool {
        !self.is_in_file(name) && (self.has_owner || name != OWNER)
    }

    fn stored(&self) -> impl Iterator<Item = Token> {
        self.issued().map(|issued| in_effect(&self.items, issued))
    }

    /// Whether `token` is generated or from the API, so that another node may have ended it.
    pub fn depends_on_peers(&self, token: &Token) -> bool {
        self.is_generated(token) || self.as_issued(token).is_some()
    }

    pub fn all(&self) -> impl Iterator<Item = Token> {
        self.local().chain(self.stored())
    }

    pub fn signers(&self) -> impl Iterator<Item = Token> {
        self.all().chain(self.reader())
    }

    /// The API token whose value is `given`.
    pub fn find(&self, given: &str) -> Option<Token> {
        // Without `owner`, the generated token's secret is a hash, which no client may send in its place.
        let mut unhashed = self
            .local()
            .filter(|it| self.has_owner || !self.is_generated(it));
        unhashed.find(|it| is_secret(given, it)).or_else(|| {
            let hash = sha256(given);
            let generated = self.unnamed().filter(|it| self.is_generated(it));
            let mut hashed = self.issued().chain(generated);
            let found = hashed.find(|token| is_secret(&hash, token))?;
            Some(in_effect(&self.items, found))
        })
    }

    /// Like [`Self::find`], for all tokens that can sign in.
    pub fn find_signer(&self, given: &str) -> Option<Token> {
        let reader = || self.reader().filter(|it| is_secret(given, it));
        self.find(given).or_else(reader)
    }
}

/// `issued`, a token as it was created, with the role that it has now and the secret that signs its sessions,
/// keys and links now. Both are in other records, because a rewritten token would win over its concurrent revocation.
pub(super) fn in_effect(items: &ApiItems, issued: Token) -> Token {
    let role = people::assigned_role(items, &issued).unwrap_or(issued.role);
    let password = passwords::history::current(items, &issued);
    let secret = match password.and_then(|it| it.generation) {
        Some(generation) => Secret::new(&format!("{}.{generation}", issued.secret.expose())),
        None => issued.secret,
    };
    let name = issued.name;
    Token { name, role, secret }
}

/// Identifies `issued` in the records that belong to it, so that a later token of the same name inherits nothing.
pub(super) fn fingerprint(issued: &Token) -> String {
    sha256(issued.secret.expose())
}

/// The token `name` from the API as it was created, even if this node does not accept it.
pub(super) fn stored(items: &ApiItems, name: &str) -> Option<Token> {
    decode(&name.into(), TOKENS.item(items, name)?)
}

fn is_secret(given: &str, token: &Token) -> bool {
    constant_time_eq(given.as_bytes(), token.secret.expose().as_bytes())
}

/// The values are random, so the hash needs no salt.
pub(super) fn sha256(value: &str) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, value.as_bytes());
    data_encoding::HEXLOWER.encode(hash.as_ref())
}

pub(super) fn encode(role: Role, person: Option<&str>, value: &Secret) -> StoredToken {
    StoredToken {
        role: role.name().to_owned(),
        sha256: sha256(value.expose()),
        person: person.map(String::from),
    }
}

/// `None` if the item has a role that this release does not know.
pub(super) fn decode(name: &Arc<str>, item: &StoredItem) -> Option<Token> {
    let stored = TOKENS.read(item)?;
    Some(Token {
        name: Arc::clone(name),
        role: Role::parse(&stored.role)?,
        secret: Secret::new(&stored.sha256),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_of_the_generated_token_is_not_a_token() {
        let hash = sha256("value");
        let tokens = Tokens {
            generated: Some(Secret::new(&hash)),
            ..Tokens::default()
        };
        assert!(tokens.find("value").is_some());
        assert!(tokens.find(&hash).is_none());
    }
}
