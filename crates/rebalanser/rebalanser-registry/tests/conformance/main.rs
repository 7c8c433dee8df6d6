//! Runs the conformance suite on each backend, and tests what is specific to each server.
//!
//! The tests start real PostgreSQL, etcd and ZooKeeper servers, and are skipped where those are not installed.

#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod addresses;
#[cfg(any(feature = "etcd", feature = "postgres", feature = "zookeeper"))]
mod balancer;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(any(
    feature = "etcd",
    feature = "log",
    feature = "postgres",
    feature = "zookeeper"
))]
mod fixture;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod login;
mod outside;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "etcd")]
mod tls;
#[cfg(feature = "zookeeper")]
mod zookeeper;

#[cfg(any(feature = "etcd", feature = "postgres", feature = "zookeeper"))]
#[cfg_attr(not(feature = "zookeeper"), expect(dead_code))]
#[path = "../../src/conformance/steps.rs"]
mod steps;

use std::sync::Arc;

use registry::conformance::Suite;
// `steps` imports from the crate root.
use registry::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_conforms() {
    let memory = Memory::new();
    let report = Suite::new(move || Arc::new(memory.clone())).run().await;
    assert!(report.failed.is_empty(), "{report:#?}");
}

#[cfg(feature = "log")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_conforms() {
    fixture::conforms(fixture::Kind::Log).await;
}

#[cfg(feature = "etcd")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_conforms() {
    if let Some(fixture) = fixture::conforms(fixture::Kind::Etcd).await {
        login::a_login_is_refused_or_works_within_its_rights(&fixture).await;
    }
}

#[cfg(feature = "zookeeper")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zookeeper_conforms() {
    if let Some(fixture) = fixture::conforms(fixture::Kind::ZooKeeper).await {
        login::a_login_is_refused_or_works_within_its_rights(&fixture).await;
        zookeeper::old_records_are_deleted(&fixture).await;
        zookeeper::a_write_that_grows_too_large_when_escaped_is_refused(&fixture).await;
    }
}
