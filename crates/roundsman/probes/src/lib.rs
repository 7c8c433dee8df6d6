//! Probes: their config keys, stored form and execution.
//!
//! Each kind is one folder that implements `ProbeKind` (`kind.rs`) and one entry in the list below.
//! [`target`] reads a target's config, [`prepare()`] compiles it once, and [`Workers`] run the checks.
//! [`blackbox`] serves blackbox_exporter's `/probe` with the same code.

pub mod blackbox;
mod capacity;
pub mod credentials;
pub mod dialogue;
pub mod discovered;
#[doc(hidden)]
pub mod fuzz;
mod kind;
mod lookup;
pub mod missing_secrets;
mod pattern;
mod prepare;
pub mod profile;
mod run;
mod sql;
pub mod target;
#[cfg(test)]
mod tests;
mod weak_map;
mod worker;

pub mod dns;
pub mod docker;
pub mod domain;
pub mod exec;
pub mod grpc;
pub mod http;
pub mod http_steps;
pub mod icmp;
pub mod mysql;
pub mod postgres;
mod push;
pub mod tcp;
pub mod tls;
pub mod udp;
pub mod websocket;

use kind::ProbeKind;
use pattern::Pattern;
use prepare::Preparer;
use run::Run;

pub use discovered::Discovered;
pub use lookup::{PROBE_KINDS, kind_of, needs_node, safe_address};
pub use prepare::{PrepareError, Prepared, prepare, reads_outside};
pub use run::{Shared, probe_once};
pub use worker::{Finished, Job, Workers};

kind::probe_kinds! {
    Http(http::Http),
    Tcp(tcp::Tcp),
    Tls(tls::TlsProbe),
    Udp(udp::Udp),
    Dns(dns::Dns),
    Icmp(icmp::Icmp),
    Grpc(grpc::Grpc),
    HttpSteps(http_steps::HttpSteps),
    Exec(exec::Exec),
    Push(model::Push),
    WebSocket(websocket::WebSocket),
    Postgres(postgres::Postgres),
    MySql(mysql::MySql),
    Domain(domain::Domain),
    Docker(docker::Docker),
}
