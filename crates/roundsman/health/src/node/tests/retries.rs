//! Tests of `retry_interval`, and of the extra checks of dependencies.

use model::InconclusiveReason;
use model::definition::Alerting;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// A target that is checked every minute, and retried after 5 s.
fn retried(name: &str) -> Arc<Definition> {
    changed(definition(name), |target| {
        target.interval = MINUTE;
        target.retry_interval = Some(5 * SECOND);
    })
}

impl Harness {
    /// A node whose targets are up, and are past their early first checks.
    fn settled(definitions: &[Arc<Definition>]) -> Self {
        let mut harness = Self::with(definitions);
        harness.run_for(2 * MINUTE);
        harness.starts.clear();
        harness
    }

    fn starts_of(&self, name: &str) -> Vec<u64> {
        let starts = self.starts.iter().filter(|(_, target)| &**target == name);
        starts.map(|(at, _)| *at).collect()
    }

    /// The times between a target's checks, to the nearest second.
    fn seconds_between_checks(&self, name: &str) -> Vec<u64> {
        let starts = self.starts_of(name);
        let between = starts.windows(2).map(|pair| pair[1] - pair[0]);
        between.map(|millis| (millis + 500) / 1_000).collect()
    }

    /// Runs until a target's next check has started.
    fn run_until_checked(&mut self, name: &str) {
        let checks = self.starts_of(name).len();
        let limit = self.now + 10 * MINUTE;
        while self.starts_of(name).len() == checks {
            assert!(self.now < limit, "{name} is no longer checked");
            self.run_for(SECOND / 10);
        }
    }

    /// Gives a target's next checks these results, in order.
    fn answer(&mut self, name: &str, results: &[CheckResult]) {
        for result in results {
            self.set(name, *result);
            self.run_until_checked(name);
        }
    }
}

#[test]
fn a_result_that_confirms_the_state_ends_the_retries() {
    let mut harness = Harness::settled(&[retried("shop")]);
    for _ in 0..2 {
        harness.answer("shop", &[REFUSED, REFUSED, CheckResult::Passed]);
    }
    harness.run_until_checked("shop");
    assert_eq!(harness.seconds_between_checks("shop"), [5, 5, 50, 5, 5, 50]);
    assert_eq!(harness.state("shop"), State::Up);
}

#[test]
fn an_inconclusive_result_is_not_retried_at_the_retry_interval() {
    let shop = changed(retried("shop"), |target| {
        target.interval = 10 * SECOND;
        target.retry_interval = Some(SECOND);
    });
    let mut harness = Harness::settled(&[shop]);
    let unable = CheckResult::Inconclusive(InconclusiveReason::Unable);
    harness.answer("shop", &[REFUSED, unable, unable, unable]);
    assert_eq!(harness.seconds_between_checks("shop"), [1, 9, 10]);
}

#[test]
fn scheduled_checks_do_not_shorten_the_failure_that_is_tolerated() {
    let shop = changed(retried("shop"), |target| {
        target.interval = 20 * SECOND;
        target.retry_interval = Some(13 * SECOND);
        target.rule.fall = 5;
        target.rule.of = 5;
    });
    let mut harness = Harness::settled(&[shop]);
    harness.answer("shop", &[REFUSED; 5]);
    assert_eq!(harness.seconds_between_checks("shop"), [13; 4]);
    assert_eq!(harness.state("shop"), State::Down);
}

#[test]
fn a_retry_counts_from_the_result_but_is_no_later_than_one_interval_after_the_start() {
    for (timeout, expected) in [(20, 25), (58, 60)] {
        let shop = changed(retried("shop"), |target| target.timeout = timeout * SECOND);
        let mut harness = Harness::settled(&[shop]);
        harness.hang = true;
        harness.run_until_checked("shop");
        harness.run_for(timeout * SECOND);

        let check = harness.hung.pop().unwrap();
        assert!(harness.hung.is_empty(), "checks must not overlap");
        harness.handle(probed(check, TIMEOUT));
        harness.run_until_checked("shop");
        assert_eq!(harness.seconds_between_checks("shop"), [expected]);
    }
}

