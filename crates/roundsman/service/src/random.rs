//! Random bytes, secrets and IDs.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config_reader::Secret;

/// Random bytes from the kernel.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the kernel has randomness");
    bytes
}

pub(crate) fn fresh_secret() -> Secret {
    Secret::new(&URL_SAFE_NO_PAD.encode(random::<32>()))
}

/// Returns a random id in Alertmanager's UUID format.
pub fn fresh_id() -> Arc<str> {
    uuid(random())
}

pub(crate) fn uuid(bytes: [u8; 16]) -> Arc<str> {
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let parts = [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &hex[range]);
    parts.join("-").into()
}
