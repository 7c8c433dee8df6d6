//! Three nodes with a last-writer-wins item each, judged by what the sink receives.

use base::Rng;

use super::*;

const NAMES: [&str; 3] = ["a", "b", "c"];
const START: Wall = Wall(1_800_000_000_000);

struct Host {
    subscription: Option<Subscription>,
    /// The time and the content of the last write.
    item: Option<(u64, Vec<u8>)>,
    is_cut_off: bool,
    is_unsettled: bool,
    answer: Option<Answer>,
}

struct Cluster {
    second: u64,
    /// The error of all wall clocks.
    ahead_ms: i64,
    hosts: [Host; 3],
    posts: Vec<Post>,
    periods: Vec<Planned>,
    /// The results of the next attempts. Later ones succeed.
    answers: VecDeque<Answer>,
    received: Vec<(u64, News)>,
}

impl Cluster {
    fn new() -> Self {
        Self {
            second: 0,
            ahead_ms: 0,
            hosts: NAMES.map(|name| Host {
                subscription: Some(Subscription::new(name.into(), START)),
                item: None,
                is_cut_off: false,
                is_unsettled: false,
                answer: None,
            }),
            posts: Vec::new(),
            periods: Vec::new(),
            answers: VecDeque::new(),
            received: Vec::new(),
        }
    }

    fn wall(&self) -> Wall {
        Wall(START.0 + self.second as i64 * 1_000 + self.ahead_ms)
    }

    fn post(&mut self) {
        let (id, at) = (self.posts.len() as u64 + 1, self.wall());
        self.posts.push(Post { id, at });
    }

    fn restart(&mut self, at: usize) {
        self.hosts[at].subscription = Some(Subscription::new(NAMES[at].into(), self.wall()));
        self.hosts[at].answer = None;
    }

    /// Returns what the sink has received meanwhile.
    fn run(&mut self, seconds: u64) -> Vec<News> {
        let before = self.received.len();
        for _ in 0..seconds {
            self.second += 1;
            let items = self.hosts.each_ref().map(|it| it.item.clone());
            (0..3).for_each(|at| self.step(at, &items));
        }
        self.received[before..].iter().map(|it| it.1).collect()
    }

    fn step(&mut self, at: usize, items: &[Option<(u64, Vec<u8>)>; 3]) {
        let (now, wall, hosts) = (Time(self.second * 1_000_000), self.wall(), &self.hosts);
        let peers = Vec::from_iter((0..3).filter(|&it| {
            let is_linked = !hosts[it].is_cut_off && !hosts[at].is_cut_off;
            it == at || is_linked && hosts[it].subscription.is_some()
        }));
        let host = &mut self.hosts[at];
        let Some(subscription) = &mut host.subscription else {
            return;
        };
        host.item = peers.iter().filter_map(|&it| items[it].clone()).max();
        if let Some(answer) = host.answer.take() {
            subscription.handle(now, Input::Answered(wall, answer));
        }
        let decode = |it: &(u64, Vec<u8>)| Record::decode(&it.1).expect("a valid record");
        let seen = Snapshot {
            wall,
            posts: self.posts.clone(),
            periods: Some(self.periods.clone()),
            stored: host.item.as_ref().map(decode),
            nodes: peers.iter().map(|&it| NAMES[it].into()).collect(),
            timeout: Some(Duration::from_secs(10)),
            is_unsettled: host.is_unsettled,
        };
        subscription.handle(now, Input::Seen(seen.into()));
        while let Some(output) = subscription.poll() {
            match output {
                Output::Store(record) => host.item = Some((self.second, record.encode())),
                Output::Send { id, news, .. } => {
                    let answer = self.answers.pop_front().unwrap_or(Answer::Delivered);
                    if matches!(answer, Answer::Delivered | Answer::Lost(_)) {
                        self.received.push((id, news));
                    }
                    host.answer = Some(answer);
                }
            }
        }
    }
}

