//! The comparison operators of Uptime Kuma's JSON queries.

/// Operators and the corresponding roundsman keys.
pub(crate) const OPERATORS: [(&str, &str); 6] = [
    ("==", "equals"),
    ("!=", "not_equals"),
    ("<=", "at_most"),
    (">=", "at_least"),
    ("<", "less"),
    (">", "greater"),
];
