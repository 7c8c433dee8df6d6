//! Messages about several targets, and about flapping ones.

use model::alerting::{Fault, Flapping, Item};
use model::{Definition, Onset, Phase, ProbeKinds, ProbeSpec, Status};

use super::services::sent;
use super::*;

fn reason_described_as(text: &str) -> AlertReason {
    let reasons = [
        Reason::CertExpired,
        Reason::NameNotFound,
        Reason::Refused,
        Reason::Reset,
        Reason::Timeout(Phase::Connect),
        Reason::Timeout(Phase::Processing),
        Reason::Unreachable,
    ];
    let found = reasons.into_iter().find(|it| it.description() == text);
    found.map_or_else(|| AlertReason::Other(text.into()), AlertReason::Status)
}

/// Outages of `t0`, `t1` and so on, each given as `address|observed IP address|reason|detail`.
fn outages(rows: &[&str]) -> Vec<Item> {
    let outage = |(nth, row): (usize, &&str)| {
        let parts: Vec<&str> = row.split('|').collect();
        let mut subject = Subject::example(&format!("t{nth}"), State::Down, parts[2]);
        subject.typed_reason = reason_described_as(parts[2]);
        subject.address = parts[0].into();
        subject.detail = parts.get(3).map(|it| Arc::from(*it));
        subject.onset = Some(Onset {
            passed_at: Wall(20_000),
            failed_at: Wall(30_000),
            address: parts[1].parse().ok(),
        });
        samples::item(subject, Kind::Outage, None)
    };
    rows.iter().enumerate().map(outage).collect()
}

fn edit(items: &mut [Item], change: impl Fn(&mut Subject)) {
    for item in items {
        change(Arc::make_mut(&mut item.subject));
    }
}

fn webhook(items: &[Item]) -> Value {
    sent(
        ("webhook", ""),
        &samples::message("s", Act::Begins, items.to_vec()),
    )
}

fn body(items: &[Item]) -> String {
    text(items, origin().now, &TimeZone::UTC)
}

const REFUSED: &str = "https://a.example.org/|10.0.0.5|refused|10.0.0.5:443";
const UNAVAILABLE: &str = "https://a.example.org/|10.0.0.5|status 503";

#[test]
fn the_title_states_what_was_observed_of_all_targets() {
    let redirected = "http://b/|10.0.0.5|refused|10.0.0.5:443";
    let silent = "a:22|10.0.0.5|timeout in connect|no response from 10.0.0.5:22 within 1s";
    let ping = "a|10.0.0.5|timeout in processing|3 of 3 packets to 10.0.0.5 lost";
    let expired = "a:443|10.0.0.5|certificate expired|CN=a expired on 2026-01-01";
    let unknown = "a.shop.co.uk:1||name not found|a.shop.co.uk does not exist";
    for (one, other, expected) in [
        (REFUSED, redirected, "10.0.0.5:443 refuses connections"),
        (
            REFUSED,
            "b:22|10.0.0.5|refused|10.0.0.5:22",
            "10.0.0.5 refuses connections",
        ),
        (
            REFUSED,
            "b:${PORT}|10.0.0.5|refused|10.0.0.5:443",
            "10.0.0.5 refuses connections",
        ),
        (REFUSED, "${URL}|10.0.0.5|refused", "refused"),
        (REFUSED, "b:443|10.0.0.6|refused|10.0.0.6:443", "refused"),
        (REFUSED, silent, "connections to 10.0.0.5 fail"),
        (silent, ping, "10.0.0.5 does not respond"),
        (
            silent,
            "b:22|10.0.0.6|unreachable",
            "all are in 10.0.0.0/24",
        ),
        (UNAVAILABLE, UNAVAILABLE, "status 503, all are on 10.0.0.5"),
        (UNAVAILABLE, "http://b/|10.0.0.6|status 503", "status 503"),
        (
            expired,
            expired,
            "certificate expired, CN=a expired on 2026-01-01",
        ),
        (
            expired,
            &expired.replace("=a", "=b"),
            "certificate expired, all are on 10.0.0.5",
        ),
        (unknown, unknown, "a.shop.co.uk does not resolve"),
        (
            unknown,
            &unknown.replace("a.", "b."),
            "their names in shop.co.uk do not resolve",
        ),
        (
            unknown,
            &unknown.replace("shop", "myshop"),
            "name not found",
        ),
        (
            unknown,
            &unknown.replace("|a.shop", "|sso"),
            "name not found",
        ),
    ] {
        let title = title(&outages(&[one, other]), Wall(0));
        assert_eq!(title, format!("2 targets are down: {expected} (t0, t1)"));
    }
}

#[test]
fn a_property_of_the_definitions_is_named_only_if_all_have_it() {
    let mut items = outages(&[UNAVAILABLE; 20]);
    let assert_shares = |items: &[Item], expected: &str| {
        let title = title(items, Wall(0));
        assert!(
            title.contains(&format!(": status 503, all {expected} (t0, ")),
            "{title}"
        );
    };
    edit(&mut items, |it| it.group = Some("web".into()));
    edit(&mut items[..19], |it| {
        it.labels = [("rack".into(), "7".into())].into()
    });
    assert_shares(&items, "are in group web");
    assert_shares(&items[..19], "have rack=7");
    edit(&mut items, |it| it.depends_on = ["db".into()].into());
    assert_shares(&items, "depend on db");
}

