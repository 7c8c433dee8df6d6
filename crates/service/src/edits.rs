//! Everything that changes the setup of a cluster.

pub mod acknowledgements;
pub mod changes;
pub mod export;
pub mod hosts;
pub mod import;
mod items;
pub mod notes;
pub mod notices;
pub mod pages;
pub mod pauses;
pub mod restore;
pub mod settings;
pub mod silences;
pub mod sinks;
pub mod targets;
pub mod titles;
pub mod windows;
