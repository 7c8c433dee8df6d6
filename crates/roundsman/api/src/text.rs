//! Strings of a fixed form, which many responses share.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub type Labels = BTreeMap<String, String>;

/// Declares strings with schemas of their own. Any value is accepted when they are read.
macro_rules! strings {
    ($($(#[$attribute:meta])* $name:ident,)*) => {$(
        #[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
        $(#[$attribute])*
        pub struct $name(String);

        impl<T: Into<String>> From<T> for $name {
            fn from(text: T) -> Self {
                Self(text.into())
            }
        }

        impl Deref for $name {
            type Target = str;

            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    )*};
}

strings! {
    #[schemars(inline, extend("format" = "date-time"))]
    Time,
    /// The version that this response reflects: ORIGIN-NUMBER.
    #[schemars(inline, extend("pattern" = "^[0-9a-f]{16}-[0-9]+(-[0-9a-f]+)?$"))]
    Version,
    /// down: the target fails its checks. unknown: there is no conclusive result. paused: the target is
    /// not checked.
    #[schemars(extend("enum" = model::State::ALL.map(model::State::name)))]
    State,
    /// An inconclusive check counts as neither a success nor a failure.
    #[schemars(rename = "Result", extend("enum" = ["passed", "failed", "inconclusive"]))]
    CheckResult,
    #[schemars(extend("enum" = ["investigating", "identified", "monitoring", "resolved"]))]
    NoticeState,
    #[schemars(extend("enum" = ["none", "degraded", "partial_outage", "outage"]))]
    NoticeImpact,
}
