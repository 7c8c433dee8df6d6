//! The real binary with real sockets, signals and a real disk.
//!
//! Each target server in this process responds on every 127.x.y.z address. Each test runs its own
//! nodes with their own data directory, config and ports. No test measures speed: a wait ends as
//! soon as its condition holds, and has a generous timeout.

mod access;
mod addresses;
mod alerts;
mod api_sinks;
mod auto_reload;
mod backup;
mod changes;
mod client;
mod closed_reads;
mod cluster;
mod containers;
mod crash;
mod diff;
mod discover;
mod domains;
mod edited_probe;
mod effects;
mod excerpts;
mod export;
mod exporter;
mod flood;
mod history;
mod import;
mod incidents;
mod job_page;
mod kubernetes;
mod lifecycle;
mod lists;
mod loading;
mod local_token;
mod main_job;
mod maintenance;
mod messages;
mod names;
mod notices;
mod origins;
mod overload;
mod overview;
mod path_keys;
mod paths;
mod pauses;
mod placeholders;
mod private;
mod private_pages;
mod proxy;
mod push;
mod quickstart;
mod reads;
mod renames;
mod repair;
mod reports;
mod retries;
mod secrets;
mod sections;
mod settings;
mod signals;
mod sinks;
mod status_load;
mod status_pages;
mod steps;
mod stored;
mod subscribers;
mod supervised;
#[path = "../support/mod.rs"]
mod support;
mod tls;
mod untrusted;
mod verdicts;
mod warnings;
mod wording;
mod zone_config;
mod zone_reads;
