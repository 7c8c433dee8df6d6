//! The system's trusted roots, which all TLS clients of a process share.

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;

use super::chain::Roots;

static SYSTEM: OnceLock<Arc<ArcSwap<Roots>>> = OnceLock::new();

/// The system's roots, which are loaded on first use.
pub(crate) fn system() -> &'static Arc<ArcSwap<Roots>> {
    SYSTEM.get_or_init(|| Arc::new(ArcSwap::from_pointee(load().0)))
}

/// Reloads the system's roots for all clients that use them. Blocks for a few milliseconds.
pub fn reload() {
    if let Some(roots) = SYSTEM.get()
        && let (loaded, true) = load()
    {
        roots.store(Arc::new(loaded));
    }
}

/// The system's roots, or Mozilla's if the system has none.
/// The flag is false if a lack of descriptors or memory, or an I/O error, left the list incomplete.
fn load() -> (Roots, bool) {
    let found = rustls_native_certs::load_native_certs();
    let is_complete = !found.errors.iter().any(|error| {
        matches!(&error.kind, rustls_native_certs::ErrorKind::Io { inner, .. } if config_reader::files::is_transient(inner))
    });
    let roots = Some(Roots::new(found.certs, false)).filter(|roots| !roots.is_empty());
    (roots.unwrap_or_else(Roots::mozilla), is_complete)
}
