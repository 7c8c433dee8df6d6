//! Shows the steps of a [`Remedy`], which depend on how the node was started and on who is reading.

use agent::handle::{ConfigSource, NodeHandle};
use config::Role;
use config_reader::Remedy;
use maud::{Html, html};

use super::format::sentence;
use crate::caller::Caller;

/// What one reader may know about this node's config file.
#[derive(Clone, Debug)]
pub(crate) struct ConfigAdvice {
    source: ConfigSource,
    is_admin: bool,
}

impl ConfigAdvice {
    pub(crate) fn new(handle: &NodeHandle, caller: &Caller) -> Self {
        Self {
            source: handle.config_source().clone(),
            is_admin: caller.may(Role::Admin),
        }
    }

    /// A further line for the paragraph that has the remedy; empty if there is nothing to add.
    pub(crate) fn show(&self, remedy: Option<Remedy>) -> Html {
        let advice = remedy.and_then(|it| self.source.advice(it, self.is_admin));
        html! { @if let Some(advice) = advice { br; (with_code(&advice)) } }
    }
}

/// A sentence whose parts between backticks are code.
fn with_code(message: &str) -> Html {
    html! {
        @for (at, part) in sentence(message).split('`').enumerate() {
            @if at % 2 == 1 { code.advice { (part) } } @else { (part) }
        }
    }
}
