//! Whole nodes behind NAT and firewalls, with blocked UDP, loss and long links.

use crate::script::{has_no_new_failure, holds, parse};

/// Returns scenario text with one site per word of `accesses`, and one node per site. All nodes join through
/// the first two. The text has the placeholder `LINK`, which [`links_work`] replaces with a delay and a loss.
fn sites(accesses: &str) -> String {
    let site = |(nth, access)| {
        format!("site s{nth} access={access} LINK\nnode n{nth} site=s{nth} join=n1,n2\n")
    };
    (1..).zip(accesses.split(' ')).map(site).collect()
}

/// Runs a cluster with round trips of 2 to 300 ms and up to 2% loss, and checks the simulator's invariants,
/// which cover routes and duplicate addresses. The nodes send test messages (`ping`) only after a minute.
/// Until then, the nodes must detect broken links from their ordinary traffic.
#[track_caller]
fn links_work(declarations: &str, steps: &str) {
    // Six seeds include packet loss, and nine cover every combination of delay and loss.
    for seed in world::seeds(6).take(9) {
        let delay = ["0.075s", "0.0005s", "0.0375s"][seed as usize % 3];
        let loss = seed / 3 % 3 * 5;
        let declarations = declarations.replace("LINK", &format!("delay={delay} loss={loss}"));
        let text = format!(
            "seed {seed}\nend 75s\ndetail api\n{declarations}\ntarget t count=12\n{steps}\n61s.. ping *"
        );
        if declarations.contains("alias_of") {
            has_no_new_failure(&parse(&text));
        } else {
            holds(&text);
        }
    }
}

#[test]
fn an_open_network_needs_no_tcp_connection_and_few_link_probes() {
    links_work(&sites("open open open open"), "");
    links_work("node n count=14", "");
}

#[test]
fn a_cluster_forms_without_udp() {
    links_work(&sites("no-udp no-udp no-udp"), "");
}

#[test]
fn no_member_is_declared_dead_when_udp_fails_later() {
    for access in ["no-udp", "no-udp-in", "no-udp-out", "small-mtu"] {
        links_work(
            &sites("open open open"),
            &format!("35s.. filter s3 access={access}"),
        );
    }
    links_work(&sites("open open open"), "35s.. filter s* access=no-udp");
}

#[test]
fn links_return_to_udp_when_it_recovers() {
    links_work(&sites("open open no-udp"), "20s.. filter s3 access=open");
}

#[test]
fn a_node_that_only_connects_outwards_is_a_full_member() {
    links_work(&sites("open open firewall"), "");
    links_work(&sites("open no-udp nat"), "");
}

#[test]
fn a_connection_that_dies_silently_is_replaced_in_time() {
    links_work(&sites("open open nat"), "20s flush s3\n35s flush s3");
}

#[test]
fn sites_that_cannot_reach_each_other_relay_through_a_node_that_both_reach() {
    links_work(&sites("open nat nat"), "");
    links_work(&sites("open firewall firewall nat"), "");
}

#[test]
fn nodes_behind_nat_switch_to_another_relay_when_theirs_fails() {
    links_work(&sites("open open nat nat"), "20s.. blackout s1");
    links_work(&sites("open open nat nat"), "20s.. blackout s2");
}

#[test]
fn a_node_is_rejected_for_a_duplicate_address_only_if_another_node_has_that_address() {
    let twins = sites("open open nat nat").replace("node n4", "node n4 address_of=n3");
    links_work(&twins, "0s..20s kill n4");
    links_work(
        &sites("open open nat"),
        "20s..20.1s blackout s3\n20s wipe n3",
    );
}

#[test]
fn a_remote_member_is_not_replaced_by_a_local_node_that_has_the_same_address() {
    let neighbour = "node n4 site=s3 join=n1 alias_of=n2\n";
    links_work(&(sites("open nat nat") + neighbour), "");
    // Add n5, which has n3's address inside n2's site. Now n2 and n3 each reach a wrong node at the other's
    // address, so neither sees a failure that would make it look for a relay.
    links_work(
        &(sites("open nat nat") + neighbour + "node n5 site=s2 join=n1 alias_of=n3"),
        "",
    );
}

#[test]
fn a_member_behind_nat_is_not_rejected_by_a_node_that_reaches_itself_at_the_members_address() {
    links_work(
        &sites("open nat nat").replace("node n1", "node n1 alias_of=n2"),
        "",
    );
}
