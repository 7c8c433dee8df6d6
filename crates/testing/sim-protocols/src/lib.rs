//! Simulations of one protocol at a time, in the simulated [`world`]. No shipped program links this crate.
//!
//! | Module | Subject |
//! |---|---|
//! | [`membership`], [`store`], [`history`] | One protocol of roundsman each |
//! | [`groups`] | rebalanser's members and their registry |
//! | [`spec_trace`] | Runs of membership and the store, recorded for TLC |
//!
//! A run is a pure function of its seed. Whole nodes are simulated in the `sim` crate.

pub mod groups;
pub mod history;
pub mod membership;
pub mod spec_trace;
pub mod store;
pub mod strangers;
