//! How the CLI verifies the certificate of a node.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use model::Reason;
use rustls::{CertificateError, ClientConfig, Error};

use super::certificate::CertificateProblem;
use super::chain::Roots;
use super::{Alpn, NameRule, TlsConfig, TlsOptions};

/// Trusts the system's certificates or those in `SSL_CERT_FILE`, which may be the server's own.
pub(crate) fn config() -> Result<Arc<ClientConfig>, String> {
    let roots = Roots::new(rustls_native_certs::load_native_certs().certs, true);
    let roots = Arc::new(ArcSwap::from_pointee(roots));
    let options = TlsOptions {
        names: NameRule::WebOrPinned,
        ..TlsOptions::new(Alpn::None)
    };
    let setup = TlsConfig::with_roots(&options, Some(roots))?;
    Ok(setup.config)
}

/// The cause and the remedy, if `error` is the rejection of a certificate.
#[must_use]
pub(crate) fn rejection(error: &io::Error) -> Option<String> {
    let Error::InvalidCertificate(CertificateError::Other(other)) =
        error.get_ref()?.downcast_ref::<Error>()?
    else {
        return None;
    };
    let problem = other.0.downcast_ref::<CertificateProblem>()?;
    let cause = &problem.cause.finding;
    Some(match problem.cause.reason {
        Reason::CertUntrusted | Reason::CertIncompleteChain => format!(
            "the server's certificate is not signed by a trusted CA ({cause}); set SSL_CERT_FILE \
             to the path of the CA certificate, or of the server's own"
        ),
        Reason::CertWrongHost => format!(
            "the server's certificate is valid {cause}; its subjectAltName must include the host in --api"
        ),
        _ => format!(
            "the server's certificate is invalid: {cause}; replace it, or check this machine's clock"
        ),
    })
}
