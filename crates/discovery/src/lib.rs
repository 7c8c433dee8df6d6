//! Service discovery: reads target lists that other programs maintain and converts them to
//! definitions. Each source is one file in [`source`].

pub mod config;
mod credentials;
mod define;
pub mod groups;
pub mod relabel;
pub mod source;
