//! `health`: the health check of a container, which works whatever the node's config requires.

use std::time::Duration;

use net::http_client::cli::{Error, Method, Request};

use crate::failure::Failure;
use crate::out;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Requests `/healthz` from the node at `base`, over HTTPS if it requires that.
pub(crate) fn check(base: &str) -> Result<(), Failure> {
    let status = |base: &str| {
        // The certificate is not valid for a loopback address, and the request carries no secret.
        let request = Request::new(Method::GET, base, "/healthz", TIMEOUT).unverified();
        match request.send() {
            Ok(response) => Ok(response.status.as_u16()),
            Err(Error::Unreachable(why) | Error::Certificate(why) | Error::NotHttp(why)) => {
                Err(Failure::Other(format!("{base}: {why}")))
            }
        }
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
