//! When a warning that comes and goes ends.

use model::alerting::after;
use model::{Alerting, Asset, Expiry};

use super::*;
use crate::alerts::Warning;

const DAY: Duration = Duration::from_hours(24);
/// The wall-clock time at which a [`Harness`] starts.
const START: Wall = Wall(10_000_000_000);
const LIMIT: Duration = Duration::from_millis(100);

/// A node with one target, whose checks a test completes one at a time.
struct Shop {
    harness: Harness,
    asset: Asset,
}

impl Shop {
    fn new() -> Self {
        Self::from_disk(BTreeMap::new())
    }

    fn from_disk(disk: BTreeMap<Key, Vec<u8>>) -> Self {
        let mut harness = Harness::new(Config::default(), disk);
        harness.hang = true;
        let mut shop = Self {
            harness,
            asset: Asset::Certificate,
        };
        shop.configure(Some(LIMIT), None);
        shop
    }

    fn configure(&mut self, latency: Option<Duration>, cert_valid_for: Option<Duration>) {
        self.harness.load(&[changed(every_second("shop"), |shop| {
            shop.alerting = Some(Box::new(Alerting {
                latency,
                cert_valid_for,
                ..Alerting::default()
            }));
        })]);
    }

    /// Completes one check for each character, and returns the warning after the last.
    ///
    /// A digit is the days until the expiry, and `s` a slow response. `.` is a clean check, `x` a failed one,
    /// and `?` an inconclusive one.
    fn checks(&mut self, script: &str) -> Option<Warning> {
        for step in script.chars() {
            while self.harness.hung.is_empty() {
                self.harness.run_for(SECOND / 4);
            }
            let check = self.harness.hung.remove(0);
            let result = match step {
                'x' => REFUSED,
                '?' => CheckResult::Inconclusive(model::InconclusiveReason::Ports),
                _ => CheckResult::Passed,
            };

            let mut probed = outcome(check.slot, check.ticket, result);
            probed.latency = Some(if step == 's' { LIMIT * 2 } else { LIMIT });
            let at = after(START, step.to_digit(10).unwrap_or(90) * DAY + 60 * SECOND);
            probed.expiry =
                (result == CheckResult::Passed).then_some(Expiry { of: self.asset, at });
            self.harness.handle(Input::Probed(probed));
        }
        let warnings = self.harness.node.incidents.warnings().get("shop")?;
        Some(warnings[0].clone())
    }

    fn clean(&mut self, count: usize) -> Option<Warning> {
        self.checks(&".".repeat(count))
    }
}

/// For each kind of warning, a target and the checks that begin and end its warning.
fn kinds() -> [(Shop, &'static str, &'static str); 3] {
    let domain = Shop {
        asset: Asset::Domain,
        ..Shop::new()
    };
    [
        (Shop::new(), "9", "."),
        (domain, "9", "."),
        (Shop::new(), "sss", "..."),
    ]
}

#[test]
fn a_warning_that_returns_stays_open_until_20_consecutive_checks_are_clean() {
    for (mut shop, begin, end) in kinds() {
        assert!(shop.checks(begin).is_some());
        assert_eq!(shop.checks(end), None);
        let returned = shop.checks(begin);
        assert!(returned.is_some());

        for interruption in [&begin[..1], "x", begin] {
            assert_eq!(shop.clean(19), returned, "{begin}");
            assert_eq!(shop.checks(interruption), returned, "{begin}");
        }
        assert_eq!(shop.clean(19), returned);
        assert_eq!(shop.checks("?"), returned);
        assert_eq!(
            shop.clean(if begin == "sss" { 3 } else { 1 }),
            None,
            "{begin}"
        );
    }
}

#[test]
fn only_a_return_within_20_checks_counts() {
    for (return_at, is_recurring) in [(20, true), (21, false)] {
        for (mut shop, begin, end) in kinds() {
            shop.checks(begin);
            shop.checks(end);
            shop.clean(return_at - begin.len());
            assert!(shop.checks(begin).is_some());

            assert_eq!(shop.checks(end).is_some(), is_recurring, "{begin}");
        }
    }
}

#[test]
fn a_restart_keeps_a_warning_recurring() {
    for script in ["9.9", "sss...sss"] {
        let mut shop = Shop::new();
        let returned = shop.checks(script);
        shop.harness.run_for(SECOND);

        let mut shop = Shop::from_disk(shop.harness.disk);
        assert_eq!(shop.clean(19), returned, "{script}");
        assert_eq!(shop.clean(1), None, "{script}");
    }
}

#[test]
fn two_expiring_certificates_settle_on_the_sooner_one() {
    let mut shop = Shop::new();
    let sooner = shop.checks("5");
    let later = shop.checks("9");
    assert_ne!(later, sooner);
    assert_eq!(shop.checks("5"), sooner);

    let version = shop.harness.node.shared.cluster.store.version();
    assert_eq!(shop.checks("995959995"), sooner);
    assert_eq!(shop.checks(&"9".repeat(19)), sooner);
    assert_eq!(shop.harness.node.shared.cluster.store.version(), version);

    assert_eq!(shop.checks("9"), later);
}

#[test]
fn a_recurring_warning_follows_a_sooner_expiry_and_its_reminders() {
    let mut shop = Shop::new();
    let returned = shop.checks("9.9").unwrap().incident();
    let sooner = shop.checks("7.").unwrap().incident();
    assert!(sooner.began < returned.began);

    // The certificate has seven days left after one minute.
    let reminded = shop.checks(&"7.".repeat(40)).unwrap().incident();
    assert_eq!(
        (reminded.began, reminded.level),
        (sooner.began, sooner.level + 1)
    );
}

#[test]
fn a_new_setting_ends_a_recurring_warning_at_the_next_check() {
    for (script, latency, cert_valid_for, next) in [
        ("9.9", Some(LIMIT), Some(Duration::ZERO), "."),
        ("9.9", Some(LIMIT), Some(Duration::ZERO), "x"),
        ("9.9", Some(LIMIT), Some(DAY), "9"),
        ("sss...sss", None, None, "."),
    ] {
        let mut shop = Shop::new();
        assert!(shop.checks(script).is_some());

        shop.configure(latency, cert_valid_for);
        assert_eq!(shop.checks(next), None, "{script} {next}");
    }
}

#[test]
fn a_new_target_of_the_same_name_inherits_nothing() {
    let mut shop = Shop::new();
    shop.checks("9.9.");
    shop.harness.load(&[]);
    shop.harness.run_for(5 * SECOND);
    assert_eq!(shop.checks(""), None);

    shop.harness.hung.clear();
    shop.configure(Some(LIMIT), None);
    assert!(shop.checks("9").is_some());
    assert_eq!(shop.checks("."), None);
}
