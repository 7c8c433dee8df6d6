//! Lists the tokens, and stores those from the API, including `owner`.

use std::sync::Arc;

use agent::handle::NodeHandle;
use config::{Role, Token};
use config_reader::{Secret, message};
use tokio::sync::Mutex;

use super::credentials::allow_owner;
use super::tokens::{Tokens, decode, encode, fingerprint, in_effect, stored};
use super::{invitations, passwords, people};
use crate::change_log;
use crate::error::Error;
use crate::format::time;
use crate::items::records::{INVITATIONS, Mark, PEOPLE, REVOKED, TOKENS};
use crate::random::fresh_secret;

/// The replicated admin token that signs in on behalf of the generated one, which only one node knows.
pub const OWNER: &str = "owner";

/// This node's own tokens, followed by those from the API.
pub fn list(handle: &NodeHandle) -> Vec<api::Token> {
    let tokens = Tokens::of(handle);
    let describe = |token: &Token, source: &str| api::Token {
        name: token.name.to_string(),
        role: token.role.name().into(),
        source: source.into(),
        ..api::Token::default()
    };

    let local = tokens.local().chain(tokens.reader());
    let local = local.map(|token| {
        if tokens.is_generated(&token) {
            describe(&token, "generated")
        } else {
            describe(&token, "file")
        }
    });

    // A shadowed token is listed, because other nodes may accept it.
    let stored = TOKENS.items(&tokens.items).filter_map(|(name, item)| {
        let issued = decode(name, item)?;
        Some(api::Token {
            person: people::of_token(&tokens.items, name).map(|it| it.name),
            invitation_expires_at: invitations::pending(handle, &issued).map(time),
            shadowed: tokens.is_in_file(name),
            created_at: Some(time(item.at)),
            created_by: Some(item.by.to_string()),
            ..describe(&in_effect(&tokens.items, issued), "api")
        })
    });
    local.chain(stored).collect()
}

/// Stores a new token, and returns its value. `person` is the name under which its holder is invited.
pub(crate) async fn insert(
    handle: &NodeHandle,
    name: &str,
    role: Role,
    person: Option<&str>,
    by: &str,
) -> Result<Secret, Error> {
    let value = fresh_secret();
    TOKENS
        .put(handle, name, encode(role, person, &value), by)
        .await?;
    let role = role.name();
    tracing::info!(event = "token_created", name, role, by, "token created");
    let created = [None, Some(serde_json::json!({ "role": role }))];
    change_log::event(handle, (change_log::TOKENS, name, person), created, by).await;
    Ok(value)
}

pub(super) fn owner(handle: &NodeHandle) -> Option<Token> {
    let items = handle.items();
    Some(in_effect(&items, stored(&items, OWNER)?))
}

/// The token with which a browser signs in for `token`. That is `token` itself, except that
/// [`OWNER`] replaces the generated one where possible, so that the session outlives this node.
pub async fn for_browsers(handle: &NodeHandle, token: Token) -> Token {
    static CREATING: Mutex<()> = Mutex::const_new(());
    let tokens = Tokens::of(handle);
    if !tokens.is_generated(&token) || !tokens.has_owner {
        return token;
    }
    let _lock = CREATING.lock().await;
    // A node that has not synced would overwrite the cluster's token, and so end its sessions.
    if handle.is_ready() && allow_owner(handle) && owner(handle).is_none() {
        // Nobody learns the value. After a failure, the generated token is still a way in.
        drop(insert(handle, OWNER, Role::Admin, None, &token.name).await);
    }
    owner(handle).unwrap_or(token)
}

/// Deletes a token that was created through the API, also if a config file overrides it.
///
/// This needs no editor, because the revocation of a leaked token must not wait for an import.
pub async fn revoke(handle: &Arc<NodeHandle>, name: &str, by: &str) -> Result<(), Error> {
    let issued = stored(&handle.items(), name);
    let person = TOKENS
        .get(&handle.items(), name)
        .and_then(|stored| stored.person);
    // The revocation must not depend on this.
    drop(invitations::withdraw_issued_by(handle, name).await);
    if TOKENS.delete(handle, name).await? {
        tracing::info!(event = "token_revoked", name, by, "token revoked");
        let revoked = [Some(serde_json::Value::Null), None];
        let subject = (change_log::TOKENS, name, person.as_deref());
        change_log::event(handle, subject, revoked, by).await;
        if let Some(issued) = issued {
            record_revocation(handle, &issued, by).await;
        }
        return Ok(());
    }
    let local = list(handle).into_iter().find(|it| it.name == name);
    if local.ok_or_else(|| not_found(name))?.source == "generated" {
        return Err(Error::conflict(
            message!("the token '{name}' is defined in the data directory")
                .with_advice("delete the file 'token' there, restart the node and revoke 'owner'"),
        ));
    }
    Err(Error::defined_in_file(
        message!("the token '{name}' is defined in the config file")
            .with_advice("remove it there and reload"),
    ))
}

/// Remembers that `issued` was revoked, and deletes its other records. It is invalid already, so failures are
/// ignored.
async fn record_revocation(handle: &Arc<NodeHandle>, issued: &Token, by: &str) {
    let items = handle.items_owned();
    let mut by_age = Vec::from_iter(REVOKED.items(&items));
    by_age.sort_by_key(|(_, item)| std::cmp::Reverse(item.at));
    let oldest = by_age.iter().skip(REVOKED.limit - 1);
    let oldest = Vec::from_iter(oldest.map(|(name, _)| Arc::clone(name)));

    let key = fingerprint(issued);
    drop(tokio::join!(
        REVOKED.put(handle, &key, Mark {}, by),
        REVOKED.discard(handle, oldest),
        PEOPLE.delete(handle, &key),
        INVITATIONS.delete(handle, &key),
        passwords::history::clear(handle, issued),
    ));
}

/// The error for a token that does not exist.
pub fn not_found(name: &str) -> Error {
    Error::not_found(format!("there is no token '{name}'"))
}
