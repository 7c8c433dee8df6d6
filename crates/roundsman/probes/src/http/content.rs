//! Decompresses a body and converts it to UTF-8, because patterns match characters, not bytes.
//!
//! Some servers compress a response even if the request does not allow it.

use std::borrow::Cow;
use std::io::{self, Read};

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use flate2::read::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use httparse::Header;
use model::Reason;
use net::ProbeError;

/// A body is compressed once, or twice by a careless proxy. More suggests a decompression bomb.
const CODINGS_MAX: usize = 3;
/// How many bytes are searched for a charset declaration, as in browsers.
const SNIFF_MAX: usize = 1_024;

/// The encoding and charset that the headers declare.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    /// The content codings, in the order in which they were applied.
    codings: Vec<Coding>,
    charset: Option<&'static Encoding>,
    is_binary: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Coding {
    Gzip,
    Deflate,
    Brotli,
    /// A coding that is not supported.
    Unknown(&'static str),
}

impl Content {
    pub(crate) fn of(headers: &[Header<'_>]) -> Self {
        let mut content = Self::default();
        for header in headers {
            let is = |name: &str| header.name.eq_ignore_ascii_case(name);
            if is("content-encoding") || is("transfer-encoding") {
                let tokens = header.value.split(|&b| b == b',');
                content.codings.extend(tokens.filter_map(Coding::named));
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

    /// Returns `body` decompressed and as UTF-8 without a byte-order mark. Binary data is not
    /// converted.
    pub(crate) fn read<'b>(&self, body: &'b [u8], most: u32) -> Result<Cow<'b, [u8]>, ProbeError> {
        let plain = self.decompress(body, most)?;
        Ok(match plain {
            Cow::Borrowed(bytes) => self.decode(bytes),
            Cow::Owned(bytes) => Cow::Owned(self.decode(&bytes).into_owned()),
        })
    }

    /// Like [`Self::read`], for a body that may be incomplete. Returns the text of at most `most`
    /// bytes and whether there is more, or `None` for binary data.
    pub(crate) fn read_start(&self, body: &[u8], most: usize) -> Option<(String, bool)> {
        if self.codings.len() > CODINGS_MAX {
            return None;
        }

        let mut is_cut = body.len() > most;
        let mut plain = body[..body.len().min(most)].to_vec();
        for coding in self.codings.iter().rev() {
            let mut unpacked = Vec::new();
            let result = match coding.decoder(&plain).ok()? {
                Some(decoder) => decoder.take(most as u64 + 1).read_to_end(&mut unpacked),
                None => continue,
            };
            // The text before an error is still useful, unless the body was never compressed.
            if result.is_ok() || std::str::from_utf8(&plain).is_err() {
                is_cut |= result.is_err() || unpacked.len() > most;
                plain = unpacked;
            }
        }

        let error = std::str::from_utf8(&plain).err();
        // Half a character at the cut would make the whole text look like another charset.
        let half = error.filter(|error| is_cut && error.error_len().is_none());
        plain.truncate(half.map_or(plain.len(), |error| error.valid_up_to()));
        let is_utf8 = error.is_none() || half.is_some();
        let text = String::from_utf8_lossy(&self.decode(&plain)).into_owned();

        // The type alone does not decide, because nginx declares its own messages as binary.
        let controls = text.matches(is_unprintable).count();
        let is_binary = controls * 4 > text.len() || !is_utf8 && (self.is_binary || controls > 0);
        (!is_binary).then_some((text, is_cut))
    }

    fn decompress<'b>(&self, body: &'b [u8], most: u32) -> Result<Cow<'b, [u8]>, ProbeError> {
        if self.codings.len() > CODINGS_MAX {
            let detail = format!(
                "the body is compressed {} times (limit: {CODINGS_MAX})",
                self.codings.len()
            );
            return Err(ProbeError::new(Reason::TooLarge, detail));
        }
        let mut plain = Cow::Borrowed(body);
        for coding in self.codings.iter().rev() {
            if let Some(unpacked) = coding.decompress(&plain, most)? {
                plain = Cow::Owned(unpacked);
            }
        }
        Ok(plain)
    }

    /// Invalid sequences become U+FFFD.
    fn decode<'b>(&self, bytes: &'b [u8]) -> Cow<'b, [u8]> {
        if self.is_binary && Encoding::for_bom(bytes).is_none() {
            return Cow::Borrowed(bytes);
        }
        match self.encoding_of(bytes).decode(bytes).0 {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        }
    }

    /// The encoding of a body without a byte order mark. The header alone is not enough: with a wrong
    /// charset, a rule that forbids a word would pass without any error.
    fn encoding_of(&self, bytes: &[u8]) -> &'static Encoding {
        let is_utf8 = std::str::from_utf8(bytes).is_ok();
        // Many servers declare Latin-1 for everything, and Latin-1 is rarely valid UTF-8 by chance.
        let declared = self.charset.or_else(|| {
            let start = &bytes[..bytes.len().min(SNIFF_MAX)];
            charset_in(&String::from_utf8_lossy(start).to_ascii_lowercase()).filter(|_| !is_utf8)
        });
        match declared {
            Some(encoding) if is_utf8 && encoding.is_single_byte() => UTF_8,
            Some(encoding) => encoding,
            None if is_utf8 || has_wide_characters(bytes) => UTF_8,
            None => WINDOWS_1252,
        }
    }
}

