//! Records traces of the real state machines, for `cargo xtask specs --trace` to check.
//!
//! `specs/README.md` describes the format.

mod membership;
mod store;

pub use membership::membership;
pub use store::store;
