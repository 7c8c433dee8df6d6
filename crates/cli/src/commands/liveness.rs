//! `health`: the health check of a container, which works whatever the node's config requires.

use std::time::Duration;

use ureq::Agent;
use ureq::tls::TlsConfig;
use ureq::unversioned::transport::DefaultConnector;

use crate::client::resolver::OwnResolver;
use crate::failure::Failure;
use crate::out;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Requests `/healthz` from the node at `base`, over HTTPS if it requires that.
pub(crate) fn check(base: &str) -> Result<(), Failure> {
    // The certificate is not valid for a loopback address, and the request carries no secret.
    let tls = TlsConfig::builder()
        .disable_verification(true)
        .unversioned_rustls_crypto_provider(net::tls::provider())
        .build();
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .tls_config(tls)
        .timeout_global(Some(TIMEOUT));
    let http = Agent::with_parts(config.build(), DefaultConnector::default(), OwnResolver);

    let status = |base: &str| -> Result<u16, Failure> {
        let response = http.get(format!("{base}/healthz")).call();
        let response = response.map_err(|error| Failure::Other(format!("{base}: {error}")))?;
        Ok(response.status().as_u16())
    };
    let status = match (status(base)?, base.strip_prefix("http://")) {
        (400, Some(rest)) => status(&format!("https://{rest}"))?,
        (status, _) => status,
    };

    if status != 200 {
        return Err(Failure::Other(format!(
            "{base}: /healthz responded with status {status}"
        )));
    }
    out::print_line("healthy");
    Ok(())
}
