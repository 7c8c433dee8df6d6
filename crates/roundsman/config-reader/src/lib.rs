//! Reads YAML into typed values and reports every error with its line and column.
//!
//! [`yaml`] parses, [`decode`] converts nodes, and [`expand`] and [`secret`] resolve variables and
//! secrets. Each feature crate reads its own section with these modules.

pub mod check;
pub mod cron;
pub mod decode;
pub mod diagnostic;
pub mod encoding;
pub mod error;
pub mod expand;
pub mod export;
pub mod files;
pub mod host;
mod message;
pub mod pattern;
pub mod placeholder;
pub mod quantity;
pub mod regexes;
pub mod secret;
pub mod source;
pub mod stand_in;
pub mod term;
pub mod values;
pub mod warning;
pub mod watch;
pub mod yaml;

pub use check::{Check, is_token};
pub use decode::{Decoder, Env, Fields, is_empty, narrow, one_of};
pub use diagnostic::{Diagnostic, ErrorKind, Remedy};
pub use error::{ConfigError, Position, quote, quote_key};
pub use expand::{escape, expand_env, process_env};
pub use export::{Object, choice_name, hide_sent, put, put_duration, put_if, put_object, put_some};
pub use message::{Message, MessageWriter, Segment, Term};
pub use quantity::{duration_text, parse_duration};
pub use secret::Secret;
pub use values::{network, sent_text};
pub use warning::Warnings;
pub use yaml::{Key, Kind, Node};
