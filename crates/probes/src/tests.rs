//! Promises of probes, held against real servers on loopback.

mod capacity;
#[cfg(test)]
mod codec;
pub(crate) mod servers;
pub(crate) mod worker;
