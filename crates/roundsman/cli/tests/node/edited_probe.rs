//! A target keeps its state when its probe is edited.

use std::sync::atomic::Ordering::Relaxed;

use crate::support::node::Node;
use crate::support::targets::shop;

#[test]
fn a_target_stays_up_if_the_first_check_after_an_edit_fails() {
    let (server, is_up) = shop("broken");
    let config = |path: &str| {
        let url = format!("http://{}/{path}", server.address);
        format!(
            "targets: [{{ name: shop, http: '{url}', interval: 200ms, timeout: 200ms, fall: 60 }}]"
        )
    };
    let node = Node::start(&config("old"));

    // A recent change of state would itself count as a recent result.
    node.wait_state("shop", "up");
    node.wait("the state is old", || server.requests().len() > 40);

    is_up.store(false, Relaxed);
    node.reload(&config("new"));
    node.wait("the new probe has failed", || {
        let explanation = node.get("/v1/targets/shop/explain");
        explanation["recent"][0]["result"] == "failed"
    });
    assert_eq!(node.state("shop"), "up");
}
