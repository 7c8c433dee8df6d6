//! Applies the Deployment of the RabbitMQ example. The suite `consumers` runs its command.

use anyhow::Result;

use super::api_server::ApiServer;
use crate::process::{self, root};

const MANIFEST: &str = "examples/rabbitmq-python/deployment.yaml";
const NAMESPACE: &str = "
apiVersion: v1
kind: Namespace
metadata: { name: orders, labels: { pod-security.kubernetes.io/warn: restricted } }
";

/// Fails if the manifest is invalid, or if its pods violate the restricted Pod Security Standard.
pub(super) fn run() -> Result<()> {
    let server = ApiServer::start()?;
    server.apply(NAMESPACE)?;
    let mut apply = server.kubectl();
    apply.args(["apply", "--namespace=orders", "--validate=strict"]);
    // Pod Security admission only warns about a Deployment whose pods it would reject.
    apply.args(["--warnings-as-errors", "--filename"]);
    process::run(apply.arg(root().join(MANIFEST)))
}
