//! The campaign's tests against a real Kubernetes API server.

mod api_server;
pub(crate) mod chart;
mod consumer;
mod discovery;
mod pod;
mod release;

use anyhow::Result;

/// Runs every test against the release build, each with an API server of its own.
pub(crate) fn run() -> Result<()> {
    let program = crate::dist::build()?.join("roundsman");
    // The chart comes last, because programs cannot be installed inside its network namespace.
    discovery::run(&program)
        .and(consumer::run())
        .and(chart::run(&program))
}
