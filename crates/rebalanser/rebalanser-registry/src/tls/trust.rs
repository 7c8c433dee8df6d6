//! Loads TLS files, verifies servers, and explains handshake failures with their remedy.
//!
//! Start reading at [`config`].

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, kx_group};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError,
    RootCertStore, SignatureScheme,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

use super::unverified::Unverified;
use crate::Tls;

/// The supported key types, which also apply to CAs.
const KINDS: &str =
    "supported key types are ECDSA P-256, ECDSA P-384, RSA with at least 2048 bits, and Ed25519";

/// How much of a server's certificate is verified. Only PostgreSQL's `sslmode` selects less than `Name`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    Nothing,
    /// The chain and the validity period.
    Issuer,
    /// The host name too.
    Name,
}

/// The cryptography of every TLS client and server of this crate.
#[expect(
    deprecated,
    reason = "`ring` has no post-quantum algorithms, but deny.toml explains why it is kept"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    // A client sends a key only for the first group. The default is P-384, which is slow, and costs
    // a round trip with servers that do not offer it.
    Arc::new(CryptoProvider {
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1],
        ..ring::default_provider()
    })
}

/// Builds a client configuration from the current files. An error names the unusable file.
pub(crate) fn config(tls: &Tls) -> Result<ClientConfig, String> {
    config_with(tls, Check::Name)
}

/// Like [`config`], with the given verification.
pub(crate) fn config_with(tls: &Tls, check: Check) -> Result<ClientConfig, String> {
    let provider = provider();
    let verifier: Arc<dyn ServerCertVerifier> = match check {
        Check::Nothing => Arc::new(Unverified(provider.signature_verification_algorithms)),
        Check::Issuer | Check::Name => Arc::new(Verifier::new(tls, check)?),
    };

    #[expect(
        clippy::disallowed_methods,
        reason = "the registry is published without `net`"
    )]
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(verifier);

    let config = match (&tls.cert, &tls.key) {
        (None, None) => builder.with_no_client_auth(),
        (Some(cert), Some(key)) => {
            let chain = certificates(cert)?;
            let own = builder.with_client_auth_cert(chain, private(key)?);
            own.map_err(|error| match error {
                Error::InconsistentKeys(_) => format!(
                    "the key in {} does not match the certificate in {}",
                    key.display(),
                    cert.display()
                ),
                other => format!("cannot use {}: {other}; {KINDS}", key.display()),
            })?
        }
        (Some(cert), None) => {
            return Err(format!(
                "the certificate {} requires a private key; specify key, which may be the \
                     same file",
                cert.display()
            ));
        }
        (None, Some(key)) => {
            return Err(format!(
                "the key {} requires a certificate; specify cert, which may be the same file",
                key.display()
            ));
        }
    };
    Ok(config)
}

/// Reads all certificates of a PEM file; at least one.
pub(crate) fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let read = CertificateDer::pem_file_iter(file).and_then(Iterator::collect);
    let found: Vec<CertificateDer<'static>> = read.map_err(|error| unread(file, &error))?;
    if found.is_empty() {
        return Err(format!(
            "{} contains no certificate; expected PEM with a line -----BEGIN CERTIFICATE-----",
            file.display()
        ));
    }
    Ok(found)
}

/// Reads the private key of a PEM file.
pub(crate) fn private(file: &Path) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_file(file).map_err(|error| match error {
        pem::Error::NoItemsFound => format!(
            "{0} contains no usable private key; convert it to unencrypted PEM with \
                 `openssl pkey -in {0}`",
            file.display()
        ),
        other => unread(file, &other),
    })
}

fn unread(file: &Path, error: &pem::Error) -> String {
    match error {
        pem::Error::Io(error) => format!("cannot read {}: {error}", file.display()),
        other => format!("{} is not a valid PEM file: {other}", file.display()),
    }
}

/// Wraps rustls' verifier to explain its errors, with one exception: a server's own certificate is
/// trusted if it is in `cacert`, even if it is marked as a CA, as by `openssl req -x509`.
#[derive(Debug)]
struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    given: Vec<CertificateDer<'static>>,
    /// The source of the CA certificates, for error messages.
    place: String,
    check: Check,
}

/// The reason why a server's certificate was rejected.
#[derive(Debug)]
struct Fault(String);

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Fault {}

impl Verifier {
    fn new(tls: &Tls, check: Check) -> Result<Self, String> {
        let (given, place) = match &tls.cacert {
            Some(file) => (certificates(file)?, file.display().to_string()),
            None => {
                let place = "the system's trust store".to_owned();
                (rustls_native_certs::load_native_certs().certs, place)
            }
        };

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(given.iter().cloned());
        if roots.is_empty() {
            return Err(format!(
                "no CA certificate found in {place}; set cacert to the CA that issued the \
                     servers' certificates"
            ));
        }

        let provider = provider();
        let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
        Ok(Self {
            usual: usual.build().map_err(|error| format!("{place}: {error}"))?,
            given: tls.cacert.as_ref().map_or_else(Vec::new, |_| given),
            place,
            check,
        })
    }

    /// Checks the validity period and name of a certificate that is itself in `cacert`.
    fn own_fault(
        &self,
        leaf: &CertificateDer<'_>,
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Option<CertificateError> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let Ok((_, cert)) = X509Certificate::from_der(leaf) else {
            return Some(CertificateError::BadEncoding);
        };
        if cert.validity.not_after.timestamp() < now {
            return Some(CertificateError::Expired);
        }
        if cert.validity.not_before.timestamp() > now {
            return Some(CertificateError::NotValidYet);
        }
        let named =
            ParsedCertificate::try_from(leaf).and_then(|cert| verify_server_name(&cert, name));
        named.is_err().then_some(CertificateError::NotValidForName)
    }

