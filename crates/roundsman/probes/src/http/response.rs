//! An incremental HTTP/1.x response parser without I/O.
//!
//! The result does not depend on how the input is split. The parser tolerates what real servers
//! send (no reason phrase, bare LF, repeated equal lengths, folded headers), but rejects input that
//! is not HTTP. The body is stored only on request.

mod chunked;
mod head;
mod start;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::mem;

use httparse::Status;
use model::Reason;
use net::ProbeError;

use super::content::Content;
use chunked::Chunk;
use head::{Framing, check_beginning, has_stream_type, lenient, not_http, repair};
pub(crate) use start::Sampling;

/// The size limit of a head, including interim responses. Browsers have the same limit.
pub(crate) const HEAD_MAX: usize = 256 << 10;
/// A discarded body of up to this size must end within the timeout.
const SMALL_MAX: u64 = 64 << 10;
const HEADERS: usize = 64;
const HEADERS_MAX: usize = 1_024;

/// The parts of a response that the caller needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadOptions {
    /// The request was a HEAD, so there is no body whatever the headers declare.
    pub(crate) bodiless: bool,
    /// Store the head.
    pub(crate) head: bool,
    /// Store the head if the response is a redirect.
    pub(crate) redirect: bool,
    pub(crate) body: Body,
    /// The size limit of the body. For [`Body::Measure`], `u32::MAX` means no limit.
    pub(crate) max_body: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// Discard it, as `discard.rs` describes. The field is the highest status that passes.
    Skip(u16),
    /// Discard it, and do not expect it to end.
    Stream,
    /// Store it. A declared size over the limit fails before the body is read.
    Store,
    /// Read it up to the limit whatever its declared size, as blackbox_exporter does.
    Measure { store: bool },
}

impl Body {
    const fn is_stored(self) -> bool {
        matches!(self, Self::Store | Self::Measure { store: true })
    }
}

/// A response that is being parsed, or is complete.
#[derive(Debug)]
pub(crate) struct Response {
    options: ReadOptions,
    stage: Stage,
    status: u16,
    /// The partial head while it is parsed; afterwards the whole head if it is stored.
    head: Vec<u8>,
    /// The bytes of all heads, chunk extensions and trailers so far.
    head_bytes: usize,
    /// Whether the current line is empty so far, apart from CR.
    line_empty: bool,
    /// The encoding and charset of a stored body, unless it is plain.
    content: Option<Box<Content>>,
    body: Vec<u8>,
    body_bytes: u64,
    /// A discarded body of unknown length is not expected to end.
    is_endless: bool,
    is_1_1: bool,
    persistent: bool,
    surplus: bool,
    /// Which responses may become an excerpt. `None` if this is not the response of a target.
    sampling: Option<Sampling>,
    /// Whether the start of a discarded body is stored.
    keeps_start: bool,
    /// Whether the check has its result, and reads on only for the excerpt.
    is_overdue: bool,
    /// The memory reserved for a large body.
    pub(crate) reservation: Option<tokio::sync::OwnedSemaphorePermit>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Head,
    /// A body of known length, with the number of bytes that remain.
    Fixed(u64),
    Chunked(Chunk),
    UntilClose,
    Done,
}

impl Response {
    pub(crate) const fn new(options: ReadOptions) -> Self {
        Self {
            options,
            stage: Stage::Head,
            status: 0,
            head: Vec::new(),
            head_bytes: 0,
            line_empty: false,
            content: None,
            body: Vec::new(),
            body_bytes: 0,
            is_endless: false,
            is_1_1: false,
            persistent: false,
            surplus: false,
            sampling: None,
            keeps_start: false,
            is_overdue: false,
            reservation: None,
        }
    }

