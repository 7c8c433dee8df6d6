//! The sections of items that this crate keeps for itself, with their content, limits and expiry.
//!
//! The names of the sections and fields are stored, so they must not change.

use std::marker::PhantomData;
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::{ApiItems, StoredItem};
use config::Token;
use health::{Answer, ApiItem};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::store;
use crate::error::Error;

/// The tokens from the API, by name. They stay until they are revoked.
pub(crate) const TOKENS: Records<StoredToken> = Records::new("tokens", Token::COUNT_MAX);
/// The tokens that were revoked, by fingerprint, so that a restore does not bring them back. The oldest gives way.
pub(crate) const REVOKED: Records<Mark> = Records::new("revoked_tokens", ApiItem::COUNT_MAX / 2);
/// The password that was written last, by the name of its token. Each stays until its token is revoked.
pub(crate) const PASSWORDS: Records<StoredPassword> = Records::new("passwords", Token::COUNT_MAX);
/// The latest passwords of each token, as `FINGERPRINT/ID`. The limit applies to each token.
pub(crate) const PASSWORD_HISTORY: Records<StoredPassword> = Records::new("password_history", 20);
/// The roles that administrators have given to people, by the fingerprint of their token. A token with such a record
/// belongs to a person.
pub(crate) const PEOPLE: Records<StoredPerson> = Records::new("people", Token::COUNT_MAX);
/// The latest invitation of each person, by the fingerprint of the person's token.
pub(crate) const INVITATIONS: Records<StoredInvitation> =
    Records::new("invitations", Token::COUNT_MAX);
/// The sessions and invitations that were ended, as `ID/RANDOM`, until they expire. At the limit, several records are
/// merged.
pub(crate) const ENDED_SESSIONS: Records<EndedSession> =
    Records::new("ended_sessions", ApiItem::COUNT_MAX / 2);
/// One item with a random name for each restore from which the store descends.
pub(crate) const RESTORES: Records<Mark> = Records::new("restores", ApiItem::COUNT_MAX);
/// What each member has declared, by member. At the limit, that of a former member gives way.
pub(crate) const DECLARATIONS: Records<Declaration> =
    Records::new("credentials", ApiItem::COUNT_MAX / 2);
/// The links that have been used, by nonce, until they expire. The limit applies to each token, so that its
/// holder cannot fill the section and lock others out.
pub(crate) const USED_LINKS: Records<UsedLink> = Records::new("used_links", 100);
/// The forms that are being handled or have taken effect, by hash, for [`FORM_AGE_MAX_MS`]. The oldest gives way.
pub(crate) const SUBMITTED_FORMS: Records<SubmittedForm> = Records::new("submitted_forms", 200);
/// The notes of incidents. They outlive their incidents, so the oldest gives way.
pub(crate) const NOTES: Records<Note> = Records::new("notes", ApiItem::COUNT_MAX);
/// The outages that do not count. Each stays until its month has expired. At the limit, new ones are refused.
pub(crate) const EXCLUSIONS: Records<Exclusion> = Records::new("exclusions", ApiItem::COUNT_MAX);
/// The keys of the cookies of status pages. Each is named after the node that made it, so that two nodes cannot
/// overwrite each other's. None is added once one is known.
pub(crate) const PAGE_KEYS: Records<PageKey> = Records::new("status_page_keys", ApiItem::COUNT_MAX);

pub(crate) const FORM_AGE_MAX_MS: i64 = 24 * 3_600_000;

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct StoredToken {
    pub(crate) role: String,
    pub(crate) sha256: String,
    /// The name under which the holder was invited as a person.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) person: Option<String>,
}

#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct StoredPassword {
    /// The Argon2id hash, as a PHC string.
    pub(crate) hash: String,
    /// The fingerprint of the token that the password belongs to.
    pub(crate) token: String,
    /// A random part of the token's signing secret. A first password may have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) generation: Option<String>,
    /// Orders the password among concurrent ones. Release 0.5.0 lacks this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) basis: Option<PasswordBasis>,
}

/// What a node knew when it stored a password. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct PasswordBasis {
    /// When the password was set. It is later than all in `seen`, whatever the clocks say.
    pub(crate) at: i64,
    /// The IDs of the token's passwords that the node had.
    pub(crate) seen: Vec<String>,
    /// When the link was issued that has allowed it without the old password.
    pub(crate) link: Option<i64>,
    /// The last time that a password was set without the old one, unless that has no basis.
    pub(crate) origin: Option<PasswordStep>,
    /// The issue of its invitation, and the latest changes since then that have led to this password.
    #[serde(default)]
    pub(crate) changes: Vec<PasswordStep>,
}

impl PasswordBasis {
    /// The steps that must all be valid for the password to be.
    pub(crate) fn steps(&self) -> impl Iterator<Item = &PasswordStep> {
        self.origin.iter().chain(&self.changes)
    }
}

/// One setting of a password, or the issue of an invitation.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct PasswordStep {
    /// In milliseconds since 1970.
    pub(crate) at: i64,
    /// The IDs of the session and of the link that were used.
    pub(crate) sources: Vec<String>,
}

