//! Tokens and sign-in links.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Tokens {
    pub items: Vec<Token>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Token {
    pub name: String,
    #[schemars(extend("enum" = ["read", "operate", "admin"]))]
    pub role: String,
    /// This node's config file, this node's data directory, or the API.
    #[schemars(extend("enum" = ["file", "generated", "api"]))]
    pub source: String,
    /// Whether this node rejects the token because its config file has one of the same name.
    pub shadowed: bool,
    /// null unless the token was created through the API.
    pub created_at: Option<Time>,
    /// The name of the author's token; null unless the token was created through the API.
    pub created_by: Option<String>,
    /// The name of the person who holds the token; null for a program's token.
    pub person: Option<String>,
    /// When the person's invitation expires; null unless it can still be accepted.
    pub invitation_expires_at: Option<Time>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PutPerson {
    /// The new role. Without it, the token keeps its role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["read", "operate", "admin", null]))]
    pub role: Option<String>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PostedToken {
    /// 1 to 64 characters: letters, digits, '-', '_', '.' or '@'.
    pub name: String,
    #[schemars(extend("enum" = ["read", "operate", "admin"]))]
    pub role: String,
}

#[derive(Clone, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct CreatedToken {
    pub name: String,
    pub role: String,
    /// The value that clients send. It is not stored, so it cannot be shown again.
    pub token: String,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PostedLink {
    /// The person to create an invitation for. Requires the role admin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

#[derive(Clone, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct SignInLink {
    /// Signs one browser in to the web UI.
    pub url: String,
    pub expires_at: Time,
}
