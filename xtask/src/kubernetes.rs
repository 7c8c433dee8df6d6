//! The campaign's tests against a real Kubernetes API server.

mod api_server;

use anyhow::Result;

use api_server::ApiServer;

/// Runs every test, each with an API server of its own.
pub(crate) fn run() -> Result<()> {
    restart()
}

/// Checks that the API server accepts objects after a restart.
fn restart() -> Result<()> {
    let mut server = ApiServer::start()?;
    anyhow::ensure!(server.ca_file().is_file(), "the certificate is missing");
    server.stop();
    server.resume()?;
    server.apply("{ apiVersion: v1, kind: Namespace, metadata: { name: shop } }")
}
