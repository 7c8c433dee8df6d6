//! Service discovery: reads target lists that other programs maintain and converts them to
//! definitions. Each source is one file that implements `SourceKind` (`source.rs`).

pub mod address;
mod annotation;
pub mod config;
mod credentials;
mod define;
pub mod groups;
mod item;
mod lint;
mod parts;
pub mod relabel;
mod source;

pub use credentials::without_credentials;
pub use define::{Defined, Departures, StoredTarget};
pub use parts::ListedTarget;
pub use source::{Fetcher, Listing, Machine, Update, matching_files};

/// The keys of `discover` for `roundsman schema`.
pub const SCHEMA: &str = include_str!("schema.yaml");
