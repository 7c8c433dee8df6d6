//! Carries a file from its preview to the save, which may reach another node.
//!
//! The file includes secrets, and is therefore encrypted with a key that is derived from the user's token.

use std::io::Read as _;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flate2::Compression;
use flate2::read::{DeflateDecoder, DeflateEncoder};
use import::Upload;
use service::access::sign;

use super::PATH;
use crate::problem::Problem;
use crate::ui::Viewer;
use crate::ui::kept::{self, Key};

/// After its two encodings, this still fits a form.
const PACKED_MAX: usize = 16 << 20;
/// As much as the importer reads from a database.
const UNPACKED_MAX: u64 = 256 << 20;

pub(super) fn seal(viewer: &Viewer, file: &Upload) -> Result<String, Problem> {
    let mut packed = Vec::new();
    DeflateEncoder::new(&file.0[..], Compression::fast())
        .read_to_end(&mut packed)
        .expect("memory can be read");
    if packed.len() > PACKED_MAX {
        return Err(super::too_many_settings());
    }
    Ok(kept::seal(
        &key(viewer),
        PATH,
        &URL_SAFE_NO_PAD.encode(packed),
    ))
}

pub(super) fn open(viewer: &Viewer, sealed: &str) -> Result<Upload, Problem> {
    let unpack = || {
        let packed = URL_SAFE_NO_PAD
            .decode(kept::open(&key(viewer), PATH, sealed)?)
            .ok()?;
        let mut bytes = Vec::new();
        DeflateDecoder::new(&packed[..])
            .take(UNPACKED_MAX)
            .read_to_end(&mut bytes)
            .ok()?;
        Some(Upload(bytes))
    };
    unpack().ok_or_else(|| {
        Problem::bad_request("the preview belongs to another user; choose the file again")
    })
}

fn key(viewer: &Viewer) -> Key {
    let token = viewer.caller.token.as_ref();
    let token = token.expect("the route requires a role that only a token has");
    let bytes = URL_SAFE_NO_PAD.decode(sign(token, "import", "")).ok();
    let key = bytes.and_then(|it| it.try_into().ok());
    key.expect("a signature has 32 bytes")
}
