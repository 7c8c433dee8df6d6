//! Decodes a chunked body (RFC 9112, section 7.1).

use model::Reason;
use net::ProbeError;

use super::head::not_http;
use super::{Response, Stage, split};

/// The size limit of chunk extensions and trailers.
const OVERHEAD_MAX: usize = 1 << 20;

/// The position in a chunked body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Chunk {
    Size { value: u64, has_digits: bool },
    Extension { value: u64 },
    Content(u64),
    ContentEnd,
    Trailer,
}

impl Response {
    pub(super) fn feed_chunk<'a>(
        &mut self,
        chunk: Chunk,
        bytes: &'a [u8],
    ) -> Result<&'a [u8], ProbeError> {
        if let Chunk::Content(left) = chunk {
            let (part, rest) = split(bytes, left);
            self.take(part)?;
            let left = left - part.len() as u64;
            let next = if left == 0 {
                Chunk::ContentEnd
            } else {
                Chunk::Content(left)
            };
            self.stage = Stage::Chunked(next);
            return Ok(rest);
        }
        self.stage = self.step_chunk(chunk, bytes[0])?;
        Ok(&bytes[1..])
    }

    fn step_chunk(&mut self, chunk: Chunk, byte: u8) -> Result<Stage, ProbeError> {
        let next = match (chunk, byte) {
            (Chunk::Size { value, has_digits }, b'0'..=b'9' | b'a'..=b'f' | b'A'..=b'F') => {
                let digit = char::from(byte).to_digit(16).unwrap_or(0);
                if value >> 56 != 0 {
                    return Err(not_http("chunk size is too large"));
                }
                if has_digits && value == 0 {
                    // Some servers pad with zeros, so the padding needs a limit.
                    self.count_overhead()?;
                }
                Chunk::Size {
                    value: value << 4 | u64::from(digit),
                    has_digits: true,
                }
            }
            (
                Chunk::Size {
                    value,
                    has_digits: true,
                }
                | Chunk::Extension { value },
                b'\n',
            ) => {
                self.line_empty = true;
                self.check_declared_size(self.body_bytes.saturating_add(value))?;
                if value == 0 {
                    Chunk::Trailer
                } else {
                    Chunk::Content(value)
                }
            }
            (
                Chunk::Size {
                    value,
                    has_digits: true,
                },
                b'\r' | b';' | b' ' | b'\t',
            )
            | (Chunk::Extension { value }, _) => {
                self.count_overhead()?;
                Chunk::Extension { value }
            }
            (Chunk::ContentEnd, b'\r') => Chunk::ContentEnd,
            (Chunk::ContentEnd, b'\n') => Chunk::Size {
                value: 0,
                has_digits: false,
            },
            (Chunk::Trailer, _) => {
                self.count_overhead()?;
                if self.find_head_end(&[byte]).is_some() {
                    return Ok(Stage::Done);
                }
                Chunk::Trailer
            }
            _ => return Err(not_http("malformed chunk in the response body")),
        };
        Ok(Stage::Chunked(next))
    }

    /// Extensions and trailers are discarded, but their size is limited.
    fn count_overhead(&mut self) -> Result<(), ProbeError> {
        self.head_bytes += 1;
        if self.head_bytes > OVERHEAD_MAX {
            return Err(ProbeError::new(
                Reason::TooLarge,
                "chunk extensions and trailers exceed 1 MiB",
            ));
        }
        Ok(())
    }
}
