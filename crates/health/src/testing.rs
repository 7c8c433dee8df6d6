//! Fixtures for the tests of this crate.

use std::sync::Arc;

use base::Duration;

use crate::definition::{Definition, ProbeSpec, Rule};

/// A target with default settings and an interval of ten seconds.
pub(crate) fn definition(name: &str) -> Arc<Definition> {
    Arc::new(Definition {
        name: name.into(),
        probe: ProbeSpec::http_get("http://127.0.0.1:8080/"),
        interval: Duration::from_secs(10),
        timeout: Duration::from_secs(2),
        rule: Rule::default(),
        confirm: 0,
        paused: false,
        labels: Box::default(),
        group: None,
        alerting: None,
        networks: None,
        from: None,
    })
}

/// A different address in the network `a.b.0.0/16` for each target.
pub(crate) fn host(slot: base::Slot, [a, b]: [u8; 2]) -> std::net::IpAddr {
    let [.., c, d] = slot.0.to_be_bytes();
    [a, b, c, d].into()
}