/// Whether `c` is a control character other than white space.
pub(crate) fn is_unprintable(c: char) -> bool {
    c.is_control() && !c.is_whitespace()
}

/// Whether invalid UTF-8 contains valid multi-byte characters, which suggests a local defect.
fn has_wide_characters(bytes: &[u8]) -> bool {
    bytes.utf8_chunks().any(|chunk| !chunk.valid().is_ascii())
}

/// The charset declared in a lower-case Content-Type, `<meta>` tag or XML declaration.
fn charset_in(text: &str) -> Option<&'static Encoding> {
    let after = ["charset", "encoding"].iter().find_map(|token| {
        let (_, after) = text.split_once(token)?;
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
    /// Returns `None` for `identity`, `chunked` and unknown tokens.
    fn named(token: &[u8]) -> Option<Self> {
        let token = token.trim_ascii().to_ascii_lowercase();
        match token.strip_prefix(b"x-").unwrap_or(&token) {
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

    /// Returns `None` if `bytes` are not compressed, whatever the headers declare.
    fn decoder(self, bytes: &[u8]) -> Result<Option<Box<dyn Read + '_>>, ProbeError> {
        Ok(Some(match self {
            _ if bytes.is_empty() => return Ok(None),
            Self::Gzip if !bytes.starts_with(&[0x1f, 0x8b]) => return Ok(None),
            Self::Gzip => Box::new(MultiGzDecoder::new(bytes)),
            Self::Deflate if is_zlib(bytes) => Box::new(ZlibDecoder::new(bytes)),
            // `deflate` means zlib, but some servers send a raw deflate stream.
            Self::Deflate => Box::new(DeflateDecoder::new(bytes)),
            // This header is invalid in RFC 7932. The decoder would allocate up to 1 GiB for it.
            Self::Brotli if bytes[0] & 0x7f == 0x11 => {
                return Err(ProbeError::new(
                    Reason::TooLarge,
                    "the brotli window exceeds 16 MiB",
                ));
            }
            Self::Brotli => Box::new(brotli_decompressor::Decompressor::new(bytes, 4_096)),
            Self::Unknown(name) => {
                let detail = format!("the content encoding {name} is not supported");
                return Err(ProbeError::new(Reason::BodyMismatch, detail));
            }
        }))
    }

    /// Returns `None` if `bytes` are not compressed.
    fn decompress(self, bytes: &[u8], most: u32) -> Result<Option<Vec<u8>>, ProbeError> {
        let Some(decoder) = self.decoder(bytes)? else {
            return Ok(None);
        };
        match take(decoder, most) {
            Ok(unpacked) if unpacked.len() > most as usize => {
                let detail = format!("the decompressed body is too large (limit: {most} bytes)");
                Err(ProbeError::new(Reason::TooLarge, detail))
            }
            Ok(unpacked) => Ok(Some(unpacked)),
            Err(_) if self != Self::Gzip && std::str::from_utf8(bytes).is_ok() => Ok(None),
            Err(error) => {
                let detail = format!("the body is not valid {}: {error}", self.name());
                Err(ProbeError::new(Reason::BodyMismatch, detail))
            }
        }
    }
}

/// Returns `None` if decompression fails.
pub(crate) fn decompress_as(coding: &str, body: &[u8], most: u32) -> Option<Vec<u8>> {
    Coding::named(coding.as_bytes())?
        .decompress(body, most)
        .ok()?
}

fn is_zlib(bytes: &[u8]) -> bool {
    matches!(bytes, [a, b, ..] if a & 0x0f == 8 && (u16::from(*a) << 8 | u16::from(*b)) % 31 == 0)
}

/// Reads at most one byte more than the limit, so that the caller can detect an excess.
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
    use flate2::write::{DeflateEncoder, ZlibEncoder};

    use super::*;
    use crate::tests::servers::gzip;

    fn content(headers: &[(&str, &str)]) -> Content {
        let headers = headers.iter().map(|&(name, value)| Header {
            name,
            value: value.as_bytes(),
        });
        Content::of(&headers.collect::<Vec<_>>())
    }

    fn text(headers: &[(&str, &str)], body: &[u8]) -> Result<String, Reason> {
        let read = content(headers).read(body, 1_000);
        let read = read.map_err(|error| error.reason().unwrap())?;
        Ok(String::from_utf8_lossy(&read).into_owned())
    }

    #[test]
    fn every_supported_coding_is_decompressed() {
        let mut zlib = ZlibEncoder::new(Vec::new(), Compression::fast());
        zlib.write_all(b"ready").unwrap();
        let mut bare = DeflateEncoder::new(Vec::new(), Compression::fast());
        bare.write_all(b"ready").unwrap();
        let brotli = [0x0b, 0x02, 0x80, b'r', b'e', b'a', b'd', b'y', 0x03];
        for (coding, body) in [
            ("gzip", gzip(b"ready")),
            ("X-GZIP", gzip(b"ready")),
            ("gzip, gzip", gzip(gzip(b"ready"))),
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
    fn oversized_or_invalid_compressed_data_is_an_error() {
        let gzipped = [("Content-Encoding", "gzip")];
        let bomb = gzip([b'x'; 100_000]);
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
    fn text_is_converted_from_its_charset() {
        let latin = [("Content-Type", "text/html; charset=\"ISO-8859-1\"")];
        let none = [("Content-Type", "text/html")];
        for (headers, body, expected) in [
            (&latin, &b"Ger\xe4te"[..], "Geräte"),
            // Declared as Latin-1, but actually UTF-8.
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