/// The content of an item whose name says everything.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Mark {}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct StoredPerson {
    pub(crate) role: String,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct StoredInvitation {
    pub(crate) nonce: String,
    /// In milliseconds since 1970.
    pub(crate) expiry: i64,
    /// A tag of the person's password and of the restores at the time. The invitation ends when it differs.
    pub(crate) state: String,
    /// The token that has issued it, if that is from the API.
    pub(crate) issuer: Option<Issuer>,
    /// The session that has issued it, if any, and when.
    pub(crate) issued_in: Option<PasswordStep>,
}

/// A token from the API with one version of its role.
#[derive(Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct Issuer {
    pub(crate) name: String,
    pub(crate) fingerprint: String,
    /// When its role was last changed, in milliseconds since 1970.
    pub(crate) role_at: Option<i64>,
}

/// Times are in milliseconds since 1970.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct EndedSession {
    pub(crate) at: i64,
    /// The name of the session's token or user. `None` in a record that covers all holders.
    pub(crate) holder: Option<String>,
    /// When the session began. A merged record covers all sessions of its holder up to this time.
    pub(crate) began: i64,
    /// When no copy of the cookie is valid any more.
    pub(crate) expiry: i64,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Declaration {
    /// Whether the member's config has a credential. `None` if that is unknown.
    pub(crate) configured: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) allows_generated: Option<bool>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct UsedLink {
    /// In milliseconds since 1970.
    pub(crate) expiry: i64,
    /// Identifies the form that has used the link.
    pub(crate) form: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct SubmittedForm {
    /// The path to which the form has led, or `None` while it is being handled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Note {
    pub(crate) text: String,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Exclusion {
    pub(crate) target: String,
    /// The start and end of the outage, in milliseconds since 1970.
    pub(crate) from: i64,
    pub(crate) until: i64,
    pub(crate) reason: String,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct PageKey {
    pub(crate) key: String,
}

/// A section whose items contain a `T`.
pub(crate) struct Records<T> {
    pub(crate) key: &'static str,
    pub(crate) limit: usize,
    content: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned + Serialize> Records<T> {
    const fn new(key: &'static str, limit: usize) -> Self {
        Self {
            key,
            limit,
            content: PhantomData,
        }
    }

    /// All items by name, including any that [`Self::read`] cannot decode.
    pub(crate) fn items<'a>(
        &self,
        items: &'a ApiItems,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<StoredItem>)> + use<'a, T> {
        items.section(self.key)
    }

    /// The valid items whose names begin with `prefix`, with their names.
    pub(crate) fn with_prefix<'a>(
        &'a self,
        items: &'a ApiItems,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, T)> {
        let found = items.with_prefix(self.key, prefix);
        found.filter_map(|(name, item)| Some((name, self.read(item)?)))
    }

    pub(crate) fn item<'a>(&self, items: &'a ApiItems, name: &str) -> Option<&'a Arc<StoredItem>> {
        items.get(self.key, name)
    }

    pub(crate) fn has(&self, items: &ApiItems, name: &str) -> bool {
        self.item(items, name).is_some()
    }

    pub(crate) fn read(&self, item: &StoredItem) -> Option<T> {
        T::deserialize(&item.settings).ok()
    }

    pub(crate) fn get(&self, items: &ApiItems, name: &str) -> Option<T> {
        self.read(self.item(items, name)?)
    }

    pub(crate) async fn put(
        &self,
        handle: &NodeHandle,
        name: &str,
        content: T,
        by: &str,
    ) -> Result<(), Error> {
        let settings = serde_json::to_value(content).expect("all keys are strings");
        store(handle, self.key, name, Some((&settings, by))).await?;
        Ok(())
    }

    /// Returns whether the item existed.
    pub(crate) async fn delete(&self, handle: &NodeHandle, name: &str) -> Result<bool, Error> {
        Ok(store(handle, self.key, name, None).await? != Answer::NotFound)
    }

    /// Deletes items that no longer have an effect, so failures are ignored. The deletions run concurrently,
    /// because each waits for another node.
    pub(crate) async fn discard(&self, handle: &Arc<NodeHandle>, names: Vec<Arc<str>>) {
        let key = self.key;
        let deletions = names.into_iter().map(|name| {
            let handle = Arc::clone(handle);
            async move { drop(store(&handle, key, &name, None).await) }
        });
        JoinSet::from_iter(deletions).join_all().await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn assert_kept<T: DeserializeOwned + Serialize>(released: &Value) {
        let content = T::deserialize(released).unwrap();
        assert_eq!(serde_json::to_value(content).unwrap(), *released);
    }

    #[test]
    fn the_records_of_released_versions_are_read_and_written_unchanged() {
        assert_kept::<StoredToken>(&json!({ "role": "read", "sha256": "00" }));
        assert_kept::<StoredPassword>(&json!({ "hash": "h", "token": "00", "generation": "g" }));
        assert_kept::<Declaration>(&json!({ "configured": null }));
        assert_kept::<Declaration>(&json!({ "configured": true, "allows_generated": false }));
        assert_kept::<UsedLink>(&json!({ "expiry": 1, "form": "a" }));
        assert_kept::<SubmittedForm>(&json!({}));
        assert_kept::<SubmittedForm>(&json!({ "next": "" }));
        assert_kept::<Note>(&json!({ "text": "a" }));
        assert_kept::<PageKey>(&json!({ "key": "a" }));
        assert!(UsedLink::deserialize(&json!({ "expiry": 1 })).is_ok());
    }
}
