//! TLS over a connected socket: settings shared between targets, and the handshake.
//!
//! One rustls configuration per distinct set of roots, verification and protocol, however many
//! targets use it. Start reading at [`handshake`].
//! Does not know HTTP, nor what a failed handshake means (`refusal.rs`).

mod certificate;
mod chain;
mod curve;
pub(crate) mod legacy;
pub mod options;
pub(crate) mod refusal;
mod tickets;
pub mod trust;

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use base::Wall;
use config_reader::expand::expand_env;
use config_reader::quantity;
use health::{Phase, Reason};
use rustls::client::Resumption;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, HandshakeKind, ProtocolVersion};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::connect::{Connector, Socket};
use crate::trace::ProbeError;
use certificate::date;
use chain::{Ends, Roots, Verifier};
use legacy::Legacy;
use options::{Tls, TlsVersion};
use refusal::{handshake_fault, takes_nothing};
use tickets::Tickets;

/// One way to verify: a rustls configuration and the sessions made under it.
pub struct Setup {
    config: ClientConfig,
    verifier: Arc<Verifier>,
    tickets: Arc<Tickets>,
    /// Servers that speak like old devices only.
    old: Mutex<HashSet<SocketAddr>>,
}

impl Setup {
    fn old(&self) -> MutexGuard<'_, HashSet<SocketAddr>> {
        self.old.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What one target asks of TLS.
#[derive(Clone)]
pub struct TlsTarget {
    pub setup: Arc<Setup>,
    pub name: ServerName<'static>,
    pub valid_for: Option<Duration>,
    pub min_version: Option<TlsVersion>,
}

/// What is said over the connection, as the server may want to know beforehand (ALPN).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Alpn {
    Http,
    /// HTTP, in whichever version the server prefers.
    AnyHttp,
    Grpc,
    Own,
}

/// What a setup is made of.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TlsOptions {
    /// PEM text of own roots; the machine's without.
    pub ca: Option<Vec<u8>>,
    /// The certificate and the key that are shown to servers that want to see one, in PEM.
    pub client: Option<(Vec<u8>, Vec<u8>)>,
    pub verify: bool,
    pub speech: Alpn,
}

impl TlsOptions {
    /// The machine's roots, and nothing to show.
    pub const fn usual(speech: Alpn) -> Self {
        Self {
            ca: None,
            client: None,
            verify: true,
            speech,
        }
    }
}

/// The setups in use, and the machine's roots once somebody needed them.
#[derive(Default)]
pub struct Setups {
    made: Mutex<HashMap<TlsOptions, Weak<Setup>>>,
    roots: OnceLock<Arc<ArcSwap<Roots>>>,
}

impl Setups {
    /// The one setup for these terms.
    pub fn of(&self, terms: TlsOptions) -> Result<Arc<Setup>, String> {
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(setup) = made.get(&terms).and_then(Weak::upgrade) {
            return Ok(setup);
        }
        made.retain(|_, setup| setup.strong_count() > 0);
        let setup = Arc::new(self.make(&terms)?);
        made.insert(terms, Arc::downgrade(&setup));
        Ok(setup)
    }

    /// Reads the machine's roots again, for all who trust them.
    pub fn renew(&self) {
        if let Some(roots) = self.roots.get()
            && let (read, true) = machine_roots()
        {
            roots.store(Arc::new(read));
        }
    }

    fn make(&self, terms: &TlsOptions) -> Result<Setup, String> {
        let roots = match &terms.ca {
            _ if !terms.verify => None,
            Some(pem) => Some(Arc::new(ArcSwap::from_pointee(own_roots(pem)?))),
            None => {
                let machine = || Arc::new(ArcSwap::from_pointee(machine_roots().0));
                Some(Arc::clone(self.roots.get_or_init(machine)))
            }
        };
        let verifier = Arc::new(Verifier {
            roots,
            algorithms: curve::algorithms(),
            ends: Ends::default(),
        });
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _);
        let mut config = match &terms.client {
            None => config.with_no_client_auth(),
            Some((chain, key)) => {
                let (chain, key) = identity(chain, key)?;
                let config = config.with_client_auth_cert(chain, key);
                config.map_err(|error| format!("the client's certificate and its key: {error}"))?
            }
        };
        config.alpn_protocols = match terms.speech {
            Alpn::Http => vec![b"http/1.1".to_vec()],
            Alpn::AnyHttp => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
            Alpn::Grpc => vec![b"h2".to_vec()],
            Alpn::Own => Vec::new(),
        };
        Ok(Setup {
            config,
            verifier,
            tickets: Arc::default(),
            old: Mutex::default(),
        })
    }
}

/// TLS for requests to servers that are no targets, in the words of a target's `tls`.
pub(crate) fn client_config(tls: &Tls) -> Result<Arc<ClientConfig>, String> {
    let client = tls.client.as_deref();
    let client = client.map(|(chain, key)| Ok::<_, String>((read_pem(chain)?, read_pem(key)?)));
    let terms = TlsOptions {
        ca: tls.ca_file.as_deref().map(read_pem).transpose()?,
        client: client.transpose()?,
        verify: tls.verify,
        speech: Alpn::Http,
    };
    let setup = Setups::default().of(terms)?;
    Ok(Arc::new(setup.config.clone()))
}

/// What a file holds that a config names.
pub fn read_pem(path: &str) -> Result<Vec<u8>, String> {
    let path = expand_env(path)?;
    std::fs::read(&path).map_err(|error| format!("file {path}: {error}"))
}

/// What a client shows: its certificate with those above it, and the key.
fn identity(
    chain: &[u8],
    key: &[u8],
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), String> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
    let chain = chain.map_err(|error| format!("cert_file: {error}"))?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| format!("key_file: {error}"))?;
    Ok((chain, key))
}

