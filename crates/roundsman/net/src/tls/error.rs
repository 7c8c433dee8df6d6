//! Turns rustls and OpenSSL errors into probe errors, and decides which ones allow a fallback.

use std::io;

use model::{Phase, Reason};
use rustls::{AlertDescription as Alert, CertificateError, Error as TlsError, InvalidMessage};

use super::certificate::CertificateProblem;
use super::options::TlsVersion;
use super::{Failure, TlsTarget};
use crate::{Connector, ProbeError};

/// The detail of the error that makes a check start again with OpenSSL.
pub(super) const RENEGOTIATION: &str = "the server requested a TLS renegotiation";
const CLOSED: &str = "the server closed the connection during the handshake";
/// OpenSSL reports a received alert as this number plus the alert's code.
const ALERT_OFFSET: i32 = 1_000;
/// `SSL_R_CERTIFICATE_VERIFY_FAILED`.
const VERIFY_FAILED: i32 = 134;

/// Classifies a failed handshake, and records the expiry of a rejected certificate.
pub(super) fn classify(
    connector: &Connector<'_>,
    target: &TlsTarget,
    error: &io::Error,
) -> Failure {
    if let Some(fault) = inner(error).and_then(certificate_problem) {
        let name = || Some(target.certificate_name(fault.subject.as_deref()?));
        connector.trace.certified(fault.validity, name);
    }
    if let Some(failure) = tls_failure(error) {
        return failure;
    }
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return Failure::Rejected(handshake_error(CLOSED));
    }
    let error = ProbeError::io(error, Phase::Tls, connector.trace.address());
    match error.reason() {
        // Windows servers reset the connection instead of sending an alert.
        Some(Reason::Reset) => Failure::Rejected(error),
        _ => Failure::Fatal(error),
    }
}

/// The probe error for `error`, if it comes from a TLS library.
pub(crate) fn tls_error(error: &io::Error) -> Option<ProbeError> {
    match tls_failure(error)? {
        Failure::Rejected(error) | Failure::Fatal(error) => Some(error),
    }
}

/// The error after all attempts were rejected. The first attempt determines the reason.
pub(super) fn rejected(
    target: &TlsTarget,
    first: Option<ProbeError>,
    last: ProbeError,
) -> ProbeError {
    let first = first.unwrap_or_else(|| last.clone());
    let mut parts: Vec<&str> = [&first, &last]
        .into_iter()
        .filter_map(|it| it.detail.as_deref())
        .collect();
    parts.dedup();
    if target.oldest_offered() > TlsVersion::V1_0 {
        parts.push("if the server supports only TLS 1.0 or 1.1, set 'tls.min_version' to \"1.0\"");
    }
    ProbeError {
        result: first.result,
        detail: Some(parts.join("; ").into()),
    }
}

fn inner<E: std::error::Error + 'static>(error: &io::Error) -> Option<&E> {
    error.get_ref()?.downcast_ref()
}

fn certificate_problem(error: &TlsError) -> Option<&CertificateProblem> {
    match error {
        TlsError::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
        _ => None,
    }
}

fn tls_failure(error: &io::Error) -> Option<Failure> {
    let rustls = inner(error).map(rustls_failure);
    rustls.or_else(|| inner(error).map(openssl_failure))
}

fn handshake_error(detail: impl AsRef<str>) -> ProbeError {
    ProbeError::new(Reason::TlsHandshake, detail.as_ref())
}

fn rustls_failure(error: &TlsError) -> Failure {
    if let Some(fault) = certificate_problem(error) {
        return Failure::Fatal(ProbeError::new(
            fault.cause.reason,
            fault.cause.detail().as_str(),
        ));
    }

    let invalid = |detail: &str| Failure::Fatal(ProbeError::new(Reason::CertInvalid, detail));
    match error {
        // The chain was accepted. Only the handshake signature uses an algorithm that rustls lacks.
        TlsError::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => Failure::Rejected(handshake_error(
            "the server's signature algorithm is not supported",
        )),
        TlsError::InvalidCertificate(CertificateError::BadSignature) => invalid(
            "the server's signature does not match its certificate, or its RSA key has fewer than \
             2048 bits",
        ),
        TlsError::InvalidCertificate(_) => invalid(&error.to_string()),
        TlsError::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => Failure::Fatal(handshake_error("the server's response is not TLS")),
        TlsError::General(detail) => Failure::Fatal(handshake_error(detail)),
        TlsError::AlertReceived(alert) => alert_failure(*alert),
        TlsError::PeerIncompatible(why) => Failure::Rejected(handshake_error(format!(
            "the server is incompatible ({why:?})"
        ))),
        other => Failure::Rejected(handshake_error(other.to_string())),
    }
}

fn openssl_failure(error: &openssl::ssl::Error) -> Failure {
    let Some(cause) = error.ssl_error().and_then(|stack| stack.errors().first()) else {
        return Failure::Rejected(handshake_error(CLOSED));
    };
    if let Ok(alert) = u8::try_from(cause.reason_code() - ALERT_OFFSET) {
        return alert_failure(alert.into());
    }
    if cause.reason_code() == VERIFY_FAILED {
        let detail = "the server presented a certificate that failed verification";
        return Failure::Fatal(ProbeError::new(Reason::CertInvalid, detail));
    }
    let reason = cause.reason().unwrap_or("unknown error");
    Failure::Rejected(handshake_error(format!("OpenSSL reported: {reason}")))
}

fn alert_failure(alert: Alert) -> Failure {
    let fatal = |detail: &str| Failure::Fatal(handshake_error(detail));
    let rejected = |detail: &str| Failure::Rejected(handshake_error(detail));
    match alert {
        Alert::NoApplicationProtocol => {
            fatal("the server supports none of the offered application protocols (ALPN)")
        }
        Alert::UnrecognisedName => {
            fatal("the server does not recognize the requested name; set 'tls.server_name'")
        }
        Alert::CertificateRequired
        | Alert::BadCertificate
        | Alert::AccessDenied
        | Alert::UnknownCA
        | Alert::CertificateExpired
        | Alert::CertificateRevoked
        | Alert::UnsupportedCertificate
        | Alert::CertificateUnknown => fatal(&format!(
            "the server requires a valid client certificate ({alert:?})"
        )),
        Alert::HandshakeFailure | Alert::InsufficientSecurity => rejected(
            "the server accepts none of the offered cipher suites, or requires a client certificate",
        ),
        Alert::ProtocolVersion => rejected("the server accepts none of the offered TLS versions"),
        other => rejected(&format!("the server sent the alert {other:?}")),
    }
}

impl ProbeError {
    /// Whether the server requested a renegotiation, which only OpenSSL supports.
    #[must_use]
    pub fn is_renegotiation(&self) -> bool {
        // Errors with other reasons quote the server, which could send the same text.
        let detail = self.detail.as_deref().unwrap_or_default();
        self.reason() == Some(Reason::TlsHandshake) && detail.contains(RENEGOTIATION)
    }
}
