//! Finds a user's name and groups in the verified claims of an ID token and of UserInfo.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use config::Oidc;
use serde_json::Value;

use super::Failure;
use crate::caller::user::User;

const NAME_CLAIMS: [&str; 3] = ["preferred_username", "email", "name"];
const NAME_MAX: usize = 100;

/// A missing part of a user can come from further claims.
#[derive(Debug)]
pub(super) struct Claims {
    pub(super) subject: String,
    pub(super) name: Option<String>,
    pub(super) groups: Result<Vec<String>, NoGroups>,
}

/// Why the groups are unknown.
#[derive(Debug)]
pub(super) enum NoGroups {
    /// The claim is missing, and these are present.
    Absent(BTreeSet<String>),
    /// The claim has this value of another type.
    Unreadable(String),
    /// The provider refers to another service for the claim.
    Distributed,
    UnverifiedEmail,
}

impl NoGroups {
    /// The more specific cause.
    fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Absent(first), Self::Absent(second)) => Self::Absent(&first | &second),
            (Self::Absent(_), cause) | (cause, _) => cause,
        }
    }

    pub(super) fn explain(&self, claim: &str) -> String {
        match self {
            Self::Absent(present) => format!(
                "the provider sent no claim '{claim}'; add it at the provider, request it with \
                 'api.oidc.scopes', or set 'api.oidc.groups_claim' to one of {present:?}"
            ),
            Self::Unreadable(value) => format!(
                "the claim '{claim}' must be a string, a list of strings or an object; change it at \
                 the provider, or set 'api.oidc.groups_claim' to another claim (found: {value})"
            ),
            Self::Distributed => format!(
                "the provider replaced the claim '{claim}' with a reference ('_claim_names' or \
                 'hasgroups'), as Entra ID does above 200 groups; send only the groups assigned to \
                 the application, or use app roles with 'groups_claim: roles'"
            ),
            Self::UnverifiedEmail => "the provider sent no verified address in the claims 'email' \
                 and 'email_verified'; verify the address at the provider"
                .to_owned(),
        }
    }
}

impl Claims {
    pub(super) fn read(oidc: &Oidc, claims: &Value) -> Self {
        let text = |path: &str| printable(&identifier(lookup(claims, path)?)?);
        Self {
            subject: text("sub").unwrap_or_default(),
            name: match &oidc.name_claim {
                Some(path) => text(path),
                None => NAME_CLAIMS.into_iter().find_map(text),
            },
            groups: groups(claims, &oidc.groups_claim),
        }
    }

    pub(super) fn or(self, other: Self) -> Self {
        Self {
            subject: self.subject,
            name: self.name.or(other.name),
            groups: self
                .groups
                .or_else(|first| other.groups.map_err(|it| first.or(it))),
        }
    }

    /// Fails if the user has no role.
    pub(super) fn user(&self, oidc: &Oidc) -> Result<User, Failure> {
        let name = self.name.as_ref().unwrap_or(&self.subject);
        let claim = &oidc.groups_claim;
        let groups = self.groups.as_deref();
        User::new(oidc, name, groups.unwrap_or_default()).ok_or_else(|| {
            let why = match groups {
                Ok(groups) => format!(
                    "add a group from the claim '{claim}' to 'api.oidc.roles', which has none of {groups:?}"
                ),
                Err(missing) => missing.explain(claim),
            };
            let message = format!(
                "the account '{name}' has no role here; ask an administrator for access, or sign \
                 out at the identity provider to use another account"
            );
            Failure {
                cause: format!("'{name}' has no role: {why}"),
                ..Failure::new(StatusCode::FORBIDDEN, message)
            }
        })
    }
}

/// A dot in `path` separates nested claims, but may also be part of a name.
fn lookup<'c>(claims: &'c Value, path: &str) -> Option<&'c Value> {
    let nested = |(at, _): (usize, &str)| lookup(claims.get(&path[..at])?, &path[at + 1..]);
    let whole = claims.get(path);
    whole.or_else(|| path.match_indices('.').find_map(nested))
}

/// A string, or an integer, which some providers use for the IDs of users and groups.
pub(super) fn identifier(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        other => other.as_u64().map(|id| id.to_string()),
    }
}

fn groups(claims: &Value, path: &str) -> Result<Vec<String>, NoGroups> {
    if path == "email" {
        // Some providers let users enter any address, and some send the flag as a string.
        let flag = &claims["email_verified"];
        let address = claims[path]
            .as_str()
            .filter(|_| *flag == true || *flag == "true");
        return Ok(vec![address.ok_or(NoGroups::UnverifiedEmail)?.to_owned()]);
    }

    let Some(value) = lookup(claims, path).filter(|it| !it.is_null()) else {
        let has_too_many = path == "groups" && claims["hasgroups"] == true;
        if has_too_many || claims["_claim_names"].get(path).is_some() {
            return Err(NoGroups::Distributed);
        }
        let present = claims.as_object().into_iter().flatten();
        let present = present.filter(|it| !it.1.is_null()).map(|it| it.0.clone());
        return Err(NoGroups::Absent(present.collect()));
    };

    let names = match value {
        Value::Array(items) => {
            let names = Vec::from_iter(items.iter().filter_map(identifier));
            (items.is_empty() || !names.is_empty()).then_some(names)
        }
        Value::Object(entries) => {
            let granted = entries.iter().filter(|(_, value)| !denies(value));
            Some(granted.map(|(name, _)| name.clone()).collect())
        }
        single => identifier(single).map(|name| vec![name]),
    };
    names.ok_or_else(|| NoGroups::Unreadable(value.to_string()))
}

/// Whether a value negates its key, as in `{"admin": false}`. An empty object does not, because
/// Keycloak sends one for each organization of a user.
fn denies(value: &Value) -> bool {
    match value {
        Value::String(text) => {
            ["", "0", "false", "no", "none", "off"].contains(&text.to_lowercase().as_str())
        }
        Value::Array(items) => items.is_empty(),
        other => other.is_null() || *other == false || *other == 0.0,
    }
}

/// A bounded name on one line, without characters that could reorder the text around it.
fn printable(text: &str) -> Option<String> {
    let is_directional = |c| matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let words = text.split(|c: char| c.is_whitespace() || c.is_control() || is_directional(c));
    let line = Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ");
    (!line.is_empty()).then(|| line.chars().take(NAME_MAX).collect())
}