#[test]
fn explain_shows_the_retry_as_the_next_check() {
    let mut harness = Harness::settled(&[retried("shop")]);
    harness.answer("shop", &[REFUSED]);
    let announced = harness.explain("shop").next_due.unwrap();
    harness.run_until_checked("shop");
    assert_eq!(announced.0 / 1_000, harness.starts_of("shop")[1]);
}

#[test]
fn pausing_a_target_or_removing_its_setting_cancels_its_retry() {
    let without_retries = changed(retried("shop"), |target| target.retry_interval = None);
    for edited in [paused(retried("shop")), without_retries] {
        let mut harness = Harness::settled(&[retried("shop")]);
        harness.answer("shop", &[REFUSED]);
        harness.load(&[edited]);
        harness.run_for(50 * SECOND);
        assert_eq!(harness.starts_of("shop").len(), 1);
    }
}

#[test]
fn if_all_targets_fail_each_is_still_retried_on_time() {
    let targets = Vec::from_iter((0..3_000).map(|n| retried(&format!("t{n}"))));
    let mut harness = Harness::settled(&targets);
    for target in &targets {
        harness.set(&target.name, REFUSED);
    }
    harness.run_for(MINUTE + 11 * SECOND);

    let is_down = |target: &&Arc<Definition>| harness.state(&target.name) == State::Down;
    assert_eq!(targets.iter().filter(is_down).count(), targets.len());
}

#[test]
fn results_that_arrive_together_cause_no_burst_of_retries() {
    let slow = |n| changed(retried(&format!("t{n}")), |target| target.timeout = MINUTE);
    let mut harness = Harness::settled(&Vec::from_iter((0..600).map(slow)));

    // A server holds its connections for 20 s, and then refuses them all.
    harness.hang = true;
    harness.run_for(20 * SECOND);
    let failed = std::mem::take(&mut harness.hung);
    let names = Vec::from_iter(harness.starts.drain(..).map(|(_, name)| name));
    harness.hang = false;
    for check in failed {
        harness.handle(probed(check, REFUSED));
    }
    harness.run_for(20 * SECOND);

    let mut retries_by_second: BTreeMap<u64, usize> = BTreeMap::new();
    for (at, _) in harness
        .starts
        .iter()
        .filter(|(_, name)| names.contains(name))
    {
        *retries_by_second.entry(at / 1_000).or_default() += 1;
    }
    assert_eq!(retries_by_second.values().sum::<usize>(), names.len());
    assert!(names.len() > 150);
    assert!(retries_by_second.values().all(|count| *count <= 40));
}

#[test]
fn a_dependency_follows_the_retries_of_its_dependent_only_until_it_is_down() {
    let mut harness = gateway_and_shop(60 * MINUTE, retried("shop"));
    harness.set("gateway", REFUSED);
    harness.answer("shop", &[REFUSED]);
    harness.run_for(12 * SECOND);
    assert_eq!(harness.state("gateway"), State::Down);

    harness.run_for(2 * MINUTE);
    assert_eq!(harness.seconds_between_checks("gateway"), [5, 5, 60, 60]);
}

#[test]
fn shortening_the_retry_interval_brings_a_pending_retry_forward() {
    let slow = changed(retried("shop"), |target| {
        target.interval = 5 * MINUTE;
        target.retry_interval = Some(4 * MINUTE);
    });
    let mut harness = Harness::settled(&[slow]);
    harness.answer("shop", &[REFUSED]);
    harness.load(&[retried("shop")]);
    harness.run_for(11 * SECOND);
    assert_eq!(harness.state("shop"), State::Down);
}

#[test]
fn lengthening_the_retry_interval_postpones_a_pending_retry() {
    let slower = changed(retried("shop"), |target| {
        target.retry_interval = Some(30 * SECOND)
    });
    let mut harness = Harness::settled(&[retried("shop")]);
    harness.answer("shop", &[REFUSED]);
    harness.load(&[slower]);
    harness.run_until_checked("shop");
    assert_eq!(harness.seconds_between_checks("shop"), [30]);
}

