//! Parses a node's YAML config into a [`Config`] and reports every error with its position.
//!
//! Start at [`parse`]. Sections and targets are parsed one at a time, so a large file is never in
//! memory as a tree. `${ENV}` is expanded in typed values. In probe settings it is validated but
//! kept, so that secrets are never replicated. Relative paths are resolved against the working
//! directory.
//!
//! A module imports only from those below it, which `cargo xtask layers` checks.
//!
//! ```text
//! config/src
//! |  load           Reads the files, and builds a `Config` from their sections
//! |  lint           The warnings that concern several sections
//! |  diff           The keys in which two versions differ, with secrets hidden
//! |  list           Targets from a list of addresses or a spreadsheet
//! |  address        The kind and name of a target, inferred from its address
//! |  export         The placeholders that an export writes for secrets
//! |  file           `Config`, the parsed file as a whole
//! |  items          The sinks, windows and pages that are created through the API
//! |  replicated     The form in which the cluster-wide sections reach other nodes
//! |  status_page    The settings of a status page
//! |  sections       The `node`, `api`, `cluster` and `metrics` sections
//! |  secrets        Which values may be secret
//! |  schema         The JSON Schema, and the marks of its keys
//! |  tree           YAML values without positions
//! v  section_names  The names of the cluster-wide sections
//! ```

pub mod address;
pub mod diff;
pub mod export;
mod file;
pub mod items;
mod lint;
pub mod list;
mod load;
pub mod replicated;
mod schema;
mod secrets;
mod section_names;
mod sections;
pub mod status_page;
#[cfg(test)]
mod tests;
mod tree;

pub use config_reader::values::check_node_name;
pub use file::Config;
pub use lint::is_routed_to;
pub use lint::jobs::missing_tokens_warning;
pub use lint::writers::{allows_generated_token, no_admin_warning};
pub use load::directory::{read, reject_empty};
#[doc(hidden)]
pub use load::fuzz;
pub use load::startup::{DeferredTargets, load_at_startup};
pub use load::without_secrets::{PartialConfig, load_without_secrets, parse_without_secrets};
pub use load::{load, parse};
pub use replicated::SharedSections;
pub use replicated::outline::Outline;
pub use schema::schema;
pub use secrets::hide_credentials;
pub use sections::api_access::ReadCredentials;
pub use sections::oidc::Oidc;
pub use sections::settings::{Api, Cluster, Metrics, Node};
pub use sections::tokens::{Role, Token};
pub use sections::{check_cluster_node, host_name};
pub use sections::{public_paths, tls};
