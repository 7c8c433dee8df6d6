//! Where roundsman judges otherwise than others do, and why.

/// Servers whose verdict differs.
#[derive(Debug)]
pub(crate) struct Difference {
    /// How their names begin.
    servers: &'static str,
    /// Who says otherwise.
    peer: &'static str,
    /// `status`, `body`, or both if empty.
    what: &'static str,
    /// What roundsman says.
    passed: bool,
    /// For whoever reads this.
    #[expect(
        dead_code,
        reason = "read by people, and printed with a row that nothing needs"
    )]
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

const ENOUGH: &str = "only the status was asked for, and it came";
const ONE_HEADER: &str = "one broken header is left out, as browsers do; the page is there";
const ADDRESS: &str = "URLs may write an address so; the exporter asks for it as a name";

pub(crate) const DIFFERENCES: &[Difference] = &[
    row(
        "framing length as a list",
        EXPORTER,
        "",
        true,
        "the same length several times is one length (RFC 9112, section 6.3)",
    ),
    row(
        "framing empty length",
        CURL,
        "",
        true,
        "a header left empty says nothing",
    ),
    row(
        "framing empty length, Reset",
        EXPORTER,
        "status",
        true,
        ENOUGH,
    ),
    row("framing nothing, Reset", CURL, "status", true, ENOUGH),
    row("framing nothing, Reset", EXPORTER, "status", true, ENOUGH),
    row(
        "framing gzip",
        EXPORTER,
        "body",
        true,
        "patterns see the page, not how it was packed",
    ),
    row(
        "framing gzip that is none",
        CURL,
        "",
        true,
        "what can be read as it is was not packed",
    ),
    row(
        "head space before the first name",
        CURL,
        "",
        true,
        ONE_HEADER,
    ),
    row(
        "head space before the first name",
        EXPORTER,
        "",
        true,
        ONE_HEADER,
    ),
    row("head no colon", CURL, "", true, ONE_HEADER),
    row("head no colon", EXPORTER, "", true, ONE_HEADER),
    row("head a zero", CURL, "", true, ONE_HEADER),
    row(
        "start lower case",
        CURL,
        "",
        false,
        "HTTP is written in capitals (RFC 9112, section 2.3)",
    ),
    row(
        "start version 1.2",
        CURL,
        "",
        true,
        "it is read as HTTP/1.1 (RFC 9110, section 2.5)",
    ),
    row(
        "start version 2",
        CURL,
        "",
        false,
        "HTTP/2 does not come in lines",
    ),
    row(
        "cookie for https",
        CURL,
        "",
        false,
        "curl makes an exception for loopback",
    ),
    row("name 127.1", EXPORTER, "", true, ADDRESS),
    row("name 2130706433", EXPORTER, "", true, ADDRESS),
    row("name 0x7f.1", EXPORTER, "", true, ADDRESS),
    row(
        "name first-refuses.test",
        EXPORTER,
        "",
        true,
        "the exporter tries one address",
    ),
];

/// Servers of which `/probe` measures something that the exporter measures otherwise.
pub(crate) const FIGURES: &[(&str, &str)] = &[
    // The exporter says nothing where it refuses a certificate, and alerts on its end fall silent.
    ("certificate", "probe_ssl_earliest_cert_expiry"),
    // It is read as HTTP/1.1.
    ("start version 1.2", "probe_http_version"),
];
