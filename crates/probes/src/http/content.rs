//! A body as its readers see it: unpacked, and as text in UTF-8.
//!
//! A request that says nothing of compression allows it, and some servers hold their pages in
//! no other form. Old pages are in Latin-1 or Shift_JIS, and a pattern speaks of characters, not
//! of bytes. Start reading at [`Content::read`].
//! Does not know patterns or JSON.

use std::borrow::Cow;
use std::io::{self, Read};

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use flate2::read::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use health::Reason;
use httparse::Header;
use net::trace::ProbeError;

/// A page is packed once; twice by a proxy that does not look. More is a bomb.
const CODINGS_MAX: usize = 3;
/// How far into a page its own word on its charset is looked for, as browsers do.
const SNIFFED: usize = 1_024;

/// What the head says about the body.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    /// How it was packed, in the order in which that was done.
    codings: Vec<Coding>,
    charset: Option<&'static Encoding>,
    is_binary: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Coding {
    Gzip,
    Deflate,
    Brotli,
    /// A way to pack that this program can't undo.
    Unknown(&'static str),
}

impl Content {
    /// What these headers say.
    pub(crate) fn of(headers: &[Header<'_>]) -> Self {
        let mut content = Self::default();
        for header in headers {
            let is = |name: &str| header.name.eq_ignore_ascii_case(name);
            if is("content-encoding") || is("transfer-encoding") {
                let words = header.value.split(|&b| b == b',');
                content.codings.extend(words.filter_map(Coding::named));
            } else if is("content-type") {
                let kind = String::from_utf8_lossy(header.value).to_ascii_lowercase();
                content.charset = charset_in(&kind);
                content.is_binary = is_binary(&kind);
            }
        }
        content
    }

    /// The most that decompression can multiply the size by.
    pub(crate) fn ratio_max(&self) -> usize {
        match self.codings[..] {
            [] => 1,
            // Two bits can encode a run of 258 bytes.
            [Coding::Gzip | Coding::Deflate] => 1_032,
            _ => usize::MAX,
        }
    }

    /// `body` unpacked and as UTF-8, without a byte-order mark. What is not text stays as it is.
    pub(crate) fn read<'b>(&self, body: &'b [u8], most: u32) -> Result<Cow<'b, [u8]>, ProbeError> {
        let plain = self.unpack(body, most)?;
        Ok(match plain {
            Cow::Borrowed(bytes) => self.decode(bytes),
            Cow::Owned(bytes) => Cow::Owned(self.decode(&bytes).into_owned()),
        })
    }

    fn unpack<'b>(&self, body: &'b [u8], most: u32) -> Result<Cow<'b, [u8]>, ProbeError> {
        if self.codings.len() > CODINGS_MAX {
            let detail = format!("packed {} times over", self.codings.len());
            return Err(ProbeError::new(Reason::TooLarge, detail));
        }
        let mut plain = Cow::Borrowed(body);
        for coding in self.codings.iter().rev() {
            if let Some(unpacked) = coding.undo(&plain, most)? {
                plain = Cow::Owned(unpacked);
            }
        }
        Ok(plain)
    }

    fn decode<'b>(&self, bytes: &'b [u8]) -> Cow<'b, [u8]> {
        if let Some((marked, length)) = Encoding::for_bom(bytes) {
            return to_utf8(marked, &bytes[length..]);
        }
        if self.is_binary {
            return Cow::Borrowed(bytes);
        }
        let is_utf8 = std::str::from_utf8(bytes).is_ok();
        // Many servers say Latin-1 of everything; what reads as UTF-8 is no Latin-1 by accident.
        let declared = self.charset.or_else(|| {
            let start = &bytes[..bytes.len().min(SNIFFED)];
            charset_in(&String::from_utf8_lossy(start).to_ascii_lowercase()).filter(|_| !is_utf8)
        });
        match declared {
            Some(encoding) if encoding == UTF_8 || is_utf8 && encoding.is_single_byte() => {
                to_utf8(UTF_8, bytes)
            }
            Some(encoding) => to_utf8(encoding, bytes),
            None if is_utf8 || has_wide_characters(bytes) => to_utf8(UTF_8, bytes),
            None => to_utf8(WINDOWS_1252, bytes),
        }
    }
}

/// `bytes` in UTF-8; what is none of its charset's characters becomes U+FFFD.
fn to_utf8<'b>(encoding: &'static Encoding, bytes: &'b [u8]) -> Cow<'b, [u8]> {
    match encoding.decode_without_bom_handling(bytes).0 {
        Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
    }
}

