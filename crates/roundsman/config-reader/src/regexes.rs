//! Compiles the regular expressions of targets within size limits.

use regex::bytes::{Regex, RegexBuilder};

/// The maximum length of a pattern in bytes.
pub const LENGTH_MAX: usize = 16 << 10;
/// Program sizes that are tried in turn, since the library does not report the actual size.
const SIZES: [usize; 3] = [32 << 10, 512 << 10, 4 << 20];
/// The total estimated size of one target's patterns.
pub(crate) const TARGET_SIZE_MAX: usize = 32 << 20;

/// Returns the regex and an estimate of its size in bytes. With `lines`, `^` and `$` match at line
/// breaks. Errors do not quote the pattern, because it may come from a variable.
pub fn compile(pattern: &str, lines: bool) -> Result<(Regex, usize), String> {
    if pattern.len() > LENGTH_MAX {
        return Err("the pattern is longer than 16 KiB; split it".to_owned());
    }
    let mut builder = RegexBuilder::new(pattern);
    builder.multi_line(lines).crlf(lines);
    for size in SIZES {
        match builder.size_limit(size).build() {
            Ok(regex) => return Ok((regex, size)),
            Err(regex::Error::CompiledTooBig(_)) => {}
            Err(error) => {
                let error = error.to_string();
                let reason = error.lines().last().unwrap_or_default();
                return Err(reason.trim_start_matches("error: ").to_owned());
            }
        }
    }
    Err("the pattern compiles to more than 4 MiB; use smaller repetition counts".to_owned())
}
