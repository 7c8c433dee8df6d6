//! Fixtures for the tests of this crate.

use std::sync::Arc;

use model::{Definition, ProbeSpec};

pub(crate) fn definition(name: &str) -> Arc<Definition> {
    Arc::new(Definition {
        confirm: 0,
        ..Definition::new(name, ProbeSpec::http_get("http://127.0.0.1:8080/"))
    })
}