    /// Parses the next bytes. Returns whether the response is complete.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> Result<bool, ProbeError> {
        let mut rest = bytes;
        while !rest.is_empty() {
            rest = match self.stage {
                Stage::Head => self.feed_head(rest)?,
                Stage::Fixed(left) => self.feed_fixed(left, rest)?,
                Stage::Chunked(chunk) => self.feed_chunk(chunk, rest)?,
                Stage::UntilClose => {
                    self.take(rest)?;
                    &[]
                }
                Stage::Done => {
                    self.surplus = true;
                    &[]
                }
            };
        }
        Ok(self.stage == Stage::Done)
    }

    /// Handles the end of the connection, which is an error unless it delimits the body.
    pub(crate) fn end(&mut self) -> Result<(), ProbeError> {
        let detail = match self.stage {
            Stage::UntilClose | Stage::Done => {
                self.stage = Stage::Done;
                return Ok(());
            }
            Stage::Head if self.is_empty() => "connection closed without a response".to_owned(),
            Stage::Head => "connection closed while reading the response headers".to_owned(),
            Stage::Fixed(left) => format!(
                "connection closed after {} of {} bytes of the body",
                self.body_bytes,
                self.body_bytes + left
            ),
            Stage::Chunked(_) => format!(
                "connection closed after {} bytes of the body",
                self.body_bytes
            ),
        };
        Err(ProbeError::new(Reason::ClosedEarly, detail))
    }

    /// Whether no byte has been received.
    pub(crate) const fn is_empty(&self) -> bool {
        self.head_bytes == 0
    }

    pub(crate) const fn status(&self) -> u16 {
        self.status
    }

    /// The stored body, decompressed and converted to UTF-8 without a byte-order mark.
    pub(crate) fn text(&self) -> Result<Cow<'_, [u8]>, ProbeError> {
        match &self.content {
            Some(content) => content.read(&self.body, self.options.max_body),
            None => Content::default().read(&self.body, self.options.max_body),
        }
    }

    /// The stored body as it was received.
    pub(crate) fn raw_body(&self) -> &[u8] {
        &self.body
    }

    /// Allocates one MiB per permit at once. Growing by doubling would take up to three times that.
    pub(crate) fn reserve(&mut self, permit: tokio::sync::OwnedSemaphorePermit) {
        self.body
            .reserve_exact((permit.num_permits() << 20).saturating_sub(self.body.len()));
        self.reservation = Some(permit);
    }

    pub(crate) const fn max_body(&self) -> u32 {
        self.options.max_body
    }

    /// The announced size of the body, or the limit if there is none.
    pub(crate) fn expected_size(&self) -> usize {
        match self.stage {
            Stage::Fixed(left) => usize::try_from(self.body_bytes + left).unwrap_or(usize::MAX),
            Stage::Done => self.body.len(),
            Stage::Head | Stage::Chunked(_) | Stage::UntilClose => self.max_body() as usize,
        }
    }

    /// The most bytes that rules can inspect: the head, and a stored body after decompression.
    pub(crate) fn decoded_size_max(&self) -> usize {
        if !self.options.body.is_stored() {
            return self.head.len();
        }
        let ratio = self
            .content
            .as_ref()
            .map_or(1, |content| content.ratio_max());
        self.head.len()
            + self
                .body
                .len()
                .saturating_mul(ratio)
                .min(self.max_body() as usize)
    }

    pub(crate) const fn body_bytes(&self) -> u64 {
        self.body_bytes
    }

    /// Whether the version is HTTP/1.1 rather than HTTP/1.0.
    pub(crate) const fn is_1_1(&self) -> bool {
        self.is_1_1
    }

    /// Whether the head is complete, and the body is not needed.
    pub(crate) fn discards_body(&self) -> bool {
        self.stage != Stage::Head && matches!(self.options.body, Body::Skip(_) | Body::Stream)
    }

    /// Whether the end of a discarded body does not matter.
    pub(crate) fn is_stream(&self) -> bool {
        // A redirect, or a status above all that pass, explains more than a body that hangs.
        self.is_endless
            || (300..400).contains(&self.status)
            || !matches!(self.options.body, Body::Skip(most) if self.status <= most)
    }

    /// Whether the body is known to exceed 64 KiB.
    pub(crate) const fn is_large(&self) -> bool {
        match self.stage {
            Stage::Fixed(left) => self.body_bytes.saturating_add(left) > SMALL_MAX,
            _ => self.body_bytes > SMALL_MAX,
        }
    }

    /// Whether the connection can be used for another request.
    pub(crate) fn is_reusable(&self) -> bool {
        self.stage == Stage::Done && self.persistent && !self.surplus && !self.is_overdue
    }

    /// The raw values of the header `name`; empty if the head was not stored.
    pub(crate) fn header(&self, name: &str) -> Vec<&[u8]> {
        let lines = self.head.iter().filter(|&&b| b == b'\n').count();
        let mut slots = vec![httparse::EMPTY_HEADER; lines.min(HEADERS_MAX)];
        let mut parsed = httparse::Response::new(&mut slots);
        if !matches!(
            lenient().parse_response(&mut parsed, &self.head),
            Ok(Status::Complete(_))
        ) {
            return Vec::new();
        }
        let named = parsed.headers.iter();
        let named = named.filter(|header| header.name.eq_ignore_ascii_case(name));
        named.map(|header| header.value).collect()
    }

    fn feed_head<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], ProbeError> {
        let end = self.find_head_end(bytes);
        let used = end.unwrap_or(bytes.len());
        self.head_bytes += used;
        let (part, rest) = bytes.split_at(used);

        check_beginning(&self.head, part)?;
        if self.head_bytes > HEAD_MAX {
            return Err(ProbeError::new(
                Reason::TooLarge,
                "response headers exceed 256 KiB",
            ));
        }

        if end.is_none() {
            self.head.extend_from_slice(part);
            return Ok(rest);
        }

        let mut whole = mem::take(&mut self.head);
        let head = if whole.is_empty() {
            Cow::Borrowed(part)
        } else {
            whole.extend_from_slice(part);
            Cow::Owned(whole)
        };

        let head = match self.parse_head(&head) {
            Ok(()) => head,
            Err(error) => {
                let repaired = repair(&head).ok_or(error)?;
                self.parse_head(&repaired)?;
                Cow::Owned(repaired)
            }
        };

        if self.wants_head() {
            self.head = head.into_owned();
        }
        Ok(rest)
    }

    /// The offset after the empty line that ends a head, if that line is in `bytes`.
    fn find_head_end(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, &byte) in bytes.iter().enumerate() {
            match byte {
                b'\n' if self.line_empty => {
                    self.line_empty = false;
                    return Some(at + 1);
                }
                b'\n' => self.line_empty = true,
                b'\r' => {}
                _ => self.line_empty = false,
            }
        }
        None
    }

    const fn wants_head(&self) -> bool {
        let is_redirect = matches!(self.status, 300..400);
        !matches!(self.stage, Stage::Head)
            && (self.options.head || self.keeps_start || (self.options.redirect && is_redirect))
    }

    fn parse_head(&mut self, head: &[u8]) -> Result<(), ProbeError> {
        let mut slots = [httparse::EMPTY_HEADER; HEADERS];
        let mut parsed = httparse::Response::new(&mut slots);
        match lenient().parse_response(&mut parsed, head) {
            Ok(Status::Complete(_)) => self.begin(&parsed),
            Err(httparse::Error::TooManyHeaders) => self.parse_long_head(head),
            Ok(Status::Partial) | Err(_) => Err(not_http("malformed response headers")),
        }
    }

    #[cold]
    fn parse_long_head(&mut self, head: &[u8]) -> Result<(), ProbeError> {
        let mut slots = vec![httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut parsed = httparse::Response::new(&mut slots);
        match lenient().parse_response(&mut parsed, head) {
            Ok(Status::Complete(_)) => self.begin(&parsed),
            Err(httparse::Error::TooManyHeaders) => Err(ProbeError::new(
                Reason::TooLarge,
                "too many response headers (limit: 1024)",
            )),
            Ok(Status::Partial) | Err(_) => Err(not_http("malformed response headers")),
        }
    }

    /// Determines how the body is framed (RFC 9112, section 6.3).
    fn begin(&mut self, parsed: &httparse::Response<'_, '_>) -> Result<(), ProbeError> {
        let status = parsed.code.unwrap_or(0);
        if (100..200).contains(&status) && status != 101 {
            return Ok(());
        }

        let framing = Framing::of(parsed.headers);
        self.is_1_1 = parsed.version == Some(1);
        self.persistent = framing.persistent(self.is_1_1);

        self.stage = if self.options.bodiless || matches!(status, 101 | 204 | 304) {
            Stage::Done
        } else if framing.chunked {
            Stage::Chunked(Chunk::Size {
                value: 0,
                has_digits: false,
            })
        } else if framing.encoded {
            self.persistent = false;
            Stage::UntilClose
        } else {
            match framing.length? {
                Some(0) => Stage::Done,
                Some(length) => {
                    self.check_declared_size(length)?;
                    Stage::Fixed(length)
                }
                None => {
                    self.persistent = false;
                    Stage::UntilClose
                }
            }
        };

        self.status = status;
        self.is_endless = matches!(self.stage, Stage::Chunked(_) | Stage::UntilClose)
            && has_stream_type(parsed.headers);
        self.keeps_start = self.may_fail();
        if self.options.body.is_stored() || self.keeps_start {
            let content = Content::of(parsed.headers);
            self.content = (content != Content::default()).then(|| Box::new(content));
        }
        Ok(())
    }

    fn feed_fixed<'a>(&mut self, left: u64, bytes: &'a [u8]) -> Result<&'a [u8], ProbeError> {
        let (part, rest) = split(bytes, left);
        self.take(part)?;
        let left = left - part.len() as u64;
        self.stage = if left == 0 {
            Stage::Done
        } else {
            Stage::Fixed(left)
        };
        Ok(rest)
    }

    fn take(&mut self, part: &[u8]) -> Result<(), ProbeError> {
        self.body_bytes += part.len() as u64;
        self.check_size(self.body_bytes)?;
        if self.options.body.is_stored() {
            self.body.extend_from_slice(part);
        } else if self.keeps_start {
            self.keep_start(part);
        }
        Ok(())
    }

    fn check_declared_size(&self, size: u64) -> Result<(), ProbeError> {
        match self.options.body {
            Body::Store => self.check_size(size),
            Body::Skip(_) | Body::Stream | Body::Measure { .. } => Ok(()),
        }
    }

    fn check_size(&self, size: u64) -> Result<(), ProbeError> {
        let limit = self.options.max_body;
        let setting = match self.options.body {
            _ if size <= u64::from(limit) => return Ok(()),
            Body::Store => "max_body",
            Body::Measure { .. } if limit < u32::MAX => "body_size_limit",
            Body::Skip(_) | Body::Stream | Body::Measure { .. } => return Ok(()),
        };
        let detail = format!("response body has at least {size} bytes ({setting}: {limit})");
        Err(ProbeError::new(Reason::TooLarge, detail))
    }
}

fn split(bytes: &[u8], left: u64) -> (&[u8], &[u8]) {
    let most = usize::try_from(left).unwrap_or(usize::MAX);
    bytes.split_at(most.min(bytes.len()))
}
