//! Fixtures for the tests of this crate.

use std::sync::Arc;

use base::{Duration, Slot, Ticket};
use model::outcome::Probed;
use model::{CheckResult, Definition, ProbeSpec};

pub(crate) fn definition(name: &str) -> Arc<Definition> {
    Arc::new(Definition {
        confirm: 0,
        ..Definition::new(name, ProbeSpec::http_get("http://127.0.0.1:8080/"))
    })
}

pub(crate) fn changed(
    mut definition: Arc<Definition>,
    change: impl FnOnce(&mut Definition),
) -> Arc<Definition> {
    change(Arc::make_mut(&mut definition));
    definition
}

/// The result of a probe of a public address, during which the node did not stall.
pub(crate) fn outcome(slot: Slot, ticket: Ticket, result: CheckResult) -> Probed {
    Probed {
        slot,
        ticket,
        result,
        late: Duration::ZERO,
        timeout: Duration::from_secs(1),
        local: false,
        address: Some(host(slot, [198, 18])),
        transit: model::Transit::default(),
        latency: None,
        expiry: None,
        cert_lifetime: None,
        asset_name: None,
        excerpt: None,
        container: None,
        detail: None,
    }
}

/// A different address in the network `a.b.0.0/16` for each target.
pub(crate) fn host(slot: Slot, [a, b]: [u8; 2]) -> std::net::IpAddr {
    let [.., c, d] = slot.0.to_be_bytes();
    [a, b, c, d].into()
}
