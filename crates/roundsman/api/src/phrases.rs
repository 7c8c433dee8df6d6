//! The two phrases that are part of the protocol, because released CLIs read them.

/// The body of the response to a plain request on a port with TLS.
pub const HTTPS_REQUIRED: &str = "this port requires https";

const SUGGESTION: &str = "did you mean";

/// The end of the error about an unknown target, if one has the similar name `nearest`.
#[must_use]
pub fn suggestion(nearest: &str) -> String {
    format!("{SUGGESTION} '{nearest}'?")
}

/// The [`suggestion`] at the end of an error.
#[must_use]
pub fn suggestion_in(error: &str) -> Option<&str> {
    error.rfind(SUGGESTION).map(|start| &error[start..])
}