#[test]
fn one_private_address_at_two_sites_is_not_one_host() {
    let mut items = outages(&[REFUSED; 2]);
    edit(&mut items[..1], |it| it.zones = Some(["lab".into()].into()));
    assert_eq!(
        title(&items, Wall(0)),
        "2 targets are down: refused (t0, t1)"
    );
}

#[test]
fn the_title_of_gaps_names_their_network() {
    let mut items = outages(&["a:1||network unreachable|no response from 10.8.0.0/24"; 2]);
    edit(&mut items, |it| it.is_unchecked = true);
    assert_eq!(
        title(&items, Wall(0)),
        "2 targets cannot be checked: network unreachable, no response from 10.8.0.0/24 (t0, t1)"
    );
    assert!(title(&items[..1], Wall(0)).ends_with("(no response from 10.8.0.0/24)"));
    assert!(body(&items).ends_with("\nSince 1970-01-01 00:01:00 UTC"));
}

#[test]
fn the_rarest_reason_comes_first_and_the_body_fits_on_a_phone() {
    let mut rows = vec![UNAVAILABLE; 500];
    rows.push("10.0.0.9:5432|10.0.0.9|unreachable|10.0.0.9:5432");
    let mut items = outages(&rows);
    assert!(title(&items, Wall(0)).starts_with("501 targets are down: t500, t0, "));
    let text = body(&items);
    assert!(
        text.starts_with("unreachable (10.0.0.9:5432): t500\nstatus 503, 500 affected: t0, t1, "),
        "{text}"
    );
    assert!(text.ends_with("\nFirst failed check: 1970-01-01 00:00:30 UTC"));
    assert!(text.len() < 500, "{text}");

    for item in &mut items {
        item.ended = Some((Wall(120_000), End::Well));
    }
    assert!(body(&items).len() < 500);
}

#[test]
fn the_first_failed_check_does_not_replace_since() {
    let sent = webhook(&outages(&["|10.0.0.5|refused"]));
    let line = "t0 is down: refused, since 1970-01-01 00:01:00 UTC";
    assert_eq!(
        sent["text"],
        format!("{line}\nFirst failed check: 1970-01-01 00:00:30 UTC")
    );
    let item = &sent["items"][0];
    assert_eq!(item["text"], line);
    assert_eq!(item["since"], "1970-01-01T00:01:00.000Z");
    assert_eq!(item["first_failure"], "1970-01-01T00:00:30.000Z");
}

#[test]
fn groups_joining_targets_and_zones_link_to_their_incident() {
    let incident = "https://status.example/incidents?key=0000000000000001";
    let mut items = outages(&[REFUSED; 2]);
    assert_eq!(webhook(&items)["url"], incident);
    items[1].group = 2;
    assert_eq!(webhook(&items)["url"], "https://status.example/incidents");

    items[0].joins_group = true;
    let joined = webhook(&items[..1]);
    assert_eq!(joined["url"], incident);
    assert_eq!(
        joined["items"][0]["url"],
        "https://status.example/targets/t0"
    );
    assert!(body(&items).ends_with("Part of an incident that is already open: t0"));

    let zone = samples::item(samples::zone("lab"), Kind::Outage, None);
    assert_eq!(webhook(&[zone])["url"], incident);
}

#[test]
fn several_warnings_and_faults_link_to_their_incident_until_they_end() {
    let incident = "https://status.example/incidents?key=0000000000000001";
    let mut warnings = outages(&[REFUSED; 2]);
    for item in &mut warnings {
        item.kind = Kind::Certificate;
    }
    assert_eq!(webhook(&warnings)["url"], incident);
    assert_eq!(
        webhook(&warnings[..1])["url"],
        "https://status.example/targets/t0"
    );

    let mut node = Subject::example("n1", State::Up, "");
    node.is_node = true;
    let kind = Kind::Fault(Fault::Disk);
    let fault = samples::item(node.clone(), kind, None);
    assert_eq!(webhook(&[fault])["url"], incident);
    let ended = samples::item(node, kind, Some((Wall(90_000), End::Well)));
    assert_eq!(webhook(&[ended])["url"], "https://status.example/");
}

#[test]
fn each_stage_of_a_flapping_targets_alert_is_described() {
    let mut items = outages(&[REFUSED]);
    edit(&mut items, |it| {
        it.flapping = Some(Flapping {
            floor: Wall(0),
            changed_at: Wall(60_000),
            downtime: Duration::ZERO,
        });
    });
    assert!(body(&items).ends_with("and now stays down."));
    edit(&mut items, |it| it.continues_until = Some(Wall(360_000)));
    assert!(body(&items).ends_with("stays open until the target has been up for 10m."));

    let definition = Definition::new("t0", ProbeSpec::http_get("http://a/"));
    let mut status = Status::new(Wall(0));
    for at in [60_000, 170_000] {
        status = status.changed(State::Down, Wall(at), Reason::Refused, None, 0);
        status = status.changed(State::Up, Wall(at + 10_000), Reason::None, None, 0);
    }
    edit(&mut items, |it| {
        it.state = State::Up;
        it.continues_until = None;
        it.outages = Subject::of(
            (&definition, &status),
            &[],
            Wall(180_000),
            ProbeKinds::default(),
        )
        .outages;
    });
    assert!(body(&items).starts_with("t0 is flapping and is currently up\n"));

    items[0].ended = Some((Wall(180_000), End::Well));
    items.push(Item {
        since: Wall(170_000),
        ..items[0].clone()
    });
    assert_eq!(
        title(&items, Wall(0)),
        "t0 is up again after 2m of repeated outages"
    );
}
