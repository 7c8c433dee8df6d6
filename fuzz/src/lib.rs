//! Fuzz targets for every decoder, with valid encodings to mutate.
//!
//! A target must not panic on any bytes, and a decoded value must survive re-encoding. [`TARGETS`]
//! lists them all. The tests run each for some seconds on inputs from [`mutate`], and `cargo xtask
//! fuzz` runs them under libFuzzer, which is guided by coverage.

mod corpus;
mod meeting;
mod mutate;
mod parsers;
mod targets;

pub use corpus::Piece;
pub use mutate::mutate;
pub use targets::{TARGETS, Target};
