//! Service discovery: reads target lists that other programs maintain and converts them to
//! definitions. Each source is one file that implements `SourceKind` (`source.rs`).
//!
//! A module imports only from those below it, which `cargo xtask layers` checks.
//!
//! ```text
//! discovery/src
//! |  config       Parses the `discover` section
//! |  lint         The settings of an item that have no effect
//! |  define       Converts listed targets to definitions
//! |  item         `Discovery`, a parsed item of `discover`
//! |  source       The interface of a source, and one file for each kind
//! |  annotation   The checks that a Kubernetes annotation or a Docker label specifies
//! |  groups       Target lists in Prometheus' format
//! |  address      The parts of a listed address
//! |  credentials  Keeps the credentials of an address out of names, labels and errors
//! |  parts        The listed entry and the template from which a target is built
//! v  relabel      Prometheus' `relabel_configs`
//! ```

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
