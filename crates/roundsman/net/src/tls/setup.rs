//! TLS client configurations, shared by all targets with the same options.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use arc_swap::ArcSwap;
use config_reader::expand_env;
use openssl::error::ErrorStack;
use openssl::ssl::SslContext;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, kx_group};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::chain::{ExpiryCache, Roots, Verifier};
use super::options::{Tls, TlsVersion};
use super::{NameRule, fallback, signature, trust};
use crate::lock;

/// The client configuration for one set of [`TlsOptions`].
pub struct TlsConfig {
    pub(super) config: Arc<ClientConfig>,
    pub(super) verifier: Arc<Verifier>,
    pub(super) max_version: Option<TlsVersion>,
    pub(super) identity: Option<Identity>,
    /// Created on first use, so that most processes never initialize OpenSSL.
    openssl: OnceLock<SslContext>,
}

/// A client certificate chain and its private key.
pub(super) type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl TlsConfig {
    pub(super) fn openssl(&self) -> Result<&SslContext, ErrorStack> {
        if let Some(context) = self.openssl.get() {
            return Ok(context);
        }
        let context = fallback::context(self.identity.as_ref(), &self.config.alpn_protocols)?;
        Ok(self.openssl.get_or_init(|| context))
    }
}

/// The application protocols that are offered through ALPN.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Alpn {
    /// HTTP/1.1.
    Http,
    /// HTTP/2 and HTTP/1.1.
    Http1And2,
    /// HTTP/2.
    Grpc,
    None,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TlsOptions {
    /// PEM certificates to trust instead of the system's.
    pub ca: Option<Vec<u8>>,
    /// The client certificate and its key, in PEM.
    pub client: Option<(Vec<u8>, Vec<u8>)>,
    pub verify: bool,
    pub names: NameRule,
    pub alpn: Alpn,
    pub max_version: Option<TlsVersion>,
    /// Whether the handshake is completed even if the certificate is rejected, for servers that
    /// penalize aborted handshakes. Connecting still fails, and leaves the connection in
    /// [`crate::Trace::take_rejected`]. Such a server also sees the client certificate.
    pub keeps_rejected: bool,
}

impl TlsOptions {
    /// Verification against the system's roots, without a client certificate.
    pub const fn new(alpn: Alpn) -> Self {
        Self {
            ca: None,
            client: None,
            verify: true,
            names: NameRule::Web,
            alpn,
            max_version: None,
            keeps_rejected: false,
        }
    }
}

/// The setups in use.
#[derive(Default)]
pub struct TlsConfigs {
    cache: Mutex<HashMap<TlsOptions, Weak<TlsConfig>>>,
}

impl TlsConfigs {
    /// Returns the shared setup for `options`, creating it if necessary.
    pub fn get(&self, options: TlsOptions) -> Result<Arc<TlsConfig>, String> {
        let mut cache = lock(&self.cache);
        if let Some(setup) = cache.get(&options).and_then(Weak::upgrade) {
            return Ok(setup);
        }
        cache.retain(|_, setup| setup.strong_count() > 0);
        let setup = Arc::new(TlsConfig::new(&options)?);
        cache.insert(options, Arc::downgrade(&setup));
        Ok(setup)
    }
}

impl TlsConfig {
    fn new(options: &TlsOptions) -> Result<Self, String> {
        let roots = match &options.ca {
            _ if !options.verify => None,
            Some(pem) => Some(Arc::new(ArcSwap::from_pointee(custom_roots(pem)?))),
            None => Some(Arc::clone(trust::system())),
        };
        Self::with_roots(options, roots)
    }

    pub(super) fn with_roots(
        options: &TlsOptions,
        roots: Option<Arc<ArcSwap<Roots>>>,
    ) -> Result<Self, String> {
        let verifier = Arc::new(Verifier {
            roots,
            names: options.names,
            algorithms: signature::algorithms(),
            ends: ExpiryCache::default(),
            is_deferred: options.keeps_rejected,
        });

        #[expect(
            clippy::disallowed_methods,
            reason = "this crate builds the TLS clients"
        )]
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _);

        let identity = options.client.as_ref().map(identity).transpose()?;
        let mut config = match &identity {
            None => config.with_no_client_auth(),
            Some(identity) => {
                let signer = signer(identity)
                    .map_err(|why| format!("cannot use the client certificate and key: {why}"))?;
                config.with_client_cert_resolver(Arc::new(signer))
            }
        };

        config.resumption = Resumption::disabled();
        config.alpn_protocols = match options.alpn {
            Alpn::Http => vec![b"http/1.1".to_vec()],
            Alpn::Http1And2 => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
            Alpn::Grpc => vec![b"h2".to_vec()],
            Alpn::None => Vec::new(),
        };

        Ok(Self {
            config: Arc::new(config),
            verifier,
            max_version: options.max_version,
            identity,
            openssl: OnceLock::new(),
        })
    }
}

/// The rustls configuration for notifications and discovery, which have no OpenSSL fallback.
pub(crate) fn client_config(tls: &Tls, alpn: Alpn) -> Result<Arc<ClientConfig>, String> {
    let client = tls.client.as_deref();
    let client = client.map(|(chain, key)| Ok::<_, String>((read_pem(chain)?, read_pem(key)?)));
    let options = TlsOptions {
        ca: tls.ca_file.as_deref().map(read_pem).transpose()?,
        client: client.transpose()?,
        verify: tls.verify,
        ..TlsOptions::new(alpn)
    };
    let setup = TlsConfig::new(&options)?;
    Ok(setup.config)
}

/// The cryptography of every rustls client and server.
#[expect(
    deprecated,
    reason = "`ring` has no post-quantum algorithms, but Cargo.toml explains why it is kept"
)]
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    // A client sends a key only for the first group. The default is P-384, which is slow, and costs
    // a round trip with servers that do not offer it, such as Caddy.
    Arc::new(CryptoProvider {
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1],
        ..ring::default_provider()
    })
}

/// Reads a file named in the config, after expanding variables in its path.
pub fn read_pem(path: &str) -> Result<Vec<u8>, String> {
    let path = expand_env(path)?;
    std::fs::read(&path).map_err(|error| format!("cannot read {path}: {error}"))
}

fn identity((chain, key): &(Vec<u8>, Vec<u8>)) -> Result<Identity, String> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
    let chain = chain.map_err(|error| format!("cert_file: {error}"))?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| format!("key_file: {error}"))?;
    Ok((chain, key))
}

/// rustls compares the keys by itself, but cannot parse a version 1 certificate, which older
/// releases of `openssl x509 -req` write by default.
fn signer((chain, key): &Identity) -> Result<SingleCertAndKey, String> {
    let key = ring::sign::any_supported_type(key)
        .or_else(|error| signature::P521Key::parse(key).ok_or(error))
        .map_err(|error| error.to_string())?;
    let leaf = chain.first().ok_or("the file contains no certificate")?;
    let (_, leaf) = X509Certificate::from_der(leaf).map_err(|error| error.to_string())?;
    if (key.public_key()).is_some_and(|public| *public != *leaf.public_key().raw) {
        return Err(format!("the key does not belong to {}", leaf.subject()));
    }
    Ok(CertifiedKey::new(chain.clone(), key).into())
}

fn custom_roots(pem: &[u8]) -> Result<Roots, String> {
    let roots: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let roots = roots.map_err(|error| error.to_string())?;
    if roots.is_empty() {
        return Err("the file contains no certificate".to_owned());
    }
    Ok(Roots::new(roots, true))
}
