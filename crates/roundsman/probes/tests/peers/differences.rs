//! The known differences between roundsman and other clients, with their reasons.

/// A group of servers for which the result differs.
#[derive(Debug)]
pub(crate) struct Difference {
    /// The prefix of the servers' names.
    servers: &'static str,
    /// The client that disagrees.
    peer: &'static str,
    /// `status`, `body`, or both if empty.
    what: &'static str,
    /// roundsman's result.
    passed: bool,
    #[expect(dead_code, reason = "documentation, printed if the entry is unused")]
    why: &'static str,
}

impl Difference {
    pub(crate) fn fits(&self, name: &str, peer: &str, what: &str, passed: bool) -> bool {
        name.starts_with(self.servers)
            && self.peer == peer
            && (self.what.is_empty() || self.what == what)
            && self.passed == passed
    }
}

const CURL: &str = "curl";
const EXPORTER: &str = "blackbox_exporter";

const fn row(
    servers: &'static str,
    peer: &'static str,
    what: &'static str,
    passed: bool,
    why: &'static str,
) -> Difference {
    Difference {
        servers,
        peer,
        what,
        passed,
        why,
    }
}

const ONE_HEADER: &str = "a malformed header is ignored, as in browsers";
const ADDRESS: &str = "URLs allow this address syntax; the exporter resolves it as a name";

#[rustfmt::skip]
pub(crate) const DIFFERENCES: &[Difference] = &[
    row("framing length as a list", EXPORTER, "", true,
        "the same length several times is one length (RFC 9112, section 6.3)"),
    row("framing empty length", CURL, "", true, "an empty header is ignored"),
    row("framing gzip", EXPORTER, "body", true, "patterns match the decompressed body"),
    row("framing gzip that is none", CURL, "", true,
        "a body without a gzip header is read as it is"),
    row("head space before the first name", CURL, "", true, ONE_HEADER),
    row("head space before the first name", EXPORTER, "", true, ONE_HEADER),
    row("head no colon", CURL, "", true, ONE_HEADER),
    row("head no colon", EXPORTER, "", true, ONE_HEADER),
    row("head a zero", CURL, "", true, ONE_HEADER),
    row("start lower case", CURL, "", false,
        "the protocol name is case-sensitive (RFC 9112, section 2.3)"),
    row("start version 1.2", CURL, "", true, "it is read as HTTP/1.1 (RFC 9110, section 2.5)"),
    row("start version 2", CURL, "", false, "HTTP/2 has no status line"),
    row("cookie for https", CURL, "", false, "curl makes an exception for loopback"),
    row("name 127.1", EXPORTER, "", true, ADDRESS),
    row("name 2130706433", EXPORTER, "", true, ADDRESS),
    row("name 0x7f.1", EXPORTER, "", true, ADDRESS),
    row("name first-refuses.test", EXPORTER, "", true, "the exporter tries one address"),
];

/// Server name prefixes and metrics for which `/probe` differs from the exporter.
pub(crate) const METRICS: &[(&str, &str)] = &[
    // The exporter omits the expiry of a certificate that it rejects.
    ("certificate", "probe_ssl_earliest_cert_expiry"),
    // Only newer releases of the exporter have these metrics.
    ("certificate", "probe_tls_cipher_info"),
    ("", "probe_timeout_seconds"),
    // It is read as HTTP/1.1.
    ("start version 1.2", "probe_http_version"),
];
