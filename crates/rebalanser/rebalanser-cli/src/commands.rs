//! The subcommands other than `run`.

pub(crate) mod backup;
pub(crate) mod catalog;
pub(crate) mod drain;
pub(crate) mod operate;
pub(crate) mod serve;
pub(crate) mod servers;
pub(crate) mod status;
