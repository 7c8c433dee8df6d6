//! Traces of the real cores in the text form that `cargo xtask specs --trace` checks.
//!
//! The form stands in `specs/README.md`. Knows nothing of what the specs allow.

mod membership;
mod store;

pub use membership::membership;
pub use store::store;
