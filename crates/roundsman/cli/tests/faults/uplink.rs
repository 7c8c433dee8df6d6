//! A single node behind NAT, whose uplink fails and whose targets fail.

use std::net::SocketAddr;
use std::time::Duration;

use testkit::Wait;
use testkit::webhook::Webhook;

use crate::fleet::node;
use crate::internet::{Internet, PUBLIC, Site, public_address};
use crate::support::targets::Targets;

const TARGETS: usize = 12;
/// Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(150);

/// Waits for one alert about each target, and returns all that have arrived.
fn alerts_about_all(webhook: &Webhook) -> Vec<String> {
    let mut alerts = Vec::new();
    let _ = Wait::new(TIMEOUT).every_ms(200).holds(|| {
        alerts.extend(webhook.take());
        alerts.len() >= TARGETS
    });
    assert_eq!(alerts.len(), TARGETS, "{alerts:#?}");
    alerts
}

#[test]
fn a_lost_uplink_is_no_outage_but_the_loss_of_all_targets_is() {
    let Some(internet) = Internet::new() else {
        return;
    };
    let (site, remote, local) = (Site::Office, Webhook::default(), Webhook::default());
    let office = internet.site(site);
    let targets = internet.servers.enter(|| Targets::start_at(PUBLIC));
    let router = office.enter(|| Targets::start_at(site.printer()));
    let hook = internet
        .servers
        .enter(|| remote.listen(public_address(TARGETS)));
    let mail = office.enter(|| local.listen(site.sink()));
    let api = SocketAddr::from(([127, 0, 0, 1], 7700));
    let mut config = format!(
        "node: {{ name: n0, uplink: '{}' }}\napi: {{ listen: '{api}' }}\n\
         alerts:\n- {{ name: remote, webhook: 'http://{hook}/', timeout: 2s }}\n- {{ name: local, webhook: 'http://{mail}/' }}\n\
         defaults: {{ interval: 2s, timeout: 2s }}\ntargets:\n- {{ name: router, http: '{}' }}\n",
        public_address(TARGETS + 1),
        router.url(0),
    );
    for nth in 0..TARGETS {
        config += &format!("- {{ name: web{nth}, http: '{}' }}\n", targets.url(nth));
    }
    let mut node = node(0, api, &config);
    node.spawn_program(office.command(testkit::roundsman!()));
    let get = |path: &str| office.enter(|| node.get_or_null(path));
    node.wait("all targets are up", || {
        let up = get("/v1/targets?state=up");
        up["items"].as_array().is_some_and(|it| it.len() > TARGETS)
    });

    internet.router().disconnected = Some(site);
    for alert in alerts_about_all(&local) {
        let is_gap = alert.starts_with("local unknown: web");
        assert!(
            is_gap && alert.contains("cannot be checked: no uplink"),
            "{alert}"
        );
    }
    internet.router().disconnected = None;
    for alert in alerts_about_all(&local) {
        assert!(alert.starts_with("local up: web"), "{alert}");
    }
    for nth in 0..TARGETS {
        let uptime = get(&format!("/v1/targets/web{nth}/uptime?over=1h"));
        assert!(
            uptime["down_ms"] == 0 && uptime["partial"] == true,
            "{uptime}"
        );
    }

    // The remote sink's first alerts must be these: nothing from the disconnection is left.
    internet.router().blocked = (0..TARGETS).map(|it| (site, public_address(it))).collect();
    for alert in alerts_about_all(&remote) {
        assert!(alert.starts_with("remote down: web"), "{alert}");
    }
}
