//! Recognizes the probes in which an export has left the placeholder of a secret that is not set.
//!
//! Most settings keep their variables until a node runs the probe. The others, such as `send_hex`, are
//! expanded when the file is read, so the reader marks the probe with a field that all decoders skip.

use config_reader::placeholder::{VARIABLE_PREFIX, has_unset};
use config_reader::process_env;
use model::{Definition, ProbeSpec};

use crate::target::target_with_secrets;

/// No kind of probe may use this tag for a setting.
const MARK_TAG: u64 = 1_000;

/// Whether the probe has a placeholder that is unset in this process, or was when its file was read.
#[must_use]
pub fn lacks_secret(spec: &ProbeSpec) -> bool {
    // Every target of a file passes here, so the probes without a placeholder are not decoded.
    let prefix = VARIABLE_PREFIX.as_bytes();
    let mut parts = spec.bytes().windows(prefix.len());
    if !parts.any(|part| part == prefix) {
        return false;
    }

    let settings = target_with_secrets(&Definition::new("", spec.clone()));
    is_marked(spec) || has_unset(&settings, &process_env)
}

/// Makes [`lacks_secret`] hold for the probe of a target whose placeholder has been replaced by its default.
pub fn mark(spec: &mut ProbeSpec) {
    if lacks_secret(spec) {
        return;
    }

    *spec = ProbeSpec::new(spec.tag(), |writer| {
        writer.raw(spec.bytes());
        writer.field_bytes(MARK_TAG, VARIABLE_PREFIX.as_bytes());
    });
}

fn is_marked(spec: &ProbeSpec) -> bool {
    let mut reader = base::wire::Reader::new(spec.bytes());
    let mut fields = std::iter::from_fn(|| reader.field().ok().flatten());
    fields.any(|(tag, _)| tag == MARK_TAG)
}