    fn explain(&self, error: &CertificateError, leaf: &CertificateDer<'_>, host: &str) -> String {
        let Ok((_, cert)) = X509Certificate::from_der(leaf) else {
            return "cannot parse the server's certificate".to_owned();
        };

        // This includes the version 1 certificates that `openssl x509 -req` creates without
        // -extfile.
        let names = names(&cert);
        if names.is_empty() && (self.check == Check::Name || cert.version.0 == 0) {
            return format!(
                "the server's certificate lists no host names; issue one with a \
                     subjectAltName for {host}"
            );
        }

        match error {
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                format!(
                    "the server's certificate is valid for {}, not for {host}; connect \
                         with one of those names, or issue a certificate that includes {host}",
                    names.join(", ")
                )
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                format!(
                    "the server's certificate expired on {}",
                    cert.validity.not_after
                )
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => format!(
                "the server's certificate is not valid before {}; check this machine's clock",
                cert.validity.not_before
            ),
            CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
                "the server's certificate was issued by {:?}, but no CA with that name \
                     and key is in {}; set cacert to the issuing CA",
                cert.issuer().to_string(),
                self.place
            ),
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                format!("the server's certificate uses an unsupported signature algorithm; {KINDS}")
            }
            _ if cert.is_ca() => {
                "the server's certificate is a CA certificate (CA:TRUE); set cacert to \
                     that certificate, or issue a server certificate"
                    .to_owned()
            }
            other => format!("the server's certificate is invalid: {other}"),
        }
    }
}

fn names(cert: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = cert.subject_alternative_name() else {
        return Vec::new();
    };
    let name = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(std::net::IpAddr::from),
            _ => <[u8; 16]>::try_from(*bytes)
                .ok()
                .map(std::net::IpAddr::from),
        }
        .map(|address| address.to_string()),
        _ => None,
    };
    extension
        .value
        .general_names
        .iter()
        .filter_map(name)
        .collect()
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        staple: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let fault = if self.given.iter().any(|given| given == leaf) {
            self.own_fault(leaf, name, now)
        } else {
            let usual = &self.usual;
            match usual.verify_server_cert(leaf, rest, name, staple, now) {
                Err(Error::InvalidCertificate(why)) => Some(why),
                other => return other,
            }
        };

        // The name is checked last, so its error implies that everything else is valid.
        let is_tolerated = |fault: &CertificateError| {
            use CertificateError::{NotValidForName, NotValidForNameContext};
            self.check == Check::Issuer
                && matches!(fault, NotValidForName | NotValidForNameContext { .. })
        };
        let Some(fault) = fault.filter(|fault| !is_tolerated(fault)) else {
            return Ok(ServerCertVerified::assertion());
        };

        let fault = Fault(self.explain(&fault, leaf, &name.to_str()));
        let other = CertificateError::Other(OtherError(Arc::new(fault)));
        Err(Error::InvalidCertificate(other))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// The name that the certificate of `HOST:PORT` must contain.
pub(crate) fn server_name(server: &str) -> Result<ServerName<'static>, String> {
    let host = server.rsplit_once(':').map_or("", |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(host.to_owned())
        .map_err(|_| format!("{host:?} is not a valid name for a certificate"))
}

/// Why the handshake failed, or `None` if the error is not a TLS error.
///
/// `plain` is the scheme to suggest for a server without TLS, such as `etcd://`.
pub(crate) fn explain(error: &std::io::Error, tls: &Tls, plain: &str) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    Some(match error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(fault))) => fault.to_string(),
        Error::AlertReceived(alert) => refused(*alert, tls),
        Error::InvalidMessage(_) => {
            format!("the server does not use TLS; use {plain} to connect without TLS")
        }
        other => other.to_string(),
    })
}

/// Explains an alert with which the server rejected this client.
fn refused(alert: AlertDescription, tls: &Tls) -> String {
    use AlertDescription as A;
    let of_certificate = matches!(
        alert,
        A::BadCertificate
            | A::CertificateRequired
            | A::CertificateExpired
            | A::CertificateRevoked
            | A::CertificateUnknown
            | A::UnsupportedCertificate
            | A::UnknownCA
            | A::AccessDenied
    );

    match &tls.cert {
        None if of_certificate => {
            "the server requires a client certificate; specify cert and key".to_owned()
        }
        Some(cert) if of_certificate => format!(
            "the server rejected the certificate in {} ({alert:?}); it must be issued by \
                 a CA that the server trusts, be currently valid, and allow client \
                 authentication",
            cert.display()
        ),
        _ => format!("the server rejected the connection: {alert:?}"),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use rustls::{ClientConnection, HandshakeKind};
    use testkit::fixtures::{Authority, serve_https};

    use super::*;

    #[test]
    fn a_server_that_offers_only_x25519_needs_no_further_round_trip() {
        let authority = Authority::default();
        let server = authority.leaf(|_| {}).config_with_group(kx_group::X25519);
        let mut socket = TcpStream::connect(serve_https(server)).unwrap();
        let tls = Tls {
            cacert: Some(authority.file.path().into()),
            ..Tls::default()
        };
        let client = Arc::new(config(&tls).unwrap());
        let name = ServerName::try_from("shop.test").unwrap();

        let mut connection = ClientConnection::new(client, name).unwrap();
        connection.complete_io(&mut socket).unwrap();

        assert_eq!(connection.handshake_kind(), Some(HandshakeKind::Full));
    }
}
