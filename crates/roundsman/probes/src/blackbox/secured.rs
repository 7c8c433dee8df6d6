//! The TLS settings of a module, and the exporter's TLS metrics.

use config_reader::secret::read_bounded;
use data_encoding::HEXLOWER;
use net::{Alpn, Socket, TlsOptions, TlsTarget, TlsVersion, Trace};
use rustls::SupportedCipherSuite;
use rustls::crypto::ring;
use rustls::pki_types::ServerName;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::X509Name;

use super::Probing;
use super::modules::{SecretText, TlsModule};

/// The exporter's value for an unverified chain: Go's zero time, the year 1.
const NEVER: f64 = -62_135_596_800.0;
const PEM_MAX: u64 = 16 << 20;

impl Probing<'_> {
    /// The settings for a TLS connection to `host`.
    pub(crate) fn secure(
        &self,
        tls: &TlsModule,
        host: &str,
        alpn: Alpn,
    ) -> Result<TlsTarget, String> {
        match &*tls.server_name {
            "" => self.secure_as(tls, host, alpn),
            name => self.secure_as(tls, name, alpn),
        }
    }

    /// Like [`Self::secure`], but `name` overrides the module's `server_name`.
    pub(crate) fn secure_as(
        &self,
        tls: &TlsModule,
        name: &str,
        alpn: Alpn,
    ) -> Result<TlsTarget, String> {
        if tls.min_version.is_none() && tls.max_version.is_some_and(|max| max < TlsVersion::V1_2) {
            return Err(
                "'max_version' is below the default minimum, TLS12; set 'min_version'".into(),
            );
        }

        // Renegotiation exists only up to TLS 1.2, and that limit selects OpenSSL.
        let newest = if self.renegotiates {
            TlsVersion::V1_2
        } else {
            TlsVersion::V1_3
        };
        let max_version = Some(tls.max_version.unwrap_or(newest).min(newest));

        let read = |pem: &SecretText| match pem {
            SecretText::Written(text) => Ok(text.expose().as_bytes().to_vec()),
            SecretText::File(path) => read_bounded(path, PEM_MAX).map_err(|it| it.to_string()),
        };
        let ca = tls.ca.as_ref().map(read).transpose()?;
        let client = match (&tls.certificate, &tls.key) {
            (Some(certificate), Some(key)) => Some((read(certificate)?, read(key)?)),
            (None, None) => None,
            _ => return Err("'tls_config' needs both a client certificate and its key".into()),
        };

        let name = name.trim_matches(['[', ']']).trim_end_matches('.');
        let name = ServerName::try_from(name.to_owned());
        Ok(TlsTarget {
            setup: self.shared.tls.get(TlsOptions {
                ca,
                client,
                verify: !tls.skips_verification,
                max_version,
                ..TlsOptions::new(alpn)
            })?,
            name: name
                .map_err(|_| "the server name is not a valid host name or IP address".to_owned())?,
            host: None,
            valid_for: None,
            // Unlike a target's "1.2", the exporter's TLS12 does not restrict cipher suites.
            min_version: tls.min_version.filter(|min| *min != TlsVersion::V1_2),
        })
    }

    /// Records the version, cipher suite and certificate metrics of a TLS connection.
    pub(crate) fn certified(&self, socket: &Socket, trace: &Trace, tls: &TlsModule) {
        let Socket::Tls(stream) = socket else { return };
        let gauges = &self.gauges;
        let version = stream.version().to_string();
        let cipher = stream.cipher();
        gauges.label("probe_tls_version_info", &[("version", &version)], 1.0);
        gauges.label("probe_tls_cipher_info", &[("cipher", &cipher)], 1.0);

        let certificates = stream.peer_certificates();
        let parsed = certificates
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

        // A server may also send certificates that the verified chain does not need.
        let verified = trace
            .outcome(Ok(()))
            .cert_expiry
            .filter(|_| !tls.skips_verification);
        #[expect(clippy::cast_precision_loss, reason = "Unix times are below 2^53")]
        let chain = verified.map_or(NEVER, |expiry| (expiry.0 / 1_000) as f64);
        gauges.set("probe_ssl_last_chain_expiry_timestamp_seconds", chain);

        if let Some(der) = certificates.first()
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
            let serial = leaf.raw_serial();
            let serial = &serial[serial.iter().take_while(|byte| **byte == 0).count()..];
            let labels = [
                ("fingerprint_sha256", &*sha256(der)),
                ("issuer", &*distinguished_name(leaf.issuer())),
                ("serialnumber", &*HEXLOWER.encode(serial)),
                ("subject", &*distinguished_name(leaf.subject())),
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
    HEXLOWER.encode(hash.as_ref())
}

/// Formats a name according to RFC 2253, with the last attribute first.
fn distinguished_name(name: &X509Name<'_>) -> String {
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
