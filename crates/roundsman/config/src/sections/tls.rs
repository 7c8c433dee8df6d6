//! The TLS configuration of the API server.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The API server's certificate and key. A reload reads them again.
#[derive(Clone, Debug)]
pub struct ServerTls(pub Arc<ServerConfig>);

/// Two loads of the same files are never equal, because the certificate may have been renewed.
impl PartialEq for ServerTls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
impl Eq for ServerTls {}

impl ServerTls {
    /// Parses a PEM certificate chain and private key.
    ///
    /// # Errors
    /// If either is invalid or they do not match.
    pub fn new(certificate: &str, key: &str) -> Result<Self, String> {
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
        let chain = chain.map_err(|error| format!("'cert_file' is not valid PEM: {error}"))?;
        if chain.is_empty() {
            return Err("'cert_file' contains no certificate".to_owned());
        }
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|error| format!("'key_file' contains no private key: {error}"))?;
        let mut config = ServerConfig::builder_with_provider(net::tls::provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(|error| format!("'cert_file' and 'key_file' do not match: {error}"))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self(Arc::new(config)))
    }
}
