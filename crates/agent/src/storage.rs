//! The data directory: the store file, the history file, and backups of both.

pub mod backup;
pub mod disk;
pub mod history;
