//! Single sign-on with OpenID Connect: the authorization code flow with PKCE.
//!
//! The pending login and the session are signed cookies, so each request may reach another node.
//! Start reading at the two handlers in `ui/sign_in/oidc.rs`.

mod claims;
mod http;
mod jwt;
pub(crate) mod login;
mod metadata;
pub(crate) mod provider;
mod verify;

use agent::handle::NodeHandle;
use axum::http::StatusCode;

/// The path that sends a browser to the provider.
pub(crate) const START: &str = "/sign-in/oidc";
/// The path to which the provider sends it back.
pub(crate) const CALLBACK: &str = "/sign-in/oidc/callback";

/// The URI that must be registered at the provider.
pub(crate) fn redirect_uri(handle: &NodeHandle) -> String {
    format!("{}{CALLBACK}", handle.page())
}

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    /// The text for the user, who is anonymous and must not learn internal addresses.
    pub(crate) message: String,
    /// The text for the log.
    pub(crate) cause: String,
}

impl Failure {
    /// A failure whose cause the user may see.
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            status,
            cause: message.clone(),
            message,
        }
    }

    /// The provider is unreachable, or its response is unusable.
    fn provider(cause: impl Into<String>) -> Self {
        let message = "the identity provider is unavailable or did not confirm the sign-in; try \
             again, or ask an administrator to look for 'oidc_failed' in the log";
        Self {
            cause: cause.into(),
            ..Self::new(StatusCode::BAD_GATEWAY, message)
        }
    }

    /// The errors of `openidconnect` have their details in their sources.
    fn of(step: &str, error: &dyn std::error::Error) -> Self {
        let mut cause = format!("{step}: {error}");
        for source in std::iter::successors(error.source(), |it| it.source()) {
            cause = format!("{cause}: {source}");
        }
        Self::provider(cause)
    }
}
