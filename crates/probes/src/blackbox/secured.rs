//! TLS as a module wants it, and what the exporter tells of it.

use net::connect::Socket;
use net::tls::{Alpn, TlsOptions, TlsTarget};
use rustls::crypto::ring;
use rustls::pki_types::ServerName;
use rustls::{ProtocolVersion, SupportedCipherSuite};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::X509Name;

use super::Probing;
use super::modules::TlsModule;

/// What the exporter prints where nothing was verified: the year 1.
const NEVER: f64 = -62_135_596_800.0;

impl Probing<'_> {
    /// The settings to speak TLS with `host`, or the reason why there are none.
    pub(crate) fn secure(
        &self,
        tls: &TlsModule,
        host: &str,
        speech: Alpn,
    ) -> Result<TlsTarget, String> {
        let read =
            |path: &str| std::fs::read(path).map_err(|error| format!("file {path}: {error}"));
        let ca = match &*tls.ca_file {
            "" => None,
            path => Some(read(path)?),
        };
        let client = match &tls.client {
            Some((certificate, key)) => Some((read(certificate)?, read(key)?)),
            None => None,
        };
        let name = if tls.server_name.is_empty() {
            host
        } else {
            &tls.server_name
        };
        let name = name.trim_matches(['[', ']']).trim_end_matches('.');
        let name = ServerName::try_from(name.to_owned());
        Ok(TlsTarget {
            setup: self.shared.tls.of(TlsOptions {
                ca,
                client,
                verify: !tls.skips_verification,
                speech,
            })?,
            name: name
                .map_err(|_| "the server's name is none that a certificate has".to_owned())?,
            valid_for: None,
            min_version: None,
        })
    }

    /// Notes what `socket` shows of its certificate, if it speaks TLS.
    pub(crate) fn certified(&self, socket: &Socket, is_verified: bool) {
        let Socket::Tls(stream) = socket else { return };
        let gauges = &self.gauges;
        let (_, session) = stream.get_ref();
        let version = match session.protocol_version() {
            Some(ProtocolVersion::TLSv1_3) => "TLS 1.3",
            Some(ProtocolVersion::TLSv1_2) => "TLS 1.2",
            _ => "unknown",
        };
        gauges.label("probe_tls_version_info", &[("version", version)], 1.0);
        let shown = session.peer_certificates().unwrap_or_default();
        let parsed = shown
            .iter()
            .filter_map(|der| X509Certificate::from_der(der).ok());
        let ends = parsed.map(|(_, certificate)| certificate.validity().not_after.timestamp());
        let Some(earliest) = ends.min() else { return };
        #[expect(
            clippy::cast_precision_loss,
            reason = "seconds are exact for 285 million years"
        )]
        let earliest = earliest as f64;
        gauges.set("probe_ssl_earliest_cert_expiry", earliest);
        let chain = if is_verified { earliest } else { NEVER };
        gauges.set("probe_ssl_last_chain_expiry_timestamp_seconds", chain);
        if let Some(der) = shown.first()
            && let Ok((_, leaf)) = X509Certificate::from_der(der)
        {
            let names = leaf.subject_alternative_name().ok().flatten();
            let names = names.map_or_else(Vec::new, |names| {
                let names = names.value.general_names.iter();
                let names = names.filter_map(|name| match name {
                    GeneralName::DNSName(name) => Some(*name),
                    _ => None,
                });
                names.collect()
            });
            let labels = [
                ("fingerprint_sha256", &*sha256(der)),
                ("issuer", &*written(leaf.issuer())),
                ("subject", &*written(leaf.subject())),
                ("subjectalternative", &*names.join(",")),
            ];
            gauges.label("probe_ssl_last_chain_info", &labels, 1.0);
        }
    }
}

fn sha256(bytes: &[u8]) -> String {
    let hash = match ring::cipher_suite::TLS13_AES_128_GCM_SHA256 {
        SupportedCipherSuite::Tls13(suite) => suite.common.hash_provider.hash(bytes),
        SupportedCipherSuite::Tls12(suite) => suite.common.hash_provider.hash(bytes),
    };
    hash.as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// A name as RFC 2253 writes it: the last part first.
fn written(name: &X509Name<'_>) -> String {
    const SHORT: [(&str, &str); 9] = [
        ("2.5.4.3", "CN"),
        ("2.5.4.5", "SERIALNUMBER"),
        ("2.5.4.6", "C"),
        ("2.5.4.7", "L"),
        ("2.5.4.8", "ST"),
        ("2.5.4.9", "STREET"),
        ("2.5.4.10", "O"),
        ("2.5.4.11", "OU"),
        ("2.5.4.17", "POSTALCODE"),
    ];
    let mut parts: Vec<String> = name
        .iter_attributes()
        .map(|attribute| {
            let id = attribute.attr_type().to_id_string();
            let short = SHORT.iter().find(|(known, _)| *known == id);
            let value = attribute.as_str().unwrap_or_default();
            let mut escaped = String::new();
            for (at, c) in value.char_indices() {
                let is_edge =
                    (at == 0 && matches!(c, ' ' | '#')) || (at + 1 == value.len() && c == ' ');
                if is_edge || ",+\"\\<>;".contains(c) {
                    escaped.push('\\');
                }
                escaped.push(c);
            }
            format!("{}={escaped}", short.map_or(&*id, |(_, short)| short))
        })
        .collect();
    parts.reverse();
    parts.join(",")
}
