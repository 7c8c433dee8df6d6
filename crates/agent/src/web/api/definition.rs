//! Converts target definitions from and to JSON.

use config_reader::error::ConfigError;
use health::Definition;
use probes::target;
use serde_json::Value;

/// Parses the definition of target `name` and returns all errors.
///
/// API clients must not read the node's environment, so no variable is defined.
pub(super) fn parse(name: &str, body: &str) -> Result<Definition, Vec<ConfigError>> {
    target::parse_target(name, body, &|_| None)
}

/// Formats a definition as `PUT` accepts it, with secrets hidden.
pub(crate) fn to_json(definition: &Definition) -> Value {
    target::target_to_json(definition)
}
