//! The data directory: the store file, the history file, their backups and their migrations.

pub mod backup;
pub mod disk;
pub mod history;
pub mod migrations;