#[test]
fn each_update_arrives_in_order_and_only_a_fault_repeats_one() {
    for seed in world::seeds(40) {
        let (mut rng, mut cluster, mut excused) = (Rng::new(seed), Cluster::new(), 0);
        cluster.run(2);
        for _ in 0..30 {
            let (at, fault) = (rng.below(3) as usize, rng.below(2 + seed % 4 * 2));
            match fault {
                0 => cluster.post(),
                1 => cluster.answers.push_back(Answer::Refused("down".into())),
                2 => cluster.answers.push_back(Answer::Lost("reset".into())),
                3 | 4 => cluster.restart(at),
                5 => cluster.hosts[at].subscription = None,
                _ => cluster.hosts[at].is_cut_off ^= true,
            }
            // A node without its peers' records may repeat each update.
            excused += [0, 0, 1, 1, 1, 60, 60, 60][fault as usize];
            cluster.run(rng.below(20));
        }
        for at in 0..3 {
            cluster.hosts[at].is_cut_off = false;
            if cluster.hosts[at].subscription.is_none() {
                cluster.restart(at);
            }
        }
        cluster.answers.clear();
        cluster.run(500);
        let mut firsts = Vec::new();
        for (id, _) in &cluster.received {
            if !firsts.contains(id) {
                firsts.push(*id);
            }
        }
        let posted = Vec::from_iter(cluster.posts.iter().map(|it| it.id));
        assert_eq!(firsts, posted, "seed {seed}");
        assert!(
            cluster.received.len() <= posted.len() + excused,
            "seed {seed}"
        );
        let items = cluster.hosts.each_ref().map(|it| it.item.clone());
        (0..3).for_each(|at| cluster.restart(at));
        assert_eq!(cluster.run(100), [], "seed {seed}");
        assert_eq!(cluster.hosts.map(|it| it.item), items, "seed {seed}");
    }
}

#[test]
fn maintenance_is_sent_when_it_appears_moves_or_is_cancelled_and_nothing_older_is() {
    let period = |window: u64, hour: i64| Planned {
        span: (
            Wall(START.0 + hour * 3_600_000),
            Wall(START.0 + (hour + 1) * 3_600_000),
        ),
        window,
        parts: 1,
        written: None,
        is_news: true,
    };
    let (mut cluster, old, first, moved) =
        (Cluster::new(), period(1, 0), period(2, 5), period(2, 7));
    let (at, shared) = (Wall(START.0 - 1), Planned { parts: 2, ..first });
    (cluster.posts, cluster.periods) = (vec![Post { id: 9, at }], vec![old]);
    assert_eq!(cluster.run(100), []);
    for (periods, expected) in [
        (vec![old, first], vec![News::Planned(first, None)]),
        (
            vec![old, moved],
            vec![News::Planned(moved, Some(first.span))],
        ),
        (
            vec![old, first],
            vec![News::Planned(first, Some(moved.span))],
        ),
        // Another window has the same times, and is deleted.
        (vec![old, shared], vec![News::Planned(shared, None)]),
        (vec![old, first], vec![News::Planned(first, None)]),
        // The window is renamed.
        (vec![old, period(3, 5)], vec![]),
        (vec![old], vec![News::Withdrawn(first.span)]),
    ] {
        cluster.periods = periods;
        assert_eq!(cluster.run(100), expected);
    }
    assert_ne!(cluster.received[0].0, cluster.received[2].0);
    cluster.second = 3_600;
    cluster.periods.clear();
    assert_eq!(cluster.run(100), []);
}

