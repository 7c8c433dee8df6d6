//! Converts the values of a node to the types of the API.

use std::sync::Arc;

use base::Wall;
use config_reader::text::rfc3339;

/// A time in RFC 3339.
pub fn time(at: Wall) -> api::Time {
    rfc3339(at).into()
}

/// Owned copies of shared names.
pub fn strings<'a>(names: impl IntoIterator<Item = &'a Arc<str>>) -> Vec<String> {
    names.into_iter().map(ToString::to_string).collect()
}

/// Labels as a mapping.
pub fn labels(pairs: &[(Arc<str>, Arc<str>)]) -> api::Labels {
    let pairs = pairs.iter();
    pairs
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect()
}
