//! The variables that an export writes in place of secrets, such as `${ROUNDSMAN_SECRET_SHOP_PASSWORD:-…}`.

use serde_json::Value;

use crate::Env;
use crate::expand::{Piece, Pieces};

/// The start of the name of each variable that stands for a secret.
pub const VARIABLE_PREFIX: &str = "ROUNDSMAN_SECRET_";

/// The default of such a variable, or a part of it. It is public, so no node accepts it as a token or a password.
pub const UNSET: &str = "secret-not-set.invalid";
/// The default of such a variable in a setting that must be hexadecimal.
pub const UNSET_HEX: &str = "00";

/// Whether `variable` stands for a secret, and neither `env` nor its `default` provides that secret.
pub fn is_unset(variable: &str, default: Option<&str>, env: Env<'_>) -> bool {
    // A user may have written the secret in place of the export's default.
    let is_placeholder = default.is_none_or(|text| text.contains(UNSET) || text == UNSET_HEX);

    variable.starts_with(VARIABLE_PREFIX)
        && is_placeholder
        && env(variable).is_none_or(|value| value.is_empty())
}

/// Whether any text in the unexpanded `settings` refers to such a variable.
pub fn has_unset(settings: &Value, env: Env<'_>) -> bool {
    match settings {
        Value::String(text) => Pieces(text).any(|piece| match piece {
            Ok(Piece::Variable { name, default }) => is_unset(name, default, env),
            Ok(Piece::Literal(_)) | Err(_) => false,
        }),
        Value::Array(items) => items.iter().any(|item| has_unset(item, env)),
        Value::Object(fields) => fields.values().any(|value| has_unset(value, env)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}
