//! The details of checks and statuses that other code reads.
//!
//! A detail is stored and replicated as text, and nodes of every release exchange it. The phrases in this file
//! are therefore a format, and must not be reworded. Code that acts on a detail matches a [`Detail`].

use std::fmt;

const EXPECTED: &str = "expected ";
const NO_MATCH: &str = "no match of ";
const FORBIDDEN_MATCH: &str = "the body matches ";
const NO_LIVE_NODE: &str = "no live node in zone ";
const REGISTERED: &str = "is registered";
const TRACE_ID: &str = "trace id ";
const BEFORE_ADVICE: &str = "; ";
/// The headings of a [`ByZone`], in the order of its fields.
const HEADINGS: [&str; 4] = [
    "down from ",
    "unconfirmed from ",
    "up from ",
    "no data from ",
];

/// The meaning of a detail. `Display` writes the stored text, and [`Self::parse`] reads it.
///
/// The last text of a variant includes whatever was appended to the detail, such as a trace id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail<'a> {
    /// What the response should have been, as in `expected 200-299`.
    Expected(&'a str),
    /// A required pattern that the response lacks.
    NoMatch(&'a str),
    /// A forbidden pattern that the body matches.
    ForbiddenMatch(&'a str),
    /// Pings without a reply, as in `2 of 3 packets to 10.0.0.9 lost`.
    LostPackets {
        lost: usize,
        sent: usize,
        /// The text after the numbers, such as `to 10.0.0.9 lost`.
        rest: &'a str,
    },
    /// A domain that is registered, as in `example.org is registered`.
    Registered {
        domain: &'a str,
        /// Any further text, with its leading space or punctuation.
        rest: &'a str,
    },
    /// The states of a target that is checked from each zone.
    ByZone(ByZone<'a>),
    /// The zones of a target, none of which has a live node.
    NoLiveNode(&'a str),
    /// The W3C trace id of a failed check. It may also end another detail; see [`Self::trace_id`].
    TraceId(u128),
    /// Text that only people read.
    Other(&'a str),
}

impl<'a> Detail<'a> {
    /// Reads a stored detail. Text in no known form is [`Self::Other`].
    #[must_use]
    pub fn parse(text: &'a str) -> Self {
        (text.strip_prefix(EXPECTED).map(Self::Expected))
            .or_else(|| text.strip_prefix(NO_MATCH).map(Self::NoMatch))
            .or_else(|| text.strip_prefix(FORBIDDEN_MATCH).map(Self::ForbiddenMatch))
            .or_else(|| text.strip_prefix(NO_LIVE_NODE).map(Self::NoLiveNode))
            .or_else(|| parse_id(text.strip_prefix(TRACE_ID)?).map(Self::TraceId))
            .or_else(|| ByZone::parse(text).map(Self::ByZone))
            .or_else(|| Self::parse_registered(text))
            .or_else(|| Self::parse_lost_packets(text))
            .unwrap_or(Self::Other(text))
    }

    /// The trace id at the end of a stored detail of any form.
    #[must_use]
    pub fn trace_id(text: &str) -> Option<u128> {
        let (_, id) = text.rsplit_once(TRACE_ID)?;
        parse_id(id)
    }

    /// The text of a detail that has advice after its finding.
    #[must_use]
    pub fn join_advice(finding: &str, advice: &str) -> String {
        format!("{finding}{BEFORE_ADVICE}{advice}")
    }

    /// Splits a detail into its finding and the advice after it, which may be empty.
    #[must_use]
    pub fn split_advice(text: &str) -> (&str, &str) {
        text.split_once(BEFORE_ADVICE).unwrap_or((text, ""))
    }

    fn parse_registered(text: &'a str) -> Option<Self> {
        let (domain, rest) = text.split_once(' ')?;
        let rest = rest.strip_prefix(REGISTERED)?;
        Some(Self::Registered { domain, rest })
    }

    fn parse_lost_packets(text: &'a str) -> Option<Self> {
        let (lost, rest) = text.split_once(" of ")?;
        let (sent, rest) = rest.split_once(" packets ")?;
        Some(Self::LostPackets {
            lost: lost.parse().ok()?,
            sent: sent.parse().ok()?,
            rest,
        })
    }
}

fn parse_id(hex: &str) -> Option<u128> {
    u128::from_str_radix(hex, 16)
        .ok()
        .filter(|_| hex.len() == 32)
}

impl fmt::Display for Detail<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expected(what) => write!(f, "{EXPECTED}{what}"),
            Self::NoMatch(pattern) => write!(f, "{NO_MATCH}{pattern}"),
            Self::ForbiddenMatch(pattern) => write!(f, "{FORBIDDEN_MATCH}{pattern}"),
            Self::LostPackets { lost, sent, rest } => write!(f, "{lost} of {sent} packets {rest}"),
            Self::Registered { domain, rest } => write!(f, "{domain} {REGISTERED}{rest}"),
            Self::ByZone(zones) => write!(f, "{zones}"),
            Self::NoLiveNode(zones) => write!(f, "{NO_LIVE_NODE}{zones}"),
            Self::TraceId(id) => write!(f, "{TRACE_ID}{id:032x}"),
            Self::Other(text) => f.write_str(text),
        }
    }
}

/// Advice in the failure of a check or a delivery that names a TLS setting. A form gives its own
/// instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsAdvice {
    /// No CA file can make the certificate valid.
    SkipVerification,
    /// The system does not trust the certificate's CA.
    AddToCaFile,
    /// The configured CA file lacks the certificate's CA.
    NotInCaFile,
    /// A mail server does not offer STARTTLS.
    DisableEncryption,
}

impl TlsAdvice {
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::SkipVerification => "set 'tls.verify: false' to accept any certificate",
            Self::AddToCaFile => "to trust it, add its certificate to 'tls.ca_file'",
            Self::NotInCaFile => "'tls.ca_file' does not contain that certificate",
            Self::DisableEncryption => {
                "if the connection needs no encryption, set `tls: none` in 'mail'"
            }
        }
    }

    /// Reads the advice of a detail, to which other text may have been appended.
    #[must_use]
    pub fn find_in(advice: &str) -> Option<Self> {
        let all = [
            Self::SkipVerification,
            Self::AddToCaFile,
            Self::NotInCaFile,
            Self::DisableEncryption,
        ];
        all.into_iter().find(|known| advice.contains(known.text()))
    }
}

