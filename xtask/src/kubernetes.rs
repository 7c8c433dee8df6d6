//! The campaign's tests against a real Kubernetes API server.

mod api_server;
mod discovery;

use anyhow::Result;

/// Runs every test, each with an API server of its own.
pub(crate) fn run() -> Result<()> {
    discovery::run()
}
