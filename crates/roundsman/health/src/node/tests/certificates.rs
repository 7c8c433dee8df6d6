//! When a sink is warned of a certificate's expiry.

use model::{Alerting, Expiry};

use super::*;
use crate::alerts::{Act, Kind, Plan, Sink};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
const OFF: Option<Duration> = Some(Duration::ZERO);
/// The wall-clock time at which a [`Harness`] starts.
const START: Wall = Wall(10_000_000_000);

/// A target with this `warn.cert_valid_for`.
fn shop(cert_valid_for: Option<Duration>) -> Arc<Definition> {
    changed(every_second("shop"), |it| {
        it.alerting = Some(Box::new(Alerting {
            cert_valid_for,
            ..Alerting::default()
        }));
    })
}

fn start(disk: BTreeMap<Key, Vec<u8>>, cert_valid_for: Option<Duration>) -> Harness {
    let mut harness = Harness::new(Config::default(), disk);
    harness.hang = true;
    harness.load(&[shop(cert_valid_for)]);
    harness.handle(Input::Alerting(Arc::new(Plan {
        sinks: vec![Sink::new("oncall")],
        ..Plan::default()
    })));
    harness
}

/// Completes the checks of one minute, and returns the messages about the certificate.
fn run(harness: &mut Harness, complete: impl Fn(Check) -> Input) -> Vec<Act> {
    let mut sent = Vec::new();
    for _ in 0..120 {
        harness.run_for(SECOND / 2);
        for check in std::mem::take(&mut harness.hung) {
            harness.handle(complete(check));
        }
        for message in std::mem::take(&mut harness.alerts) {
            harness.handle(Input::Alerted(message.id, alerts::Answer::Delivered));
            if message.items[0].kind == Kind::Certificate {
                sent.push(message.act);
            }
        }
    }
    sent
}

/// Like [`run`], with a certificate that expires `left` after [`START`].
fn serve(harness: &mut Harness, lifetime: Option<Duration>, left: Duration) -> Vec<Act> {
    run(harness, |check| {
        let mut probed = outcome(check.slot, check.ticket, CheckResult::Passed);
        probed.expiry = Some(Expiry::certificate(model::alerting::after(START, left)));
        probed.cert_lifetime = lifetime;
        Input::Probed(probed)
    })
}

#[test]
fn the_period_is_a_quarter_of_the_lifetime_up_to_21_days_unless_it_is_configured() {
    for (configured, lifetime, period) in [
        (None, DAY, 6 * HOUR),
        (None, 6 * DAY, 36 * HOUR),
        (None, 45 * DAY, 270 * HOUR),
        (None, 90 * DAY, 21 * DAY),
        (Some(21 * DAY), 45 * DAY, 21 * DAY),
        (Some(DAY), 90 * DAY, DAY),
    ] {
        let mut harness = start(BTreeMap::new(), configured);
        let before = serve(&mut harness, Some(lifetime), period + HOUR);
        assert_eq!(before, [], "{lifetime:?}");
        let within = serve(&mut harness, Some(lifetime), period);
        assert_eq!(within, [Act::Begins], "{lifetime:?}");
    }
}

#[test]
fn off_ends_a_warning_even_while_the_target_is_down() {
    let mut harness = start(BTreeMap::new(), None);
    assert_eq!(serve(&mut harness, Some(6 * DAY), HOUR), [Act::Begins]);
    assert_eq!(run(&mut harness, |check| probed(check, REFUSED)), []);

    harness.load(&[shop(OFF)]);
    assert_eq!(
        run(&mut harness, |check| probed(check, REFUSED)),
        [Act::Ends]
    );
    assert_eq!(serve(&mut harness, Some(6 * DAY), Duration::ZERO), []);
}

#[test]
fn an_early_warning_of_an_older_release_ends_and_returns_when_it_is_due() {
    // Without a lifetime, the stored warning has no field for it.
    let left = 36 * HOUR + 150 * SECOND;
    let mut older = start(BTreeMap::new(), None);
    assert_eq!(serve(&mut older, None, left), [Act::Begins]);

    let mut harness = start(older.disk, None);
    assert_eq!(serve(&mut harness, Some(6 * DAY), left), [Act::Ends]);
    assert_eq!(serve(&mut harness, Some(6 * DAY), left), []);
    assert_eq!(serve(&mut harness, Some(6 * DAY), left), [Act::Begins]);
}

#[test]
fn an_expired_certificate_causes_an_outage_without_a_warning() {
    let mut harness = start(BTreeMap::new(), None);
    // The verdict takes longer than a warning would wait for others.
    harness.load(&[changed(shop(None), |it| it.interval = 15 * SECOND)]);
    assert_eq!(serve(&mut harness, Some(6 * DAY), 6 * DAY), []);

    let sent = run(&mut harness, |check| {
        let result = CheckResult::Failed(Reason::CertExpired);
        let mut probed = outcome(check.slot, check.ticket, result);
        probed.expiry = Some(Expiry::certificate(START));
        Input::Probed(probed)
    });
    assert_eq!(harness.state("shop"), State::Down);
    assert_eq!(sent, []);
}

/// A passed check that finds a certificate with this name, which expires `left` after [`START`].
fn presents(check: Check, left: Duration, name: Option<&str>) -> Input {
    let mut probed = outcome(check.slot, check.ticket, CheckResult::Passed);
    probed.expiry = Some(Expiry::certificate(model::alerting::after(START, left)));
    probed.asset_name = name.map(Arc::from);
    Input::Probed(probed)
}

fn stored_name(harness: &Harness) -> Option<&str> {
    let warnings = &harness.node.incidents.warnings()["shop"];
    warnings[0].asset_name().map(|name| &**name)
}

#[test]
fn a_warning_of_an_older_release_gains_its_name_without_a_message() {
    let mut harness = start(BTreeMap::new(), None);
    assert_eq!(serve(&mut harness, None, 10 * DAY), [Act::Begins]);
    assert_eq!(stored_name(&harness), None);

    let sent = run(&mut harness, |check| {
        presents(check, 10 * DAY, Some("CN=a"))
    });
    assert_eq!(sent, []);
    assert_eq!(stored_name(&harness), Some("CN=a"));

    let mut harness = start(harness.disk, None);
    assert_eq!(run(&mut harness, |check| probed(check, REFUSED)), []);
    assert_eq!(stored_name(&harness), Some("CN=a"));
}

#[test]
fn servers_with_different_names_cause_no_writes() {
    let mut harness = start(BTreeMap::new(), None);
    run(&mut harness, |check| {
        presents(check, 10 * DAY, Some("CN=a"))
    });
    let version = harness.node.shared.cluster.store.version();

    let names = ["CN=a", "CN=b"];
    let alternate =
        |check: Check| presents(check, 10 * DAY, Some(names[check.ticket.0 as usize % 2]));
    assert_eq!(run(&mut harness, alternate), []);
    assert_eq!(harness.node.shared.cluster.store.version(), version);
}

#[test]
fn the_name_follows_the_certificate_and_the_definition() {
    let mut harness = start(BTreeMap::new(), None);
    run(&mut harness, |check| {
        presents(check, 10 * DAY, Some("CN=a"))
    });
    run(&mut harness, |check| presents(check, 9 * DAY, Some("CN=b")));
    assert_eq!(stored_name(&harness), Some("CN=b"));

    harness.load(&[changed(shop(None), |shop| shop.rule.rise += 1)]);
    assert_eq!(
        run(&mut harness, |check| presents(check, 9 * DAY, None)),
        []
    );
    assert_eq!(stored_name(&harness), None);
}
