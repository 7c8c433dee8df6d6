//! Tests that "served" means running: acknowledged starts, stalled watches and hanging work.

use super::*;
use crate::protocol::{SessionId, record};

fn served(cluster: &Cluster) -> usize {
    let view = cluster.view();
    let served = view.resources.keys().filter(|it| view.is_served(it));
    let served = served.count();
    assert_eq!(view.unserved(), view.resources.len() - served);
    served
}

/// Advances in steps of a second, in which all work reports progress unless it `hangs`.
fn work(cluster: &mut Cluster, seconds: u32, hangs: impl Fn(usize, &str) -> bool) {
    for _ in 0..seconds {
        for at in 0..cluster.members.len() {
            for (name, token) in cluster.members[at].works.clone() {
                if !hangs(at, &name) {
                    cluster.request(at, Request::Progress(name.into(), token));
                }
            }
        }
        cluster.advance(SECOND);
    }
}

#[test]
fn a_resource_is_served_only_after_its_start_is_acknowledged() {
    let mut cluster = Cluster::of(2, 1, |config| config);
    cluster.options.acknowledges_starts = true;
    cluster.join(config("new"));
    cluster.advance(TTL * 2);
    assert_eq!((cluster.counts(), served(&cluster)), (vec![1, 1], 1));
    let (name, token) = cluster.members[1].works.pop_first().unwrap();
    cluster.request(1, Request::Started(name.as_str().into(), token - 1));
    assert_eq!(served(&cluster), 1);
    cluster.request(1, Request::Started(name.into(), token));
    assert_eq!(served(&cluster), 2);
}