/// The list of zones for each state, as in `down from ap (refused), up from eu, us`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByZone<'a> {
    /// The zones from which the target is down, each with its reason.
    pub down: Option<&'a str>,
    /// The zones in which too few nodes could confirm a failure.
    pub unconfirmed: Option<&'a str>,
    pub up: Option<&'a str>,
    /// The zones without a recent result.
    pub no_data: Option<&'a str>,
}

impl<'a> ByZone<'a> {
    /// Whether the target fails from any zone, with or without a confirmation.
    #[must_use]
    pub const fn has_failure(&self) -> bool {
        self.down.is_some() || self.unconfirmed.is_some()
    }

    /// Takes the lists from the end, because only the next heading shows where a list ends.
    fn parse(mut text: &'a str) -> Option<Self> {
        let mut lists = [None; 4];
        for (at, heading) in HEADINGS.into_iter().enumerate().rev() {
            if let Some(list) = text.strip_prefix(heading) {
                lists[at] = Some(list);
                let [down, unconfirmed, up, no_data] = lists;
                return Some(Self {
                    down,
                    unconfirmed,
                    up,
                    no_data,
                });
            }
            if let Some((before, list)) = text.rsplit_once(&format!(", {heading}")) {
                lists[at] = Some(list);
                text = before;
            }
        }
        None
    }
}

impl fmt::Display for ByZone<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lists = [self.down, self.unconfirmed, self.up, self.no_data];
        let mut separator = "";
        for (heading, list) in HEADINGS.into_iter().zip(lists) {
            if let Some(list) = list {
                write!(f, "{separator}{heading}{list}")?;
                separator = ", ";
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: u128 = 0x0bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736;

    #[test]
    fn details_round_trip_through_the_text_that_releases_have_stored() {
        let lost = Detail::LostPackets {
            lost: 2,
            sent: 3,
            rest: "to ::1 lost",
        };
        let registered = Detail::Registered {
            domain: "example.org",
            rest: "; the expiry date is the registrar's",
        };
        let zones = Detail::ByZone(ByZone {
            down: Some("ap (refused), af (reset)"),
            unconfirmed: Some("sa"),
            up: Some("eu, us"),
            no_data: Some("au"),
        });
        for (detail, text) in [
            (Detail::Expected("200-299"), "expected 200-299"),
            (Detail::NoMatch("ok"), "no match of ok"),
            (Detail::ForbiddenMatch("error"), "the body matches error"),
            (lost, "2 of 3 packets to ::1 lost"),
            (
                registered,
                "example.org is registered; the expiry date is the registrar's",
            ),
            (
                zones,
                "down from ap (refused), af (reset), unconfirmed from sa, up from eu, us, \
                 no data from au",
            ),
            (Detail::NoLiveNode("a or b"), "no live node in zone a or b"),
            (
                Detail::TraceId(ID),
                "trace id 0bf92f3577b34da6a3ce929d0e0e4736",
            ),
            (Detail::Other("10.0.0.9:80"), "10.0.0.9:80"),
        ] {
            assert_eq!(detail.to_string(), text);
            assert_eq!(Detail::parse(text), detail);
        }
    }

    #[test]
    fn every_combination_of_zone_states_round_trips() {
        for present in 1..16 {
            let list = |bit: u8, names| (present & bit != 0).then_some(names);
            let detail = Detail::ByZone(ByZone {
                down: list(1, "up (refused)"),
                unconfirmed: list(2, "down, b"),
                up: list(4, "c, up"),
                no_data: list(8, "d"),
            });
            assert_eq!(Detail::parse(&detail.to_string()), detail);
        }
    }

    #[test]
    fn a_phrase_within_other_text_has_no_meaning() {
        for text in [
            "",
            "step 'login': expected 200-299",
            "the job said: down from ap, no data from us",
            "the domain example.org is registered",
            "some of the packets were lost",
        ] {
            assert_eq!(Detail::parse(text), Detail::Other(text));
        }
    }

    #[test]
    fn advice_is_read_as_it_was_written() {
        let text = Detail::join_advice("CN=a is self-signed", TlsAdvice::AddToCaFile.text());
        let text = format!("{text}; {}", Detail::TraceId(ID));

        let (finding, advice) = Detail::split_advice(&text);
        assert_eq!(finding, "CN=a is self-signed");
        assert_eq!(TlsAdvice::find_in(advice), Some(TlsAdvice::AddToCaFile));
    }

    #[test]
    fn a_trace_id_is_found_at_the_end_of_any_detail() {
        let text = format!("10.0.0.9:80; {}", Detail::TraceId(ID));
        assert_eq!(Detail::trace_id(&text), Some(ID));
        assert_eq!(Detail::trace_id("no trace id 17"), None);
    }
}
