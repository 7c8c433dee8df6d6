//! What a notification says, and how it is laid out for a service. Nothing here sends anything.
//!
//! Start reading at `content.rs`, which builds the title and the body.

pub(crate) mod bulletin;
pub(crate) mod cause;
mod common_cause;
pub(crate) mod content;
pub(crate) mod description;
pub(crate) mod layout;
mod markdown;
pub(crate) mod markup;
pub(crate) mod origin;
pub(crate) mod samples;
pub(crate) mod style;
pub(crate) mod text;
pub(crate) mod variables;
pub(crate) mod wording;