#[test]
fn a_clock_that_was_ahead_stops_no_update_and_withdraws_no_maintenance() {
    let from = Wall(START.0 + AHEAD_MS + 86_400_000);
    let period = Planned {
        span: (from, Wall(from.0 + 3_600_000)),
        window: 1,
        parts: 1,
        written: None,
        is_news: true,
    };
    for (began_ahead, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut cluster = Cluster::new();
        if !began_ahead {
            cluster.post();
            assert_eq!(cluster.run(100).len(), 1);
        }

        cluster.ahead_ms = AHEAD_MS;
        (0..3).for_each(|at| cluster.restart(at));
        cluster.run(10);
        cluster.post();
        cluster.periods = vec![period];
        assert_eq!(cluster.run(100).len(), 2);

        cluster.ahead_ms = 0;
        cluster.periods.clear();
        for round in 0..2 {
            // The second update is posted just before a restart.
            if round == 1 {
                cluster.post();
                cluster.second += 1;
            }
            if restarts {
                (0..3).for_each(|at| cluster.restart(at));
            }
            if round == 0 {
                assert_eq!(cluster.run(100), []);
                cluster.post();
            }
            let latest = *cluster.posts.last().unwrap();
            assert_eq!(cluster.run(100), [News::Post(latest)]);
        }
    }
}

#[test]
fn a_clock_that_is_behind_sends_no_update_from_before_the_subscription() {
    let mut cluster = Cluster::new();
    let at = Wall(START.0 - 20 * 86_400_000);
    cluster.posts.push(Post { id: 9, at });
    assert_eq!(cluster.run(100), []);

    for ahead_ms in [-400 * 86_400_000, 0] {
        cluster.ahead_ms = ahead_ms;
        (0..3).for_each(|at| cluster.restart(at));
        assert_eq!(cluster.run(100), []);
    }
}

#[test]
fn an_update_is_still_retried_once_the_clock_reaches_the_wrong_start_of_the_subscription() {
    let mut cluster = Cluster::new();
    cluster.ahead_ms = 40_000;
    (0..3).for_each(|at| cluster.restart(at));
    cluster.run(5);

    cluster.ahead_ms = 0;
    cluster.run(1);
    cluster.answers = vec![Answer::Refused("down".into()); 6].into();
    cluster.post();
    assert_eq!(cluster.run(400), [News::Post(cluster.posts[0])]);
}

#[test]
fn an_interrupted_node_sends_nothing_until_it_has_settled() {
    let mut cluster = Cluster::new();
    cluster.run(10);
    for host in &mut cluster.hosts {
        host.is_unsettled = true;
    }
    cluster.post();
    assert_eq!(cluster.run(10), []);
    for host in &mut cluster.hosts {
        host.is_unsettled = false;
    }
    assert_eq!(cluster.run(100), [News::Post(cluster.posts[0])]);
}

#[test]
fn a_rejected_update_is_reported_and_blocks_no_other() {
    let mut cluster = Cluster::new();
    cluster.answers.push_back(Answer::Rejected("spam".into()));
    let is_failing = |cluster: &Cluster| {
        let (_, item) = cluster.hosts[2].item.as_ref().unwrap();
        Record::decode(item).unwrap().failure().is_some()
    };
    cluster.post();
    assert!(cluster.run(100).is_empty() && is_failing(&cluster));
    cluster.post();
    assert_eq!(cluster.run(100), [News::Post(cluster.posts[1])]);
    assert!(!is_failing(&cluster));
}

#[test]
fn a_full_record_fits_an_item_as_base64() {
    let mut record = Record::default();
    for n in 0..2_000 {
        let (at, window) = (Wall(START.0 + n), u64::MAX - n as u64);
        let far = Wall(2 * at.0);
        record.posts.insert(window, at);
        let announcement = Announcement {
            count: 1,
            window,
            parts: 1,
        };
        record.periods.insert((at, far), announcement);
        record.attempt.reached.push(window);
    }
    record.attempt.failure = Some((START, "é".repeat(5_000).into()));
    record.trim();
    let bytes = record.encode();
    assert!(bytes.len() * 4 / 3 + 8 < crate::config::items::ApiItem::CONTENT_MAX);
    assert_eq!(Record::decode(&bytes), Ok(record));
}