#[test]
fn a_member_joins_only_after_one_that_acknowledges_no_start_has_stopped() {
    let mut cluster = Cluster::new(&["a"], &[]);
    cluster.put(
        &RecordId::Member("old".into()),
        br#"{"life":"ff","share":1,"reads_floor":true}"#,
    );
    cluster.put(&RecordId::Lock("a".into()), br#"{"holder":"ff","token":1}"#);
    let key = Keys::new("g").heartbeat(SessionId(0xff));
    let value = record::write(&record::Heartbeat {
        name: "old".into(),
        count: 1,
        ttl_ms: 10_000,
        silence: Silence::default(),
    });
    let heartbeat = || vec![Change::Put(key.clone(), value.clone())];
    cluster.write(heartbeat());
    cluster.join(config("new"));
    for _ in 0..30 {
        cluster.write(heartbeat());
        cluster.advance(SECOND);
    }
    assert!(cluster.view().member("new").is_none());
    let logged = format!("{:?}", cluster.members[0].logged);
    assert!(
        logged.contains("upgrade all members to 0.5.0 first"),
        "{logged}"
    );

    cluster.advance(TTL * 2);
    assert_eq!((cluster.counts(), served(&cluster)), (vec![1], 1));
}

#[test]
fn a_job_that_completes_stays_served_between_its_runs() {
    let mut cluster = Cluster::of(1, 1, |config| config);
    cluster.round_trip = Duration::from_millis(20);
    for _ in 0..300 {
        if let Some((name, token)) = cluster.members[0].works.pop_first() {
            cluster.request(0, Request::Completed(name.into(), token));
        }
        cluster.advance(Duration::from_millis(10));
        assert_eq!(served(&cluster), 1);
    }
    assert!(cluster.starts() > 2);
}

#[test]
fn a_job_whose_next_start_is_never_acknowledged_is_not_served() {
    let mut cluster = Cluster::new(&[], &[]);
    cluster.options.acknowledges_starts = true;
    cluster.fill(1, 1, |config| config);
    let (name, token) = cluster.members[0].works.pop_first().unwrap();
    cluster.request(0, Request::Started(name.as_str().into(), token));
    cluster.request(0, Request::Completed(name.into(), token));
    cluster.advance(SECOND * 5);
    assert_eq!(served(&cluster), 0);
}

#[test]
fn work_that_has_given_up_keeps_its_resource_but_does_not_serve_it() {
    let mut cluster = Cluster::of(1, 1, |config| config);
    let (name, token) = cluster.members[0].works.clone().pop_first().unwrap();

    cluster.request(0, Request::Unserved(name.as_str().into(), token - 1));
    cluster.advance(SECOND * 5);
    assert_eq!(served(&cluster), 1);

    cluster.request(0, Request::Unserved(name.into(), token));
    cluster.advance(SECOND * 60);
    assert_eq!(served(&cluster), 0);
    assert_eq!(cluster.counts(), [1]);
    assert_eq!(cluster.starts(), 0, "the work was restarted");
}

#[test]
fn work_that_hangs_while_it_stops_is_not_served() {
    let mut cluster = Cluster::of(2, 1, waits);
    cluster.members[0].stops = false;
    cluster.join(waits(config("new")));
    cluster.advance(TTL + SECOND);
    assert_eq!(served(&cluster), 1);
}

#[test]
fn work_that_recovers_from_crashes_is_served_again_before_a_long_progress_deadline() {
    let mut cluster = Cluster::new(&[], &[]);
    cluster.options.progress_deadline = Some(Duration::MAX);
    cluster.join(config("ann"));
    cluster.members[0].fails = |_| true;
    cluster.add(&["a"]);
    cluster.advance(SECOND * 3);
    cluster.members[0].fails = |_| false;
    assert_eq!(served(&cluster), 0);
    work(&mut cluster, 20, |_, _| false);
    assert_eq!(served(&cluster), 1);
}

#[test]
fn a_member_whose_watch_stalls_polls_within_seconds_whatever_the_ttl_and_then_recovers() {
    for (ttl, stalled) in [
        (TTL, 0..1),
        (TTL, 1..2),
        (TTL, 0..2),
        (TTL * 60, 1..2),
        (TTL * 60, 0..2),
    ] {
        let mut cluster = Cluster::of(2, 2, |config| config.with_ttl(ttl));
        stalled
            .clone()
            .for_each(|at| cluster.members[at].watches = false);
        cluster.add(&["x", "y"]);
        cluster.advance(SECOND * 9);
        assert_eq!((cluster.counts(), served(&cluster)), (vec![2, 2], 4));
        for (at, member) in cluster.members.iter_mut().enumerate() {
            assert_eq!(member.core.is_polling(), stalled.contains(&at));
            member.watches = true;
        }
        cluster.advance(SECOND * 4);
        assert!(cluster.members.iter().all(|it| !it.core.is_polling()));
        assert_eq!(cluster.starts(), 2);
    }
}

#[test]
fn a_working_watch_causes_no_polling_while_the_coordinator_is_dead() {
    let mut cluster = Cluster::of(4, 2, |config| config);
    cluster.connect(0, false);
    for _ in 0..100 {
        cluster.advance(TTL / 50);
        assert!(!cluster.members[1].core.is_polling());
    }
}

#[test]
fn a_member_polls_a_slow_registry_less_often() {
    let polls = |round_trip| {
        let mut cluster = Cluster::of(1, 1, |config| config);
        (cluster.members[0].watches, cluster.round_trip) = (false, round_trip);
        cluster.advance(TTL);
        cluster.reads = 0;
        cluster.advance(SECOND * 60);
        // The member also reads the heartbeats once a second.
        cluster.reads - 60
    };
    assert!(polls(Duration::ZERO) > 50);
    assert!(polls(SECOND * 9 / 10) < 15);
}

#[test]
fn a_member_polls_at_its_usual_rate_right_after_an_outage() {
    let mut cluster = Cluster::of(1, 1, |config| config);
    cluster.members[0].watches = false;
    cluster.advance(TTL);
    cluster.loses = |op| matches!(op, Op::Read { .. });
    cluster.advance(SECOND * 6);
    cluster.loses = |_| false;
    cluster.advance(SECOND * 3);
    cluster.add(&["new"]);
    cluster.advance(SECOND * 3);
    assert_eq!(served(&cluster), 2);
}

#[test]
fn watches_that_end_at_once_cause_polling_instead_of_a_busy_loop() {
    let mut cluster = Cluster::of(1, 1, |config| config);
    (cluster.members[0].watches, cluster.reads) = (false, 0);
    for _ in 0..1_000 {
        cluster.members[0].core.handle(cluster.now, Input::Gap);
        cluster.perform_all();
        cluster.advance(SECOND / 100);
    }
    assert!(cluster.members[0].core.is_polling());
    assert!(cluster.reads < 30, "{} reads in 10 s", cluster.reads);
}

#[test]
fn hanging_work_is_restarted_and_then_moved_while_other_work_continues() {
    // The second deadline is longer than the time after which a failure is normally forgotten.
    for deadline in [5, 1_500] {
        let mut cluster = Cluster::new(&[], &[]);
        cluster.options.progress_deadline = Some(SECOND * deadline);
        cluster.fill(4, 2, |config| config);
        let hanging = cluster.members[0].works.keys().next().unwrap().clone();
        let hangs = |at, name: &str| at == 0 && *name == *hanging;
        work(&mut cluster, deadline + 2, hangs);
        assert_eq!(
            (cluster.members[0].starts, cluster.members[1].starts),
            (1, 0)
        );
        work(&mut cluster, 2 * deadline + 8, hangs);
        assert_eq!(
            (cluster.members[0].starts, cluster.members[1].starts),
            (2, 1)
        );
        assert!(cluster.members[1].works.contains_key(&hanging));
        assert_eq!((served(&cluster), cluster.members[0].core.hangs()), (4, 3));
    }
}

#[test]
fn work_that_hangs_on_every_member_stays_unserved_although_each_run_reports_its_start() {
    let mut cluster = Cluster::new(&[], &[]);
    cluster.options.progress_deadline = Some(SECOND * 15);
    cluster.fill(1, 2, |config| config);
    cluster.advance(SECOND * 15);
    let mut last = 0;
    for _ in 0..3_000 {
        for at in 0..2 {
            let running = cluster.members[at].works.get("r0").copied();
            if let Some(token) = running.filter(|token| *token > last) {
                cluster.request(at, Request::Progress("r0".into(), token));
                last = token;
            }
        }
        cluster.advance(SECOND / 10);
        assert_eq!(served(&cluster), 0);
    }
    assert!(cluster.members.iter().all(|it| it.starts > 1));
}

#[test]
fn a_short_job_that_failed_elsewhere_is_served_once_it_completes() {
    let mut cluster = Cluster::new(&[], &[]);
    cluster.options.progress_deadline = Some(SECOND * 30);
    cluster.fill(0, 2, |config| config);
    cluster.members[0].fails = |_| true;
    cluster.add(&["a"]);
    cluster.advance(SECOND * 3);
    for _ in 0..3 {
        let (name, token) = cluster.members[1].works.pop_first().unwrap();
        cluster.request(1, Request::Completed(name.into(), token));
        cluster.advance(SECOND);
        assert_eq!(served(&cluster), 1);
    }
}

#[test]
fn repeated_pauses_do_not_hide_a_hang() {
    let mut cluster = Cluster::new(&[], &[]);
    cluster.options.progress_deadline = Some(SECOND * 3);
    cluster.fill(1, 1, |config| config);
    for _ in 0..10 {
        cluster.now += SECOND * 9 / 5;
        cluster.advance(SECOND / 10);
    }
    assert_eq!(cluster.members[0].core.hangs(), 1);
}

#[test]
fn a_pause_of_the_member_does_not_make_work_count_as_hanging() {
    let mut cluster = Cluster::new(&[], &[]);
    cluster.options.progress_deadline = Some(SECOND * 3);
    cluster.fill(2, 1, |config| config);
    work(&mut cluster, 1, |_, _| false);
    cluster.now += SECOND * 3;
    cluster.advance(SECOND / 2);
    work(&mut cluster, 10, |_, _| false);
    assert_eq!((cluster.starts(), served(&cluster)), (0, 2));
}

#[test]
fn work_that_misses_its_progress_deadline_during_a_long_stop_is_not_served() {
    let mut cluster = Cluster::new(&[], &[]);
    cluster.options.progress_deadline = Some(SECOND * 5);
    let stop_timeout = Some(TTL * 30);
    cluster.fill(2, 1, |config| Config {
        stop_timeout,
        ..config
    });
    cluster.members[0].stops = false;
    cluster.join(config("new"));
    work(&mut cluster, 10, |_, name| name == "r1");
    assert_eq!(served(&cluster), 1);
}

#[test]
fn hanging_work_that_does_not_stop_is_not_served() {
    let mut cluster = Cluster::new(&[], &[]);
    cluster.options.progress_deadline = Some(SECOND * 5);
    cluster.fill(2, 1, waits);
    cluster.members[0].stops = false;
    work(&mut cluster, 60, |_, name| name == "r0");
    assert_eq!((served(&cluster), cluster.starts()), (1, 0));
}

/// Replaces five members one by one, each new one first, and returns the number of starts.
fn deploy(delay: Duration) -> (Cluster, usize) {
    let mut cluster = Cluster::of(0, 0, |config| config);
    cluster.options.rebalance_delay = delay;
    cluster.fill(30, 5, |config| config);
    cluster.advance(delay);
    cluster.members.iter_mut().for_each(|it| it.starts = 0);
    for at in 0..5 {
        cluster.join(config(&format!("new{at}")));
        cluster.advance(SECOND * 20);
        cluster.leave(at);
        cluster.advance(SECOND * 5);
        assert_eq!(served(&cluster), 30);
    }
    cluster.advance(delay);
    assert_eq!(cluster.counts()[5..], [6; 5]);
    let starts = cluster.starts();
    (cluster, starts)
}

#[test]
fn with_a_rebalance_delay_a_rolling_deploy_moves_each_resource_once() {
    assert_eq!(deploy(Duration::ZERO).1, 50);
    assert_eq!(deploy(SECOND * 30).1, 30);
}

#[test]
fn with_a_grace_period_too_each_resource_moves_once_in_any_order_of_joins_and_leaves() {
    // `+` starts a new member, and `-` stops the oldest one.
    for order in [
        "+-+-+-+-+-",
        "-+-+-+-+-+",
        "-++-+-+-+-",
        "++-+-+-+--",
        "---+++--++",
        "-----+++++",
    ] {
        let grace = SECOND * 60;
        let mut cluster = Cluster::new(&[], &[]);
        cluster.options.rebalance_delay = SECOND * 30;
        cluster.fill(30, 5, |config| Config { grace, ..config });
        cluster.advance(SECOND * 30);
        cluster.members.iter_mut().for_each(|it| it.starts = 0);
        let mut oldest = 0..5;
        for (at, step) in order.chars().enumerate() {
            match step {
                '+' => cluster.join(Config {
                    grace,
                    ..config(&format!("new{at}"))
                }),
                _ => cluster.leave(oldest.next().unwrap()),
            }
            cluster.advance(SECOND * 2);
        }
        assert_eq!(served(&cluster), 30, "{order}");
        cluster.advance(grace * 2);
        assert_eq!(
            (&cluster.counts()[5..], cluster.starts()),
            (&[6; 5][..], 30),
            "{order}"
        );
    }
}

#[test]
fn a_restart_under_the_same_name_moves_nothing_with_a_rebalance_delay() {
    let grace = SECOND * 60;
    let mut cluster = Cluster::new(&[], &[]);
    cluster.options.rebalance_delay = SECOND * 30;
    cluster.fill(7, 5, |config| Config { grace, ..config });
    cluster.advance(SECOND * 30);
    cluster.members.iter_mut().for_each(|it| it.starts = 0);
    for at in 0..5 {
        cluster.leave(at);
        cluster.advance(SECOND * 5);
        cluster.join(Config {
            grace,
            ..config(&format!("m{at}"))
        });
        cluster.advance(SECOND * 5);
    }
    assert_eq!((served(&cluster), cluster.starts()), (7, 7));
}

#[test]
fn a_rebalance_delay_ends_on_request_and_despite_constant_changes() {
    let (mut cluster, _) = deploy(SECOND * 30);
    cluster.join(config("sixth"));
    cluster.advance(SECOND * 5);
    assert_eq!(cluster.counts()[10], 0);
    let settings = br#"{"version":1,"strategy":"handover","open":true}"#;
    cluster.put(&RecordId::Settings, settings);
    cluster.advance(SECOND);
    assert_eq!(cluster.counts()[10], 5);
    cluster.join(config("seventh"));
    for at in 12..28 {
        cluster.join(config("restarting").with_max_resources(0));
        cluster.advance(SECOND * 10);
        cluster.leave(at);
        cluster.advance(SECOND * 10);
    }
    assert_eq!(cluster.counts()[11], 4);
}
