//! A member that reaches etcd through nginx, which passes reads and writes but no watch events.

use std::net::SocketAddr;
use std::time::Duration;

use tempfile::TempDir;
use testkit::ensemble::single_etcd;
use testkit::fixtures::Relay;
use testkit::{Nginx, Process, free_address};

use super::monitoring::{get, metric};
use super::{TestGroup, WORKER, assert_contains};

/// Ann reaches etcd directly and is the coordinator. Bob reaches it through nginx.
struct Proxied {
    _members: [Process; 2],
    /// Bob's monitoring address.
    http: String,
    _nginx: Nginx,
    group: TestGroup,
}

impl Proxied {
    /// `watches` returns nginx's directive for watches, given etcd's address.
    fn start(watches: impl FnOnce(SocketAddr) -> String) -> Option<Self> {
        let (etcd, proxy) = (free_address(), free_address());
        let group = start_etcd(etcd)?;
        let server = format!(
            "listen {proxy} http2; location / {{ grpc_pass grpc://{etcd}; }} location /etcdserverpb.Watch/ {{ {}; }}",
            watches(etcd)
        );
        let nginx = Nginx::start(group.folder.path(), free_address(), &server)?;
        group.wait_until_succeeds(&["add", "a", "b"]);
        let ann = group.worker("ann");
        group.wait_until_served(&["a", "b"]);
        let http = free_address().to_string();
        let mut bob = crate::program();
        bob.args(["run", "--group", "orders", "--name", "bob", "--http", &http]);
        bob.args(["--registry", &format!("etcd://{proxy}"), "--"])
            .args(WORKER);
        let bob = group.spawn("bob", &mut bob);
        let proxied = Self {
            _members: [ann, bob],
            http,
            _nginx: nginx,
            group,
        };
        proxied.wait_until_bob_runs(1);
        Some(proxied)
    }

    fn wait_until_bob_runs(&self, count: usize) {
        let starts = || self.group.read("starts").matches(" bob\n").count();
        self.group.wait("bob runs his share", || starts() == count);
    }

    fn assert_bob_polls_and_says_so(&self) {
        let Self { group, http, .. } = self;
        group.wait_for_metric(http, "watch_stalled", 1.0);
        let (status, body) = get(http, "/readyz");
        assert_eq!(status, 200, "{body}");
        assert_contains(&body, "watch is stalled");
        assert!(metric(http, "warnings") >= 1.0);
        let is_warning = |line: &str| line.contains("WARN") && line.contains("watch");
        group.wait("it is logged", || {
            group.read("bob.log").lines().any(is_warning)
        });
        group.succeeds(&["add", "c", "d"]);
        self.wait_until_bob_runs(2);
        group.wait_until_served(&["a", "b", "c", "d"]);
        group.assert_no_overlaps();
    }
}

fn start_etcd(address: SocketAddr) -> Option<TestGroup> {
    let folder = TempDir::new().expect("a folder");
    Some(TestGroup {
        registry: format!("etcd://{address}"),
        serve: single_etcd(&format!("http://{address}"), folder.path(), &[])?,
        folder,
    })
}

#[test]
fn a_member_whose_watches_are_refused_polls_and_stays_ready() {
    if let Some(proxied) = Proxied::start(|_| "return 403".to_owned()) {
        proxied.assert_bob_polls_and_says_so();
    }
}

#[test]
fn a_member_polls_while_its_watch_is_silently_stalled_and_then_watches_again() {
    let relay = Relay::new(0, Duration::ZERO);
    let through_relay = |etcd: SocketAddr| {
        relay.switch(etcd.port());
        format!("grpc_pass grpc://127.0.0.1:{}", relay.port)
    };
    let Some(proxied) = Proxied::start(through_relay) else {
        return;
    };
    let Proxied { group, http, .. } = &proxied;
    group.wait_for_metric(http, "watch_stalled", 0.0);
    relay.freeze();
    proxied.assert_bob_polls_and_says_so();
    relay.thaw();
    group.wait_for_metric(http, "watch_stalled", 0.0);
    assert!(!get(http, "/readyz").1.contains("stalled"));
}
