//! The variables that an export writes in place of secrets, such as `${ROUNDSMAN_SECRET_SHOP_PASSWORD:-…}`.

use serde_json::Value;

use crate::Env;
use crate::expand::{Piece, Pieces};

/// The start of the name of each variable that stands for a secret.
pub const VARIABLE_PREFIX: &str = "ROUNDSMAN_SECRET_";

/// Whether `variable` stands for a secret, and `env` has no value for it.
pub fn is_unset(variable: &str, env: Env<'_>) -> bool {
    variable.starts_with(VARIABLE_PREFIX) && env(variable).is_none_or(|value| value.is_empty())
}

/// Whether any text in the unexpanded `settings` refers to such a variable.
pub fn has_unset(settings: &Value, env: Env<'_>) -> bool {
    match settings {
        Value::String(text) => Pieces(text)
            .any(|piece| matches!(piece, Ok(Piece::Variable { name, .. }) if is_unset(name, env))),
        Value::Array(items) => items.iter().any(|item| has_unset(item, env)),
        Value::Object(fields) => fields.values().any(|value| has_unset(value, env)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}
