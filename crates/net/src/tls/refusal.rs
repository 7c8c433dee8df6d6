//! What a failed handshake says about the peer: what it refuses, and what this program can't do.
//!
//! Start reading at [`tls_fault`].
//! Does not know how a certificate is judged.

use std::io;
use std::net::SocketAddr;

use base::Wall;
use health::{Phase, Reason};
use rustls::{AlertDescription, CertificateError, Error as TlsError};

use super::certificate::CertificateFault;
use crate::trace::ProbeError;

/// What is offered, for whoever has a server that takes none of it.
const OFFERED: &str = "TLS 1.3 and 1.2, with AES or ChaCha20, is all that this program speaks; \
                       check the port of an older server with 'tcp'";

/// What a failed handshake says about the peer, and the end of its certificate if one came.
pub(crate) fn handshake_fault(
    error: &io::Error,
    address: SocketAddr,
) -> (ProbeError, Option<Wall>) {
    if let Some(tls) = tls_error(error) {
        return tls_fault(tls);
    }
    let fault = if error.kind() == io::ErrorKind::UnexpectedEof {
        ProbeError::new(Reason::TlsHandshake, "closed during the handshake")
    } else {
        ProbeError::io(error, Phase::Tls, Some(address))
    };
    (fault, None)
}

/// Whether the server knows nothing of what rustls offered.
pub(crate) fn takes_nothing(error: &io::Error) -> bool {
    let alerts = [
        AlertDescription::HandshakeFailure,
        AlertDescription::InsufficientSecurity,
    ];
    matches!(tls_error(error), Some(TlsError::AlertReceived(alert)) if alerts.contains(alert))
}

/// The TLS error inside an I/O error, if that is what it is.
pub(crate) fn tls_error(error: &io::Error) -> Option<&TlsError> {
    error.get_ref()?.downcast_ref()
}

pub(crate) fn tls_fault(error: &TlsError) -> (ProbeError, Option<Wall>) {
    let detail = match error {
        TlsError::InvalidCertificate(CertificateError::Other(other)) => {
            if let Some(fault) = other.0.downcast_ref::<CertificateFault>() {
                return (
                    ProbeError::new(fault.reason, fault.detail.as_str()),
                    fault.expiry,
                );
            }
            return (
                ProbeError::new(Reason::CertInvalid, error.to_string()),
                None,
            );
        }
        TlsError::InvalidCertificate(CertificateError::BadSignature) => {
            let detail = "the server's signature does not fit its certificate, or its RSA key has \
                          less than 2048 bits";
            return (ProbeError::new(Reason::CertInvalid, detail), None);
        }
        TlsError::InvalidCertificate(_) => {
            return (
                ProbeError::new(Reason::CertInvalid, error.to_string()),
                None,
            );
        }
        TlsError::InvalidMessage(_) => "the peer does not speak TLS".to_owned(),
        TlsError::PeerIncompatible(why) => format!("nothing in common ({why:?}): {OFFERED}"),
        TlsError::AlertReceived(alert) => refused(*alert),
        other => other.to_string(),
    };
    (ProbeError::new(Reason::TlsHandshake, detail), None)
}

/// What a server means by the alert with which it ends the handshake.
fn refused(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::HandshakeFailure
        | AlertDescription::ProtocolVersion
        | AlertDescription::InsufficientSecurity => {
            format!(
                "the server takes nothing that is offered, or wants a certificate of its client: \
                 {OFFERED}"
            )
        }
        AlertDescription::NoApplicationProtocol => {
            "the server does not speak HTTP/1.1 here (ALPN)".to_owned()
        }
        AlertDescription::UnrecognisedName => {
            "the server does not know the name that it is asked for; 'tls.server_name' sets another"
                .to_owned()
        }
        AlertDescription::CertificateRequired
        | AlertDescription::BadCertificate
        | AlertDescription::AccessDenied => {
            format!("the server wants a certificate of its client ({alert:?})")
        }
        other => format!("the server ended it with the alert {other:?}"),
    }
}
