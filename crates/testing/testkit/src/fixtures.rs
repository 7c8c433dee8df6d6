//! Mock servers, certificates and temporary files. All of them panic on errors.
#![expect(clippy::unwrap_used, reason = "test support")]

mod blackbox;
mod relay;
mod servers;
mod tls;

use std::{fmt, fs};

use tempfile::NamedTempFile;

pub use blackbox::Blackbox;
pub use rcgen::CertificateParams;
pub use relay::Relay;
pub use servers::{
    closed_port, hang_after, header, ok, read_request, respond_and_wait, respond_with, response,
    route, serve, serve_at, serve_udp, tunnel,
};
pub use tls::{
    Authority, Identity, accept_tls, as_authority, as_client, as_end_entity, as_server,
    limit_to_domain, params, params_for, respond_ok, serve_https, serve_tls, set_years,
};

/// A file that is deleted when dropped. It is displayed as its path.
pub struct TempFile(NamedTempFile);

impl TempFile {
    pub fn new(content: impl AsRef<[u8]>) -> Self {
        let file = Self(NamedTempFile::new().unwrap());
        file.write(content);
        file
    }

    pub fn write(&self, content: impl AsRef<[u8]>) {
        fs::write(&self.0, content).unwrap();
    }

    /// The absolute path.
    pub fn path(&self) -> &str {
        self.0.path().to_str().unwrap()
    }
}

impl fmt::Display for TempFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path())
    }
}

/// Runs `future` on a new single-threaded runtime.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap().block_on(future)
}

/// `bytes` in lower-case hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
