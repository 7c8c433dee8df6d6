//! Text that a visitor without credentials must not read.
//!
//! The output of jobs and plugins, parts of responses, and errors about sinks or the config may contain
//! secrets that no redaction knows. The type is not stored or sent: text becomes private when it is decoded,
//! whichever node or release wrote it.

use std::fmt;
use std::sync::Arc;

/// The caller for whom a response is built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Audience {
    /// A caller without credentials, who is admitted because reads are open.
    #[default]
    Visitor,
    /// A caller with a token, a session or the credentials of `api.read`.
    Authenticated,
}

/// Private text. It has no `Display`, `Serialize` or `Deref`, so each use must name its reader.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Private(Arc<str>);

impl Private {
    /// What a visitor reads in place of an error.
    pub const WITHHELD: &'static str = "sign in or use a token to see the error";

    /// The text, unless `audience` is a visitor.
    #[must_use]
    pub fn show(&self, audience: Audience) -> Option<&str> {
        self.show_if(audience, |_| false)
    }

    /// Like [`Self::show`], but a visitor also reads a text for which `is_public` holds.
    pub fn show_if(
        &self,
        audience: Audience,
        is_public: impl FnOnce(&str) -> bool,
    ) -> Option<&str> {
        (audience == Audience::Authenticated || is_public(&self.0)).then_some(&*self.0)
    }

    /// The text of an error, or [`Self::WITHHELD`] for a visitor.
    #[must_use]
    pub fn show_error(&self, audience: Audience) -> &str {
        self.show(audience).unwrap_or(Self::WITHHELD)
    }

    #[must_use]
    pub fn for_sink(&self) -> Arc<str> {
        Arc::clone(&self.0)
    }

    #[must_use]
    pub fn for_log(&self) -> &str {
        &self.0
    }

    /// The text for a node's own rules, its disk and its peers.
    #[must_use]
    pub fn for_node(&self) -> &str {
        &self.0
    }
}

impl From<Arc<str>> for Private {
    fn from(text: Arc<str>) -> Self {
        Self(text)
    }
}

impl From<&str> for Private {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl From<String> for Private {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Private {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Private({} bytes)", self.0.len())
    }
}
