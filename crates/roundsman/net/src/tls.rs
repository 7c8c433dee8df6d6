//! TLS handshakes for probes.
//!
//! Every connection tries rustls first. If the server rejects it, the connection is opened again
//! with OpenSSL. Nothing about this is remembered between checks, so the fallback ends as soon as
//! the server is upgraded. Both libraries use the same certificate verifier. Neither resumes a
//! session, because the server would then not present its current certificate.

mod certificate;
mod chain;
pub(crate) mod cli;
pub(crate) mod error;
mod fallback;
mod names;
pub mod options;
mod setup;
mod signature;
mod stream;
pub mod trust;
mod verified;

use std::borrow::Cow;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config_reader::duration_text;
use model::{Phase, Reason};
use rustls::pki_types::{ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

pub use self::chain::Validity;
use crate::{Connector, Host, ProbeError, Socket, io_error};
use certificate::{date, subject_of};
use chain::validity_of;
use fallback::Offer;
pub use names::NameRule;
use options::TlsVersion;
pub(crate) use setup::client_config;
pub use setup::provider;
pub use setup::{Alpn, TlsConfig, TlsConfigs, TlsOptions, read_pem};
pub use stream::TlsStream;

/// The time that a server gets to reject a client certificate, in addition to one more handshake's
/// duration.
const REJECTION_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub struct TlsTarget {
    /// The configuration shared with other targets.
    pub setup: Arc<TlsConfig>,
    /// The name that is sent through SNI and verified.
    pub name: ServerName<'static>,
    /// The host that is connected to, if `name` is not derived from it.
    pub host: Option<Arc<Host>>,
    /// How long the certificate must remain valid.
    pub valid_for: Option<Duration>,
    /// See [`options::Tls::min_version`].
    pub min_version: Option<TlsVersion>,
}

impl TlsTarget {
    /// The oldest version that is offered. A higher minimum is enforced after the handshake, so
    /// that the error can name the server's choice.
    fn oldest_offered(&self) -> TlsVersion {
        let legacy = self.min_version.filter(|version| version.is_legacy());
        legacy.unwrap_or(TlsVersion::V1_2)
    }

    /// Names the certificate with this `subject`, and the host that presented it.
    fn certificate_name(&self, subject: &str) -> Arc<str> {
        let host = match self.host.as_deref() {
            Some(Host::Ip(ip)) => ip.to_string().into(),
            Some(Host::Name(name)) => Cow::from(&**name),
            None => self.name.to_str(),
        };
        format!("{subject}, presented by {host}").into()
    }
}

/// Why a handshake did not produce a usable connection.
enum Failure {
    /// The server may accept a different offer.
    Rejected(ProbeError),
    Fatal(ProbeError),
}

/// Performs the handshake on `stream`. Each further attempt calls `reconnect` for a new one.
pub(crate) async fn connect(
    connector: &Connector<'_>,
    target: &TlsTarget,
    mut stream: TcpStream,
    reconnect: impl AsyncFn() -> Result<TcpStream, ProbeError>,
) -> Result<Socket, ProbeError> {
    let is_capped = target
        .setup
        .max_version
        .is_some_and(|max| max < TlsVersion::V1_3);
    // `None` selects rustls.
    let mut offer = (is_capped || connector.trace.needs_openssl.get()).then_some(Offer::Full);
    let mut first_rejection: Option<ProbeError> = None;

    loop {
        let started = Instant::now();
        let result = match offer {
            None => rustls_handshake(connector, target, stream).await,
            Some(offer) => Box::pin(fallback::handshake(connector, target, stream, offer)).await,
        };
        let error = match result {
            Ok(mut stream) => {
                if may_reject_later(target, &stream) {
                    Box::pin(await_acceptance(connector, &mut stream, started.elapsed())).await?;
                }
                return Ok(Socket::Tls(stream));
            }
            Err(Failure::Fatal(error)) => return Err(error),
            Err(Failure::Rejected(error)) => error,
        };

        offer = match offer {
            None => Some(Offer::Full),
            Some(Offer::Full) => Some(Offer::Minimal),
            Some(Offer::Minimal) => return Err(error::rejected(target, first_rejection, error)),
        };
        let first = first_rejection.get_or_insert(error);

        stream = match Box::pin(reconnect()).await {
            Ok(stream) => stream,
            // The rejection explains more than a server that accepts no second connection.
            Err(error) if error.reason().is_some() => {
                return Err(error::rejected(target, None, first.clone()));
            }
            Err(error) => return Err(error),
        };
    }
}

/// In TLS 1.3, the server evaluates the client certificate after the client has finished its
/// handshake (RFC 8446, section 4.4.2.4). HTTP/1.1 receives a rejection in place of its response.
/// Other probes may never read, and the HTTP/2 library discards the cause of an error.
fn may_reject_later(target: &TlsTarget, stream: &TlsStream) -> bool {
    let protocols = &target.setup.config.alpn_protocols;
    let is_http1 = !stream.is_http2() && protocols.iter().any(|it| it == b"http/1.1");
    target.setup.identity.is_some() && stream.version() == TlsVersion::V1_3 && !is_http1
}

/// Fails if the server rejects the client certificate. Most servers confirm it with a session
/// ticket, but silence also counts as acceptance.
async fn await_acceptance(
    connector: &Connector<'_>,
    stream: &mut TlsStream,
    handshake: Duration,
) -> Result<(), ProbeError> {
    let left = connector.until.saturating_duration_since(Instant::now());
    let wait = (REJECTION_WAIT + handshake).min(left / 2);
    connector.enter(Phase::Tls);
    let alert = tokio::time::timeout(wait, poll_fn(|cx| stream.poll_alert(cx))).await;
    connector.trace.exclude_elapsed();
    match alert {
        Ok(Some(error)) => Err(io_error(&error, Phase::Tls)),
        Ok(None) | Err(_) => Ok(()),
    }
}

async fn rustls_handshake(
    connector: &Connector<'_>,
    target: &TlsTarget,
    stream: TcpStream,
) -> Result<Box<TlsStream>, Failure> {
    connector.enter(Phase::Tls);
    let stream = TlsConnector::from(Arc::clone(&target.setup.config))
        .connect(target.name.clone(), stream)
        .await
        .map_err(|error| error::classify(connector, target, &error))?;
    if target.setup.verifier.is_deferred {
        return verify_deferred(connector, target, Box::new(TlsStream::Rustls(stream)));
    }

    let (_, session) = stream.get_ref();
    let leaf = session.peer_certificates().and_then(<[_]>::first);
    let validity = leaf.and_then(|leaf| target.setup.verifier.ends.of(leaf));
    accept(
        connector,
        target,
        Box::new(TlsStream::Rustls(stream)),
        validity,
    )
}

/// Verifies the chain of a completed handshake. A rejected connection is left in the trace.
fn verify_deferred(
    connector: &Connector<'_>,
    target: &TlsTarget,
    stream: Box<TlsStream>,
) -> Result<Box<TlsStream>, Failure> {
    let chain = stream.peer_certificates();
    let verifier = &target.setup.verifier;
    let verified = match chain.split_first() {
        Some((leaf, rest)) => verifier.verify(leaf, rest, &target.name, UnixTime::now()),
        None => Err(rustls::Error::NoCertificatesPresented),
    };
    let accepted = verified
        .map_err(|error| error::classify(connector, target, &io::Error::other(error)))
        .and_then(|validity| check_requirements(connector, target, &stream, validity));
    if let Err(failure) = accepted {
        connector.trace.rejected.set(Some(stream));
        return Err(failure);
    }
    Ok(stream)
}

/// Applies the target's requirements to a completed handshake, before any data is sent.
fn accept(
    connector: &Connector<'_>,
    target: &TlsTarget,
    stream: Box<TlsStream>,
    validity: Option<Validity>,
) -> Result<Box<TlsStream>, Failure> {
    check_requirements(connector, target, &stream, validity).map(|()| stream)
}

/// Records the certificate of `stream` that has this `validity`, which may be an intermediate.
fn record_certificate(
    connector: &Connector<'_>,
    target: &TlsTarget,
    stream: &TlsStream,
    validity: Option<Validity>,
) {
    connector.trace.certified(validity, || {
        let chain = stream.peer_certificates();
        let expiring = chain.iter().find(|der| validity_of(der) == validity)?;
        Some(target.certificate_name(&subject_of(expiring)?))
    });
}

fn check_requirements(
    connector: &Connector<'_>,
    target: &TlsTarget,
    stream: &TlsStream,
    validity: Option<Validity>,
) -> Result<(), Failure> {
    record_certificate(connector, target, stream, validity);
    check_expiry(target, validity).map_err(Failure::Fatal)?;

    let Some(min) = target.min_version else {
        return Ok(());
    };

    let version = stream.version();
    let detail = if version < min {
        format!("the server chose {version}, expected at least {min}")
    } else if !min.is_legacy() && !stream.has_modern_cipher() {
        format!(
            "the server chose the legacy cipher suite {}, expected at least {min} with ECDHE and \
             AES-GCM or ChaCha20; remove 'tls.min_version' to allow it",
            stream.cipher()
        )
    } else {
        return Ok(());
    };
    Err(Failure::Fatal(ProbeError::new(
        Reason::TlsHandshake,
        detail,
    )))
}

/// Checks that a chain remains valid for long enough. A reused connection needs this because no
/// handshake verifies its chain again.
pub fn check_expiry(target: &TlsTarget, validity: Option<Validity>) -> Result<(), ProbeError> {
    let Some(validity) = validity else {
        return Ok(());
    };
    let left = validity.left();
    let date = || date(validity.not_after.0 / 1_000);
    if target.setup.verifier.roots.is_some() && left.is_zero() {
        let detail = format!("expired on {}", date());
        return Err(ProbeError::new(Reason::CertExpired, detail));
    }
    match target.valid_for {
        Some(required) if left < required => {
            let required = duration_text(required);
            let detail = format!("expires on {}, expected at least {required} more", date());
            Err(ProbeError::new(Reason::CertExpiresSoon, detail))
        }
        _ => Ok(()),
    }
}