/// Whether there is UTF-8 beyond ASCII in text that is not all UTF-8: one broken character.
fn has_wide_characters(bytes: &[u8]) -> bool {
    bytes.utf8_chunks().any(|chunk| !chunk.valid().is_ascii())
}

/// The charset that a Content-Type, a `<meta>` or an XML declaration names, in lower case.
fn charset_in(text: &str) -> Option<&'static Encoding> {
    let after = ["charset", "encoding"].iter().find_map(|word| {
        let (_, after) = text.split_once(word)?;
        after.trim_start().strip_prefix('=')
    })?;
    let label = after.trim_start().trim_start_matches(['"', '\'']);
    let end = label.find(|c: char| !(c.is_ascii_alphanumeric() || "-_:.".contains(c)));
    Encoding::for_label(&label.as_bytes()[..end.unwrap_or(label.len())])
}

fn is_binary(kind: &str) -> bool {
    const BINARY: [&str; 8] = [
        "image/",
        "audio/",
        "video/",
        "font/",
        "application/octet-stream",
        "application/pdf",
        "application/zip",
        "application/gzip",
    ];
    !kind.contains("svg")
        && BINARY
            .iter()
            .any(|start| kind.trim_start().starts_with(start))
}

impl Coding {
    /// The coding of this name; none for `identity`, `chunked` and words that say nothing.
    fn named(word: &[u8]) -> Option<Self> {
        let word = word.trim_ascii().to_ascii_lowercase();
        match word.strip_prefix(b"x-").unwrap_or(&word) {
            b"gzip" => Some(Self::Gzip),
            b"deflate" => Some(Self::Deflate),
            b"br" => Some(Self::Brotli),
            b"zstd" => Some(Self::Unknown("zstd")),
            b"compress" => Some(Self::Unknown("compress")),
            _ => None,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Deflate => "deflate",
            Self::Brotli => "br",
            Self::Unknown(name) => name,
        }
    }

    /// What was packed; none if `bytes` are not packed at all, whatever the head says.
    fn undo(self, bytes: &[u8], most: u32) -> Result<Option<Vec<u8>>, ProbeError> {
        let unpacked = match self {
            _ if bytes.is_empty() => return Ok(None),
            Self::Gzip if !bytes.starts_with(&[0x1f, 0x8b]) => return Ok(None),
            Self::Gzip => take(MultiGzDecoder::new(bytes), most),
            Self::Deflate if is_zlib(bytes) => take(ZlibDecoder::new(bytes), most),
            // The name means zlib, yet some servers send what is inside of it.
            Self::Deflate => take(DeflateDecoder::new(bytes), most),
            // This header is invalid in RFC 7932. The decoder would allocate up to 1 GiB for it.
            Self::Brotli if bytes[0] & 0x7f == 0x11 => {
                return Err(ProbeError::new(
                    Reason::TooLarge,
                    "a brotli window larger than 16 MiB",
                ));
            }
            Self::Brotli => take(brotli_decompressor::Decompressor::new(bytes, 4_096), most),
            Self::Unknown(name) => {
                let detail =
                    format!("the body is packed with {name}, which this program can't read");
                return Err(ProbeError::new(Reason::BodyMismatch, detail));
            }
        };
        match unpacked {
            Ok(unpacked) if unpacked.len() > most as usize => {
                let detail = format!("unpacked the body is longer than the limit, {most} bytes");
                Err(ProbeError::new(Reason::TooLarge, detail))
            }
            Ok(unpacked) => Ok(Some(unpacked)),
            Err(_) if self != Self::Gzip && std::str::from_utf8(bytes).is_ok() => Ok(None),
            Err(error) => {
                let detail = format!("the body is not whole {}: {error}", self.name());
                Err(ProbeError::new(Reason::BodyMismatch, detail))
            }
        }
    }
}

/// `body` unpacked as `coding` says; none if it is not packed so.
pub(crate) fn decompress_as(coding: &str, body: &[u8], most: u32) -> Option<Vec<u8>> {
    Coding::named(coding.as_bytes())?.undo(body, most).ok()?
}

fn is_zlib(bytes: &[u8]) -> bool {
    matches!(bytes, [a, b, ..] if a & 0x0f == 8 && (u16::from(*a) << 8 | u16::from(*b)) % 31 == 0)
}

