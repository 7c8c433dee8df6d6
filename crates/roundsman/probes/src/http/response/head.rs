//! Validates the head of a response and reads its framing headers.

use httparse::{Header, ParserConfig};
use model::Reason;
use net::ProbeError;

/// The headers that determine where a response ends.
pub(super) struct Framing {
    /// An invalid length is an error only if the length is used.
    pub(super) length: Result<Option<u64>, ProbeError>,
    /// Whether there is a transfer encoding, which overrides the length.
    pub(super) encoded: bool,
    pub(super) chunked: bool,
    close: bool,
    keep_alive: bool,
}

impl Framing {
    pub(super) fn of(headers: &[Header<'_>]) -> Self {
        let mut framing = Self {
            length: Ok(None),
            encoded: false,
            chunked: false,
            close: false,
            keep_alive: false,
        };

        for header in headers {
            // Comparing lengths first skips most headers cheaply.
            match header.name.len() {
                14 if header.name.eq_ignore_ascii_case("content-length") => {
                    framing.length = framing
                        .length
                        .and_then(|before| length(before, header.value));
                }
                17 if header.name.eq_ignore_ascii_case("transfer-encoding") => {
                    framing.encoded = true;
                    let last = header.value.rsplit(|&b| b == b',').next();
                    framing.chunked = last.is_some_and(|l| is(l, b"chunked"));
                }
                10 if header.name.eq_ignore_ascii_case("connection") => {
                    for token in header.value.split(|&b| b == b',') {
                        framing.close |= is(token, b"close");
                        framing.keep_alive |= is(token, b"keep-alive");
                    }
                }
                _ => {}
            }
        }
        framing
    }

    pub(super) const fn persistent(&self, is_1_1: bool) -> bool {
        !self.close && (is_1_1 || self.keep_alive) && self.length.is_ok()
    }
}

/// Parts of the content types of events, live media and watches.
const STREAM_TYPES: [&str; 17] = [
    "text/event-stream",
    "multipart/x-mixed-replace",
    "audio/",
    "video/",
    "application/ogg",
    "ndjson",
    "jsonl",
    "json-stream",
    "application/json-seq",
    "stream+json",
    "stream=watch",
    "application/grpc",
    "application/connect+",
    "application/vnd.amazon.eventstream",
    "application/vnd.docker.raw-stream",
    "application/vnd.docker.multiplexed-stream",
    "mjpeg",
];

/// Whether responses with this content type usually do not end.
pub(super) fn has_stream_type(headers: &[Header<'_>]) -> bool {
    let mut types = headers
        .iter()
        .filter(|it| it.name.eq_ignore_ascii_case("content-type"));
    types.any(|header| {
        let value = String::from_utf8_lossy(header.value).to_ascii_lowercase();
        STREAM_TYPES.iter().any(|it| value.contains(it))
    })
}

/// Parses one Content-Length header. Repeated values must be equal.
fn length(mut before: Option<u64>, value: &[u8]) -> Result<Option<u64>, ProbeError> {
    if value.trim_ascii().is_empty() {
        // Browsers also ignore an empty value.
        return Ok(before);
    }
    for part in value.split(|&b| b == b',') {
        let part = part.trim_ascii();
        let is_number = !part.is_empty() && part.iter().all(u8::is_ascii_digit);
        let text = std::str::from_utf8(part).ok().filter(|_| is_number);
        let Some(length) = text.and_then(|text| text.parse().ok()) else {
            return Err(not_http("Content-Length is not a number"));
        };
        if before.is_some_and(|before| before != length) {
            return Err(not_http("conflicting Content-Length values"));
        }
        before = Some(length);
    }
    Ok(before)
}

fn is(token: &[u8], expected: &[u8]) -> bool {
    token.trim_ascii().eq_ignore_ascii_case(expected)
}

/// Rejects other protocols at their first bytes instead of waiting for a complete head.
pub(super) fn check_beginning(before: &[u8], now: &[u8]) -> Result<(), ProbeError> {
    const BEGINNING: &[u8] = b"HTTP/1.";
    let received = before.iter().chain(now);
    if received.zip(BEGINNING).all(|(a, b)| a == b) {
        return Ok(());
    }
    let excerpt: Vec<u8> = before.iter().chain(now).copied().take(40).collect();
    Err(not_http(&format!(
        "response starts with \"{}\"",
        excerpt.escape_ascii()
    )))
}

/// Replaces NUL and bare CR with spaces (RFC 9110, section 5.5) and a later HTTP/1.x with HTTP/1.1
/// (section 2.5). Returns `None` if nothing changes.
#[cold]
pub(super) fn repair(head: &[u8]) -> Option<Vec<u8>> {
    let mut repaired = head.to_vec();
    for at in 0..head.len() {
        let is_bare_cr = head[at] == b'\r' && head.get(at + 1) != Some(&b'\n');
        if head[at] == 0 || is_bare_cr {
            repaired[at] = b' ';
        }
    }
    if let Some(minor @ b'2'..=b'9') = repaired.get_mut(7) {
        *minor = b'1';
    }
    (repaired != head).then_some(repaired)
}

pub(super) fn not_http(detail: &str) -> ProbeError {
    ProbeError::new(Reason::NotHttp, detail)
}

pub(super) fn lenient() -> ParserConfig {
    let mut config = ParserConfig::default();
    config
        .allow_spaces_after_header_name_in_responses(true)
        .allow_multiple_spaces_in_response_status_delimiters(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_space_before_first_header_name(true)
        .ignore_invalid_headers_in_responses(true);
    config
}
