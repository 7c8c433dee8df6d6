//! The real binary with real sockets, signals and a real disk.
//!
//! One target server in this process responds on every 127.x.y.z address. Each test runs its own
//! nodes with their own data directory, config and ports. No test measures speed: a wait ends as
//! soon as its condition holds, and has a generous timeout.

mod addresses;
mod alerts;
mod auto_reload;
mod backup;
mod calm;
mod cluster;
mod crash;
mod diff;
mod discover;
mod exporter;
mod flood;
mod history;
mod kubernetes;
mod lists;
mod loading;
mod names;
mod notices;
mod outages;
mod outside;
mod pauses;
mod proxy;
mod push;
mod quickstart;
mod reads;
mod secrets;
mod sections;
mod server;
mod signals;
mod sinks;
mod steps;
mod strangers;
mod supervised;
mod support;
mod tls;
mod verdicts;
mod warnings;
mod zone_config;
mod zone_reads;