/// All that `reader` gives, and one byte more than allowed if there is more.
fn take(reader: impl Read, most: u32) -> io::Result<Vec<u8>> {
    let mut unpacked = Vec::new();
    reader
        .take(u64::from(most) + 1)
        .read_to_end(&mut unpacked)?;
    Ok(unpacked)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};

    use super::*;

    fn content(headers: &[(&str, &str)]) -> Content {
        let headers = headers.iter().map(|&(name, value)| Header {
            name,
            value: value.as_bytes(),
        });
        Content::of(&headers.collect::<Vec<_>>())
    }

    fn text(headers: &[(&str, &str)], body: &[u8]) -> Result<String, Reason> {
        let read = content(headers).read(body, 1_000);
        let read = read.map_err(|fault| fault.reason().unwrap())?;
        Ok(String::from_utf8_lossy(&read).into_owned())
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
        packer.write_all(bytes).unwrap();
        packer.finish().unwrap()
    }

    #[test]
    fn packed_pages_are_unpacked_however_they_are_called() {
        let mut zlib = ZlibEncoder::new(Vec::new(), Compression::fast());
        zlib.write_all(b"ready").unwrap();
        let mut bare = DeflateEncoder::new(Vec::new(), Compression::fast());
        bare.write_all(b"ready").unwrap();
        let brotli = [0x0b, 0x02, 0x80, b'r', b'e', b'a', b'd', b'y', 0x03];
        for (coding, body) in [
            ("gzip", gzip(b"ready")),
            ("X-GZIP", gzip(b"ready")),
            ("gzip, gzip", gzip(&gzip(b"ready"))),
            ("deflate", zlib.finish().unwrap()),
            ("deflate", bare.finish().unwrap()),
            ("br", brotli.to_vec()),
            ("identity", b"ready".to_vec()),
            ("utf-8", b"ready".to_vec()),
            ("gzip", b"ready".to_vec()),
            ("br", b"ready".to_vec()),
        ] {
            let found = text(&[("Content-Encoding", coding)], &body);
            assert_eq!(found.as_deref(), Ok("ready"), "{coding} {body:?}");
        }
        let found = text(&[("transfer-encoding", "gzip, chunked")], &gzip(b"ready"));
        assert_eq!(found.as_deref(), Ok("ready"));
    }

    #[test]
    fn what_unpacks_without_end_or_not_at_all_is_a_fault() {
        let gzipped = [("Content-Encoding", "gzip")];
        let bomb = gzip(&[b'x'; 100_000]);
        assert_eq!(text(&gzipped, &bomb), Err(Reason::TooLarge));
        let cut = &gzip(b"ready")[..12];
        assert_eq!(text(&gzipped, cut), Err(Reason::BodyMismatch));
        let brotli = [("Content-Encoding", "br")];
        assert_eq!(text(&brotli, &[0x11, 30, 0]), Err(Reason::TooLarge));
        let odd = [("Content-Encoding", "zstd")];
        assert_eq!(text(&odd, b"x"), Err(Reason::BodyMismatch));
        let often = [("Content-Encoding", "gzip,gzip,gzip,gzip")];
        assert_eq!(text(&often, b"x"), Err(Reason::TooLarge));
    }

    #[test]
    fn text_is_read_in_its_charset() {
        let latin = [("Content-Type", "text/html; charset=\"ISO-8859-1\"")];
        let none = [("Content-Type", "text/html")];
        for (headers, body, expected) in [
            (&latin, &b"Ger\xe4te"[..], "Geräte"),
            // Said to be Latin-1 by a server that says so of everything.
            (&latin, "Geräte".as_bytes(), "Geräte"),
            (&none, b"Ger\xe4te", "Geräte"),
            (&none, b"Ger\xc3\xa4te \xe2\x82", "Geräte \u{fffd}"),
            (&none, b"\xef\xbb\xbf{}", "{}"),
            (&none, b"\xff\xfe{\0}\0", "{}"),
            (
                &none,
                b"<meta charset='shift_jis'>\x8f\x80",
                "<meta charset='shift_jis'>準",
            ),
            (
                &none,
                b"<?xml version='1.0' encoding='windows-1251'?>\xc4\xe0",
                "<?xml version='1.0' encoding='windows-1251'?>Да",
            ),
            (
                &[("Content-Type", "text/plain; charset=utf-16le")],
                b"o\0k\0",
                "ok",
            ),
        ] {
            assert_eq!(text(headers, body).as_deref(), Ok(expected));
        }
        let image = [("Content-Type", "image/png")];
        let read = content(&image).read(b"\x89PNG", 9).unwrap();
        assert_eq!(*read, *b"\x89PNG");
    }
}
