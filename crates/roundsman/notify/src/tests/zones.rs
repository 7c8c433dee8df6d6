//! Notifications about zones, and about targets that are checked from several zones.

use model::alerting::Item;

use super::services::sent;
use super::*;
use crate::message::samples::{item, message, overall, zone};

const DETAIL: &str = "down from ap (timeout in connect), up from eu, us";
const NOW: Wall = Wall(120_000);

fn ended(item: &Item) -> Item {
    Item {
        ended: Some((NOW, End::Well)),
        ..item.clone()
    }
}

#[test]
fn the_headline_names_the_state_from_each_zone_once() {
    for (state, kind) in [
        (State::Down, Kind::Outage),
        (
            State::Up,
            Kind::Condition(model::alerting::Condition::Partial),
        ),
    ] {
        let mut items = [item(overall(state, DETAIL), kind, None)];
        assert_eq!(title(&items, NOW), format!("shop is {DETAIL}"));
        assert_eq!(
            text(&items, NOW, &TimeZone::UTC),
            format!("shop is {DETAIL}, since 1970-01-01 00:01:00 UTC")
        );
        items[0].times = 1;
        assert_eq!(
            title(&items, NOW),
            format!("shop is still {DETAIL} after 1m (reminder 1)")
        );
    }
    let headline = |state, kind, detail| title(&[item(overall(state, detail), kind, None)], NOW);
    assert_eq!(
        headline(
            State::Up,
            Kind::Condition(model::alerting::Condition::Partial),
            "unconfirmed from ap, up from eu"
        ),
        "shop is failing (unconfirmed) from ap, up from eu"
    );
    assert_eq!(
        headline(State::Unknown, Kind::Outage, DETAIL),
        format!("shop is failing (unconfirmed): {DETAIL}")
    );
    let many = format!("down from {}up from eu", "zone (refused), ".repeat(63));
    assert!(headline(State::Down, Kind::Outage, &many).len() < 200);

    let partial = item(
        overall(State::Up, DETAIL),
        Kind::Condition(model::alerting::Condition::Partial),
        None,
    );
    assert_eq!(
        text(&[ended(&partial)], NOW, &TimeZone::UTC),
        "shop is no longer reported down from any zone; \
         the outage began at 1970-01-01 00:01:00 UTC and lasted 1m"
    );
    let lost = item(
        overall(State::Up, "up from eu, no data from ap"),
        Kind::Outage,
        None,
    );
    assert_eq!(
        title(&[ended(&lost)], NOW),
        "shop is no longer known to be down: up from eu, no data from ap"
    );
    let mut unchecked = Subject::example("db", State::Unknown, "no live node");
    unchecked.is_unchecked = true;
    let unchecked = item(unchecked, Kind::Outage, None);
    assert_eq!(
        title(&[unchecked], NOW),
        "db cannot be checked: no live node"
    );
}

#[test]
fn titles_distinguish_zones_from_targets_of_the_same_name() {
    let [lab, office] = ["lab", "office"].map(|name| item(zone(name), Kind::Outage, None));
    let target = item(
        Subject::example("lab", State::Down, "refused"),
        Kind::Outage,
        None,
    );
    for (items, expected) in [
        (vec![office.clone()], "zone office is unreachable"),
        (
            vec![ended(&office)],
            "zone office is reachable again after 1m",
        ),
        (
            vec![ended(&lab), ended(&office)],
            "2 zones are reachable again after 1m: lab, office",
        ),
        (
            vec![lab.clone(), office],
            "2 zones are unreachable: lab, office",
        ),
        (
            vec![target, lab],
            "2 targets and zones are down or are unreachable: zone lab, lab",
        ),
    ] {
        assert_eq!(title(&items, NOW), expected);
    }
}

#[test]
fn programs_can_recognize_zones_and_partial_outages() {
    let body =
        |sink: &str, item: &Item| sent((sink, ""), &message("s", Act::Begins, vec![item.clone()]));
    let office = item(zone("office"), Kind::Outage, None);
    assert_eq!(body("webhook", &office)["items"][0]["kind"], "zone");
    assert_eq!(
        body("alertmanager", &office)[0]["labels"],
        json!({ "alertname": "ZoneUnreachable", "zone": "office" })
    );
    let partial = item(
        overall(State::Up, DETAIL),
        Kind::Condition(model::alerting::Condition::Partial),
        None,
    );
    let sent = &body("webhook", &partial)["items"][0];
    assert_eq!(
        [&sent["kind"], &sent["state"], &sent["detail"]],
        ["partial", "warning", DETAIL]
    );
    assert_eq!(
        body("alertmanager", &partial)[0]["labels"],
        json!({ "alertname": "TargetDownFromSomeZones", "target": "shop" })
    );
}