fn own_roots(pem: &[u8]) -> Result<Roots, String> {
    let roots: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let roots = roots.map_err(|error| error.to_string())?;
    if roots.is_empty() {
        return Err("there is no certificate in it".to_owned());
    }
    Ok(Roots::new(roots, true))
}

/// What the machine trusts; Mozilla's list where the machine has none.
/// The flag is false if a lack of descriptors or memory, or an I/O error, left the list incomplete.
fn machine_roots() -> (Roots, bool) {
    let found = rustls_native_certs::load_native_certs();
    let is_complete = !found.errors.iter().any(|error| {
        matches!(&error.kind, rustls_native_certs::ErrorKind::Io { inner, .. } if config_reader::files::is_transient(inner))
    });
    let roots = Roots::new(found.certs, false);
    (
        if roots.is_empty() {
            Roots::mozilla()
        } else {
            roots
        },
        is_complete,
    )
}

/// What a handshake led to.
pub enum Handshake {
    Secured(Socket),
    /// What was remembered of this server no longer holds: only a new handshake shows today's.
    Stale,
}

/// Speaks TLS over `stream`, and checks how long the certificate still holds.
pub async fn handshake(
    connector: &Connector<'_>,
    stream: TcpStream,
    secure: &TlsTarget,
    address: SocketAddr,
) -> Result<Handshake, ProbeError> {
    connector.enter(Phase::Tls);
    if secure.setup.old().contains(&address) {
        return Box::pin(old_handshake(connector, stream, secure, address)).await;
    }
    // The copy shares everything but the place of its sessions.
    let tickets = secure.setup.tickets.at(address);
    let mut config = secure.setup.config.clone();
    config.resumption = Resumption::store(Arc::clone(&tickets) as _);
    let client = TlsConnector::from(Arc::new(config));
    let shaken = client.connect(secure.name.clone(), stream).await;
    let stream = match shaken {
        Ok(stream) => stream,
        Err(error) if takes_nothing(&error) => {
            secure.setup.old().insert(address);
            return Ok(Handshake::Stale);
        }
        Err(error) => return Err(failed(connector, &error, address)),
    };
    let (_, session) = stream.get_ref();
    let is_resumed = session.handshake_kind() == Some(HandshakeKind::Resumed);
    let expiry = if is_resumed {
        tickets.resumed(&secure.name)
    } else {
        let leaf = session.peer_certificates().and_then(<[_]>::first);
        let end = leaf.and_then(|leaf| secure.setup.verifier.ends.of(leaf));
        tickets.shaken(&secure.name, end);
        end
    };
    let judged = judge(secure, expiry);
    if judged.is_err() && is_resumed {
        tickets.forget(&secure.name);
        return Ok(Handshake::Stale);
    }
    connector.trace.certified(expiry);
    judged?;
    if secure.min_version == Some(TlsVersion::V1_3)
        && session.protocol_version() == Some(ProtocolVersion::TLSv1_2)
    {
        return Err(too_old("TLS 1.2", "1.3"));
    }
    Ok(Handshake::Secured(Socket::Tls(Box::new(stream))))
}

/// The same as old devices speak it.
async fn old_handshake(
    connector: &Connector<'_>,
    stream: TcpStream,
    secure: &TlsTarget,
    address: SocketAddr,
) -> Result<Handshake, ProbeError> {
    let Setup {
        config, verifier, ..
    } = &*secure.setup;
    let shaken = Legacy::shake(stream, &secure.name, &config.alpn_protocols, verifier).await;
    let (stream, leaf) = shaken.map_err(|error| {
        // Next time it may speak better.
        secure.setup.old().remove(&address);
        failed(connector, &error, address)
    })?;
    let expiry = verifier.ends.of(&leaf);
    connector.trace.certified(expiry);
    judge(secure, expiry)?;
    if let Some(version) = secure.min_version {
        let wanted = match version {
            TlsVersion::V1_2 => "1.2",
            TlsVersion::V1_3 => "1.3",
        };
        // It may be mended by the next time.
        secure.setup.old().remove(&address);
        return Err(too_old("an older version or cipher", wanted));
    }
    Ok(Handshake::Secured(Socket::Legacy(Box::new(stream))))
}

fn too_old(chosen: &str, wanted: &str) -> ProbeError {
    let detail = format!("the server chose {chosen}, expected at least TLS {wanted}");
    ProbeError::new(Reason::TlsHandshake, detail)
}

fn failed(connector: &Connector<'_>, error: &io::Error, address: SocketAddr) -> ProbeError {
    let (fault, expiry) = handshake_fault(error, address);
    connector.trace.certified(expiry);
    fault
}

/// Whether a path that ends at `expiry` holds long enough. The handshake verified it already,
/// unless the session was resumed.
pub fn judge(secure: &TlsTarget, expiry: Option<Wall>) -> Result<(), ProbeError> {
    let Some(expiry) = expiry else { return Ok(()) };
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let now = now.map_or(0, |since| {
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    });
    let left = u64::try_from(expiry.0.saturating_sub(now)).unwrap_or(0);
    let left = Duration::from_millis(left);
    let until = date(expiry.0 / 1_000);
    if secure.setup.verifier.roots.is_some() && left.is_zero() {
        return Err(ProbeError::new(
            Reason::CertExpired,
            format!("ended {until}"),
        ));
    }
    match secure.valid_for {
        Some(wanted) if left < wanted => {
            let wanted = quantity::duration_text(wanted);
            let detail = format!("ends {until}, expected at least {wanted} more");
            Err(ProbeError::new(Reason::CertExpiresSoon, detail))
        }
        _ => Ok(()),
    }
}
