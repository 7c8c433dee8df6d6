//! TLS on the API's port.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// A certificate with its key, ready to answer with; read again with the config.
#[derive(Clone, Debug)]
pub struct Secured(pub Arc<ServerConfig>);

/// Two readings of the same files are two configs: the later one may hold a new certificate.
impl PartialEq for Secured {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
impl Eq for Secured {}

impl Secured {
    /// From the text of two files in PEM.
    ///
    /// # Errors
    /// Which of them is wrong, and how.
    pub fn new(certificate: &str, key: &str) -> Result<Self, String> {
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
        let chain = chain.map_err(|error| format!("'cert_file' is not PEM: {error}"))?;
        if chain.is_empty() {
            return Err("there is no certificate in 'cert_file'".to_owned());
        }
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|error| format!("there is no key in 'key_file': {error}"))?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(|error| format!("'cert_file' and 'key_file' do not go together: {error}"))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self(Arc::new(config)))
    }
}
