//! The meaning of `hours`.

use super::*;

#[test]
fn hours_follow_the_local_clock_overnight_and_across_its_changes() {
    let wall = |time: &str| {
        Wall(
            format!("2026-{time}Z")
                .parse::<jiff::Timestamp>()
                .unwrap()
                .as_millisecond(),
        )
    };
    // The clocks change on two Sundays, 29 March and 25 October.
    for (ranges, now, opens) in [
        ("mon-fri 09:00-17:00", "03-27T15:59:59", None),
        ("mon-fri 09:00-17:00", "03-27T16:00", Some("03-30T07:00")),
        ("Sunday 22:00 - 6:00", "03-23T04:59", None),
        ("sun 22:00-06:00", "03-22T04:00", Some("03-22T21:00")),
        ("fri-mon 00:00-24:00", "03-23T23:00", Some("03-26T23:00")),
        (
            "['mon, wed 08:00-09:00', 20:00-00:00]",
            "03-24T07:00",
            Some("03-24T19:00"),
        ),
        ("02:30-04:00", "03-29T00:00", Some("03-29T01:00")),
        ("sun 02:00-03:00", "03-22T02:00", Some("04-05T00:00")),
        ("02:00-02:30", "10-25T00:30", Some("10-25T01:00")),
    ] {
        let keys = format!("slack: 'http://a', zone: Europe/Berlin, hours: {ranges}");
        let hours = parse(&keys).unwrap().sink.hours.unwrap();
        assert_eq!(hours.closed_until(wall(now)), opens.map(wall), "{ranges}");
    }
}

#[test]
fn hours_that_are_unclear_or_without_effect_are_errors() {
    for ranges in [
        "[]",
        "''",
        "9-17",
        "09:00-09:00",
        "09:00-24:01",
        "09:60-11:00",
        "t 09:00-10:00",
        "[sat,sun 10:00-14:00]",
        "'09:00-12:00, 13:00-17:00'",
        "09:00-17:00, alerts: false",
    ] {
        let errors = parse(&format!("slack: 'http://a', hours: {ranges}")).expect_err(ranges);
        assert!(errors[0].message.contains("'hours'"), "{errors:?}");
    }
    assert!(parse("alive: 'http://a', hours: 09:00-17:00").is_err());
}
