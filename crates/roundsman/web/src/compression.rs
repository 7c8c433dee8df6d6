//! Compresses the responses that their handlers have marked with [`allow`]. Streams are never marked.
//!
//! The size of a compressed page reveals whether text that an attacker chose repeats a secret (BREACH). So pages
//! that show secrets are not marked, form tokens are stored uncompressed, and responses to forms and to other
//! sites stay as they are.

use std::io::{self, Write as _};

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};

/// Precedes each form token. User text cannot contain it, because its quotes are escaped.
const BEFORE_TOKEN: &str = "name=\"form_token\" value=\"";
/// Deflate, without a name, a time or an operating system (RFC 1952, section 2.3).
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];
const LEVEL: Compression = Compression::new(3);

#[derive(Clone, Copy)]
struct Allowed;

/// Marks a complete text whose only secrets are form tokens.
pub(crate) fn allow(mut response: Response) -> Response {
    response.extensions_mut().insert(Allowed);
    response
}

/// Reverses [`allow`].
pub(crate) fn forbid(response: &mut Response) {
    response.extensions_mut().remove::<Allowed>();
}

pub(crate) async fn apply(request: Request, next: Next) -> Response {
    let site = request.headers().get("sec-fetch-site");
    let is_own = site.is_none_or(|site| site == "same-origin" || site == "none");
    let is_wanted = is_own && request.method() == Method::GET && accepts_gzip(request.headers());

    let mut response = next.run(request).await;
    if response.extensions().get::<Allowed>().is_none() {
        return response;
    }
    response
        .headers_mut()
        .append(header::VARY, HeaderValue::from_static("accept-encoding"));
    if !is_wanted {
        return response;
    }

    let (mut parts, body) = response.into_parts();
    let Some(compressed) = compress(body).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };

    parts.headers.remove(header::CONTENT_LENGTH);
    parts
        .headers
        .insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    Response::from_parts(parts, compressed.into())
}

async fn compress(body: Body) -> Option<Vec<u8>> {
    let plain = to_bytes(body, usize::MAX).await.ok()?;
    let work = move || gzip(str::from_utf8(&plain).ok()?).ok();
    tokio::task::spawn_blocking(work).await.ok()?
}

/// One gzip member, because browsers read only the first.
fn gzip(text: &str) -> io::Result<Vec<u8>> {
    let mut output = GZIP_HEADER.to_vec();
    let mut rest = text;
    while let Some(at) = rest.find(BEFORE_TOKEN) {
        let (before, from_token) = rest.split_at(at + BEFORE_TOKEN.len());
        let (token, after) = from_token.split_at(from_token.find('"').unwrap_or(0));
        append_blocks(&mut output, before, LEVEL)?;
        append_blocks(&mut output, token, Compression::none())?;
        rest = after;
    }
    let mut last = DeflateEncoder::new(output, LEVEL);
    last.write_all(rest.as_bytes())?;

    let mut checksum = Crc::new();
    checksum.update(text.as_bytes());
    let mut output = last.finish()?;
    output.extend(checksum.sum().to_le_bytes());
    output.extend(checksum.amount().to_le_bytes());
    Ok(output)
}

/// Appends blocks that refer to no earlier text, and do not end the stream.
fn append_blocks(output: &mut Vec<u8>, text: &str, level: Compression) -> io::Result<()> {
    let mut encoder = DeflateEncoder::new(output, level);
    encoder.write_all(text.as_bytes())?;
    encoder.flush_finish().map(drop)
}

pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter();
    let mut codings = values.flat_map(|it| it.to_str().unwrap_or_default().split(','));
    codings.any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight
            .trim()
            .strip_prefix("q=")
            .and_then(|it| it.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|it| it > 0.0)
    })
}