#[test]
fn a_retry_that_becomes_due_during_a_short_stall_is_not_lost() {
    let shop = changed(retried("shop"), |target| target.interval = 30 * SECOND);
    let mut harness = Harness::settled(&[shop]);
    harness.answer("shop", &[REFUSED]);
    harness.run_for(4 * SECOND);
    harness.now += 2 * SECOND;
    harness.run_for(SECOND);
    assert_eq!(harness.starts_of("shop").len(), 2);
}

/// A gateway with this interval, and a shop that depends on it.
fn gateway_and_shop(interval: Duration, shop: Arc<Definition>) -> Harness {
    let gateway = changed(definition("gateway"), |target| target.interval = interval);
    let shop = changed(shop, |target| {
        target.alerting = Some(Box::new(Alerting {
            depends_on: ["gateway".into()].into(),
            ..Alerting::default()
        }));
    });
    Harness::settled(&[gateway, shop])
}

#[test]
fn a_recovered_dependency_tolerates_a_short_failure_again() {
    // The gateway's next scheduled check follows its recovery at a different time in each round.
    for minutes_down in 3..8 {
        let shop = changed(definition("shop"), |target| target.interval = MINUTE);
        let mut harness = gateway_and_shop(5 * MINUTE, shop);
        harness.set("gateway", REFUSED);
        harness.set("shop", REFUSED);
        harness.run_for(minutes_down * MINUTE);
        assert_eq!(harness.state("gateway"), State::Down);

        harness.set("shop", CheckResult::Passed);
        harness.run_for(3 * MINUTE);
        harness.answer("gateway", &[CheckResult::Passed; 2]);
        harness.run_for(2 * SECOND);
        assert_eq!(harness.state("gateway"), State::Up);

        harness.answer("gateway", &[REFUSED]);
        harness.run_for(MINUTE);
        assert_eq!(harness.state("gateway"), State::Up);
    }
}

#[test]
fn a_dependency_that_cannot_be_checked_is_not_checked_at_the_retry_interval() {
    let shop = changed(retried("shop"), |target| {
        target.retry_interval = Some(SECOND)
    });
    let mut harness = gateway_and_shop(10 * SECOND, shop);
    harness.set("gateway", REFUSED);
    harness.answer("shop", &[REFUSED]);
    harness.set("shop", CheckResult::Passed);
    harness.answer("gateway", &[REFUSED]);

    let unable = CheckResult::Inconclusive(InconclusiveReason::Unable);
    harness.answer("gateway", &[unable]);
    harness.starts.clear();
    harness.run_for(MINUTE);
    assert!(harness.starts_of("gateway").len() <= 7);
}

#[test]
fn a_dependency_gets_at_most_one_extra_check_a_second() {
    let shop = changed(definition("shop"), |target| {
        target.interval = SECOND / 10;
        target.timeout = SECOND / 10;
    });
    let mut harness = gateway_and_shop(60 * MINUTE, shop);
    harness.set("gateway", REFUSED);
    harness.set("shop", REFUSED);
    harness.run_for(20 * SECOND);
    assert!((15..=20).contains(&harness.starts_of("gateway").len()));
}

#[test]
fn a_dependency_that_passes_slowly_does_not_keep_the_node_busy() {
    let mut harness = gateway_and_shop(60 * MINUTE, every_second("shop"));
    harness.set("gateway", REFUSED);
    harness.set("shop", REFUSED);
    harness.run_until_checked("gateway");
    harness.set("shop", CheckResult::Passed);

    // The gateway's next check passes only when another would be due.
    harness.hang = true;
    harness.run_until_checked("gateway");
    harness.run_for(SECOND + SECOND / 5);
    harness.hang = false;
    for check in std::mem::take(&mut harness.hung) {
        harness.handle(probed(check, CheckResult::Passed));
    }

    for _ in 0..10 {
        harness.handle(Input::Tick);
    }
    assert!(harness.node.deadline() > Some(harness.now));
}
