//! Reads YAML into typed values and reports every error with its line and column.
//!
//! [`yaml`] parses, [`decode`] converts nodes, and [`expand`] and [`secret`] resolve variables and
//! secrets. Each feature crate reads its own section with these modules.

pub mod check;
pub mod cron;
pub mod decode;
pub mod encoding;
pub mod error;
pub mod expand;
pub mod export;
pub mod files;
pub mod host;
pub mod json;
pub mod pattern;
pub mod quantity;
pub mod regexes;
pub mod secret;
pub mod source;
pub mod text;
pub mod values;
pub mod yaml;
