//! Nodes in containers and behind port mappings, and nodes that cannot join.

use std::process::Command;

use serde_json::json;
use testkit::free_address;

use crate::support::node::Node;
use crate::support::process::run;

/// Three containers `n1` to `n3` at 10.0.N.2, routed through the script's own network. Names come
/// from /etc/hosts, and all processes end with the script.
const CONTAINERS: &str = r#"
mount -t tmpfs none /run
mkdir /run/secrets
"$BIN" keygen >/run/secrets/cluster_key
: >hosts
echo 'hosts: files' >nsswitch.conf
mount --bind hosts /etc/hosts
mount --bind nsswitch.conf /etc/nsswitch.conf
export RESOLV_MULTI=on
echo 1 >/proc/sys/net/ipv4/ip_forward
inside() { net=/run/netns/n$1; shift; nsenter --net=$net "$@"; }
for n in 1 2 3; do
  ip netns add n$n
  ip link add v$n type veth peer name eth0 netns n$n
  ip address add 10.0.$n.1/24 dev v$n
  ip link set v$n up
  inside $n sh -ec "ip link set lo up; ip link set eth0 up
    ip address add 10.0.$n.2/24 dev eth0; ip route add default via 10.0.$n.1"
done
start() {
  n=$1; shift
  nsenter --net=/run/netns/n$n "$BIN" run "$@" --node node$n --data-dir data$n 2>>log$n &
  echo $! >pid$n
}
members() { inside $1 "$BIN" members 2>&1; }
# Whether node $1 lists $2 members that match $3.
lists() { [ "$(members $1 | grep -c "^node.*$3")" = $2 ]; }
await() {
  end=$(($(date +%s) + 90))
  until "$@"; do
    [ $(date +%s) -lt $end ] || { echo "timed out: $*"; members 1; tail -n 30 log*; exit 1; }
    sleep 0.2
  done
}
"#;

fn in_containers(script: &str) {
    if !testkit::enter_network() {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let compose = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../packaging/compose");
    run(Command::new("unshare")
        .args(["--mount", "--pid", "--fork", "--kill-child", "sh", "-ec"])
        .arg([CONTAINERS, script].concat())
        .env("BIN", testkit::roundsman!())
        .env("COMPOSE", compose)
        .current_dir(&directory))
    .success();
}

#[test]
fn the_compose_example_forms_a_cluster_although_its_names_resolve_late() {
    in_containers(
        r#"
for n in 1 2 3; do start $n "$COMPOSE/roundsman.yaml"; done
is_unresolved() { members 1 | grep -q 'node3:7718: the name cannot be resolved'; }
await is_unresolved
for n in 1 2 3; do echo "10.0.$n.2 node$n" >>hosts; done
for n in 1 2 3; do await lists $n 3 'alive *10\.0\..\.2:7718'; done
has_joined() { ! members 1 | grep -q join; }
await has_joined
"#,
    );
}

/// Every packet arrives from the router's address and a random port, as with Docker's proxy.
#[test]
fn nodes_behind_port_mappings_form_a_cluster() {
    if testkit::program("NFT", "nft").is_none() {
        return;
    }
    in_containers(
        r#"
ip address add 192.0.2.1/32 dev lo
nft -f - <<END
table ip mapping {
  chain pre { type nat hook prerouting priority -100
    $(for n in 1 2 3; do for p in tcp udp; do
      echo "ip daddr 192.0.2.1 $p dport 1000$n dnat to 10.0.$n.2:7718"; done; done)
  }
  chain post { type nat hook postrouting priority 100; masquerade random; }
  chain others { type filter hook forward priority 0; policy drop; ct status dnat accept; }
}
END
cat >config.yaml <<END
cluster: { listen: "0.0.0.0:7718", join: ["outer:10001"], key_file: /run/secrets/cluster_key }
targets: [{ name: self, interval: 1s, timeout: 1s, tcp: "127.0.0.1:7717" }]
END
for n in 1 2 3; do start $n config.yaml --cluster-advertise outer:1000$n; done
await grep -qs own_address_unresolved log1
echo '192.0.2.1 outer' >hosts
is_up() { inside $1 "$BIN" status --fail-on down,unknown | grep -q ' self'; }
for n in 1 2 3; do await lists $n 3 'alive *192\.0\.2\.1:1000'; await is_up $n; done
"#,
    );
}

#[test]
#[ignore = "waits for lookups and for the failure detector"]
fn changed_records_move_a_node_and_remove_killed_ones() {
    in_containers(
        r#"
for n in 1 2 3; do echo "10.0.$n.2 pods pod$n"; done >hosts
cat >config.yaml <<END
cluster:
  listen: "0.0.0.0:7718"
  join: ["pods:7718"]
  forget_unlisted_after: 5s
  key_file: /run/secrets/cluster_key
targets: []
END
for n in 1 2 3; do start $n config.yaml --cluster-advertise pod$n; done
await lists 1 3 alive
inside 2 ip address add 10.0.2.3/24 dev eth0
printf '10.0.1.2 pods pod1\n10.0.2.3 pods pod2\n10.0.3.2 pods pod3\n' >hosts
await lists 1 1 'alive *10\.0\.2\.3:7718'
kill -KILL $(cat pid2 pid3)
echo '10.0.1.2 pods pod1' >hosts
await lists 1 1 ''
grep -q member_forgotten log1
"#,
    );
}

fn start(name: &str, listen: &str, label: &str, join: &[&str]) -> Node {
    let config = format!("cluster: {{ listen: '{listen}', label: {label}, join: {join:?} }}\n");
    Node::start_with(&["--node", name], &config)
}

#[test]
fn a_node_that_cannot_join_reports_each_address_and_its_cause() {
    let [own, foreign, closed] = [(); 3].map(|()| free_address().to_string());
    let other = start("other", &foreign, "theirs", &[&foreign]);
    // A list of only the node itself is no failure.
    other.wait_shows("/metrics", "\nroundsman_cluster_joined 1\n");

    let node = start("node", &own, "ours", &[&own, &foreign, &closed]);
    let causes = || {
        let members = node.get_or_null("/v1/members");
        let failures = members["join_failures"].as_array()?.iter();
        let failures: Vec<_> = failures.map(|it| [&it["address"], &it["cause"]]).collect();
        Some(json!([members["joined"], failures]))
    };
    let expected = json!([false, [[foreign, "rejected"], [closed, "refused"]]]);
    node.wait("both causes are known", || {
        causes() == Some(expected.clone())
    });
    let refused = format!("{closed}: connection refused");
    let printed = node.cli(&["members"]).out;
    let page = node.text("/");
    for text in [printed, page] {
        assert!(
            text.contains("has not joined") && text.contains(&refused),
            "{text}"
        );
    }
    let metrics = node.text("/metrics");
    let series = format!("roundsman_join_failure{{address=\"{closed}\",cause=\"refused\"}} 1");
    assert!(metrics.contains(&series) && metrics.contains("\nroundsman_cluster_joined 0\n"));

    let _late = start("late", &closed, "ours", &[&own]);
    node.wait("it has joined", || {
        node.get("/v1/members")["joined"] == true
    });
}

#[test]
#[ignore = "waits for the grace period of the warning"]
fn a_failed_join_and_its_recovery_are_logged() {
    let [own, closed] = [(); 2].map(|()| free_address().to_string());
    let node = start("node", &own, "ours", &[&closed]);
    node.wait_log("join_failed");
    let log = node.log();
    assert!(log.contains(&format!("{closed}: connection refused")));
    let _late = start("late", &closed, "ours", &[]);
    node.wait_log("join_recovered");
}
