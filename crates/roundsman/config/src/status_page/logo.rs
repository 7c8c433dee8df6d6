//! The logo or icon of a page, from a file or from a `data:` URL.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config_reader::{Message, message, quote, term};

pub(super) const FILE_MAX: usize = 256 << 10;
/// In base64, this leaves room for the other settings in one item of the store.
const INLINE_MAX: usize = 32 << 10;
const FORMATS: &str = "a PNG, JPEG, GIF or WebP image, or SVG with 'xmlns'";

/// An image in a format that browsers display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logo {
    /// The media type, which is detected from the content.
    pub media_type: &'static str,
    pub bytes: Arc<[u8]>,
    pub hash: u64,
}

impl Logo {
    /// Returns `None` unless `bytes` are a PNG, JPEG, GIF, WebP or SVG image.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Option<Self> {
        // Browsers do not display an SVG file that lacks the namespace.
        let is_svg = |text: &str| {
            text.trim_start_matches('\u{feff}').trim().starts_with('<')
                && text.contains("<svg")
                && text.contains("http://www.w3.org/2000/svg")
        };
        let media_type = match bytes {
            [0x89, b'P', b'N', b'G', ..] => "image/png",
            [0xff, 0xd8, 0xff, ..] => "image/jpeg",
            [b'G', b'I', b'F', b'8', ..] => "image/gif",
            [b'R', b'I', b'F', b'F', _, _, _, _, rest @ ..] if rest.starts_with(b"WEBP") => {
                "image/webp"
            }
            _ if is_svg(&String::from_utf8_lossy(bytes)) => "image/svg+xml",
            _ => return None,
        };
        Some(Self {
            media_type,
            bytes: bytes.into(),
            hash: base::hash64(bytes),
        })
    }

    /// The value of the key `logo` or `icon`, if the image is small enough for it.
    pub(super) fn to_url(&self) -> Option<String> {
        let url = || {
            format!(
                "data:{};base64,{}",
                self.media_type,
                STANDARD.encode(&self.bytes)
            )
        };
        (self.bytes.len() <= INLINE_MAX).then(url)
    }
}

pub(super) fn from_url(key: &str, url: &str) -> Result<Logo, Message> {
    let parts = url
        .strip_prefix("data:")
        .and_then(|it| it.split_once(";base64,"));
    // YAML's folded style and the `base64` program both add whitespace.
    let encoded = parts.map(|(_, text)| text.split_whitespace().collect::<String>());
    let bytes = encoded.and_then(|text| STANDARD.decode(text).ok());
    let bytes = bytes.ok_or_else(|| {
        message!(
            "{} must be a URL that starts like data:image/png;base64,",
            term::key(key)
        )
    })?;
    if bytes.len() > INLINE_MAX {
        let limit = INLINE_MAX >> 10;
        return Err(message!(
            "the {key} is too large (limit: {limit} KiB); use a smaller image"
        ));
    }
    Logo::new(&bytes).ok_or_else(|| message!("the {key} must be {FORMATS}"))
}

pub(super) fn from_file(key: &str, path: &str, bytes: &[u8]) -> Result<Logo, String> {
    Logo::new(bytes).ok_or_else(|| format!("the {key} {} must be {FORMATS}", quote(path)))
}
