//! Tests that span probe kinds, and shared test helpers.

mod capacity;
#[cfg(test)]
mod codec;
pub(crate) mod servers;
pub(crate) mod worker;
