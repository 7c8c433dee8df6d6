//! `keygen`: generates a cluster key.

use std::process::ExitCode;

use crate::out;

/// Prints one key, as a line for a key file.
pub(crate) fn keygen() -> ExitCode {
    out::print_line(transport::fresh_key().expose());
    ExitCode::SUCCESS
}
