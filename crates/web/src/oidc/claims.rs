//! Finds a user's name and groups in the verified claims of an ID token and of UserInfo.

use axum::http::StatusCode;
use config::Oidc;
use serde_json::Value;

use super::Failure;
use super::user::User;

const NAME_CLAIMS: [&str; 3] = ["preferred_username", "email", "name"];
/// The most characters in a name.
const NAME_MAX: usize = 100;

/// A missing part of a user can come from further claims.
#[derive(Debug)]
pub(super) struct Claims {
    pub(super) subject: String,
    pub(super) name: Option<String>,
    pub(super) groups: Option<Vec<String>>,
}

impl Claims {
    pub(super) fn read(oidc: &Oidc, claims: &Value) -> Self {
        let text = |path: &str| printable(lookup(claims, path)?.as_str()?);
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
            groups: self.groups.or(other.groups),
        }
    }

    /// Fails if the user has no role.
    pub(super) fn user(&self, oidc: &Oidc) -> Result<User, Failure> {
        let name = self.name.as_ref().unwrap_or(&self.subject);
        let claim = &oidc.groups_claim;
        let groups = self.groups.as_deref();
        User::new(oidc, name, groups.unwrap_or_default()).ok_or_else(|| {
            let why = match groups {
                Some(groups) => format!("'api.oidc.roles' has none of {groups:?}"),
                None if claim == "email" => "the provider sent no verified address".to_owned(),
                None => format!("the provider sent no claim '{claim}' that is a string or a list"),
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

/// The claim at `path`. A dot separates nested claims, but may also be part of a name.
fn lookup<'c>(claims: &'c Value, path: &str) -> Option<&'c Value> {
    let nested = |(at, _): (usize, &str)| lookup(claims.get(&path[..at])?, &path[at + 1..]);
    let whole = claims.get(path);
    whole.or_else(|| path.match_indices('.').find_map(nested))
}

fn groups(claims: &Value, path: &str) -> Option<Vec<String>> {
    // Some providers let users enter any address, and some send the flag as a string.
    let flag = &claims["email_verified"];
    if path == "email" && *flag != true && *flag != "true" {
        return None;
    }
    match lookup(claims, path)? {
        Value::String(group) => Some(vec![group.clone()]),
        Value::Array(groups) => {
            let names = groups.iter().filter_map(Value::as_str);
            Some(names.map(str::to_owned).collect())
        }
        _ => None,
    }
}

/// A bounded name on one line, without characters that could reorder the text around it.
fn printable(text: &str) -> Option<String> {
    let is_directional = |c| matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let words = text.split(|c: char| c.is_whitespace() || c.is_control() || is_directional(c));
    let line = Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ");
    (!line.is_empty()).then(|| line.chars().take(NAME_MAX).collect())
}
