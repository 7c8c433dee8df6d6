//! Backups keep what operators have set, and a restore never lowers a fencing token.

use std::time::UNIX_EPOCH;

use rebalanser::protocol::record::Keys;
use rebalanser::protocol::{self, BootInfo, Input, Output, Response};
use rebalanser::registry::{Memory, Op, Registry};
use rebalanser::{Backup, ResourceList, Strategy};
use serde_json::Value;

use super::catalog::{FUTURE, Gate, eager, put};
use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn wall_micros() -> u64 {
    UNIX_EPOCH.elapsed().expect("after 1970").as_micros() as u64
}

/// A backup of the paused group `orders`, whose largest token is far ahead of the clock.
async fn backup_of(resources: usize) -> Backup {
    let registry = Memory::new();
    let group = Group::new(registry.clone(), "orders");
    group
        .upsert(numbered(resources).zip(1..))
        .await
        .expect("in memory");
    let lock = format!(r#"{{"holder":null,"token":{FUTURE}}}"#);
    put(&registry, Keys::new("orders").lock("queue 0"), &lock).await;
    let mut config = eager(&group, "ann");
    config.strategy = Strategy::ResourceBarrier;
    let ann = Tracker::default().join_with(&group, config);
    ann.joined().await.expect("in memory");
    group.pause(true).await.expect("in memory");
    group.drain("ben").await.expect("in memory");
    let text = group.backup().await.expect("in memory").to_string();
    text.parse().expect("a backup")
}

/// Moves the time of a backup.
fn shifted(backup: &Backup, minutes: i64) -> Backup {
    let mut document: Value = serde_json::from_str(&backup.to_string()).expect("JSON");
    let time = document["time_micros"].as_i64().expect("a time");
    document["time_micros"] = (time + minutes * 60_000_000).into();
    document.to_string().parse().expect("a backup")
}

fn lowest_token(tracker: &Tracker) -> u64 {
    let seen = tracker.0.lock().expect("the lock is not poisoned");
    seen.by.values().map(|(_, token)| *token).min().unwrap_or(0)
}

#[tokio::test]
async fn a_restore_that_is_cancelled_before_any_write_can_be_repeated() {
    let backup = backup_of(130).await;
    for writes in 0.. {
        let registry = Memory::new();
        let (group, gate) = (
            Group::new(registry.clone(), "orders"),
            Gate::new(&registry, writes),
        );
        let is_complete = tokio::select! {
            restored = backup.restore(gate.clone(), None) => restored.is_ok(),
            () = gate.reached.notified() => false,
        };
        if !is_complete {
            backup.restore(registry, None).await.unwrap();
        }
        let view = group.view().await.unwrap();
        let weights = view
            .resources
            .iter()
            .map(|(name, it)| (name.to_string(), it.value.weight));
        assert_eq!(
            BTreeMap::from_iter(weights),
            numbered(130).zip(1..).collect()
        );
        let settings = &view.charter.as_ref().unwrap().value;
        assert_eq!(settings.strategy, Strategy::ResourceBarrier);
        assert!(settings.paused && !settings.open && view.drained.contains("ben"));
        assert!(view.cards.is_empty() && view.targets.is_empty() && view.lead.is_none());
        let mut locks = view.locks.values().map(|lock| &lock.value);
        assert!(locks.all(|lock| lock.holder.is_none() && lock.token > FUTURE));
        if is_complete {
            return assert!(writes > 2);
        }
    }
}

#[tokio::test]
async fn a_restore_restarts_running_work_with_larger_tokens_and_keeps_what_exists() {
    let (registry, tracker) = (Memory::new(), Tracker::default());
    let group = Group::new(registry.clone(), "orders");
    group.add(["queue 1", "extra"]).await.unwrap();
    let _ann = tracker.join_with(&group, eager(&group, "ann"));
    tracker.until(&["ann"], 2).await;
    let restored = backup_of(3).await.restore(registry, None).await.unwrap();
    tracker.until(&["ann"], 4).await;
    until("all tokens are raised", || {
        lowest_token(&tracker) > restored[0].floor
    })
    .await;
    assert!(restored[0].floor > FUTURE && restored[0].added == 2);
    let warnings = restored[0].warnings.join("\n");
    for part in [
        "resource_barrier, paused",
        "skipped 1 of the backup's resources",
        "2 resources restarts",
        "drains, starting with ben",
    ] {
        assert!(warnings.contains(part), "{warnings}");
    }
    assert_eq!(
        group.view().await.unwrap().resources["queue 1"]
            .value
            .weight,
        1
    );
    assert!(group.view().await.unwrap().drained.is_empty());
    group.add(["later"]).await.unwrap();
    tracker.until(&["ann"], 5).await;
    assert!(lowest_token(&tracker) > FUTURE);
}

#[tokio::test]
async fn a_restore_adds_nothing_to_a_declared_list() {
    let (registry, tracker) = (Memory::new(), Tracker::default());
    let list = ResourceList::new(numbered(1)).unwrap();
    let group = Group::new(registry.clone(), "orders").with_resources(list);
    let _ann = tracker.join_with(&group, eager(&group, "ann"));
    tracker.until(&["ann"], 1).await;
    let restored = backup_of(3).await.restore(registry, None).await.unwrap();
    assert_eq!(group.view().await.unwrap().resources.len(), 1);
    assert!(restored[0].warnings.join("\n").contains("skipped 2 "));
    until("the token is raised", || lowest_token(&tracker) > FUTURE).await;
}

#[tokio::test]
async fn a_restore_never_lowers_the_floor_and_refuses_what_it_cannot_make_safe() {
    let (registry, backup) = (Memory::new(), backup_of(1).await);
    let floor = async |backup: &Backup, min_token| {
        let restored = backup.restore(registry.clone(), min_token).await;
        restored
            .map(|groups| groups[0].floor)
            .map_err(|error| error.to_string())
    };
    assert_eq!(floor(&backup, Some(2 * FUTURE)).await, Ok(2 * FUTURE));
    assert_eq!(floor(&backup, None).await, Ok(2 * FUTURE));
    assert!(
        floor(&backup, Some(1 << 53))
            .await
            .unwrap_err()
            .contains("too large")
    );
    let ahead = shifted(&backup, 60);
    assert!(
        floor(&ahead, None)
            .await
            .unwrap_err()
            .contains("ahead of this machine's clock")
    );
    assert_eq!(floor(&ahead, Some(1)).await, Ok(2 * FUTURE));
}

#[tokio::test]
async fn a_backup_keeps_the_floor_of_a_deleted_group() {
    let (old, new, tracker) = (Memory::new(), Memory::new(), Tracker::default());
    backup_of(1).await.restore(old.clone(), None).await.unwrap();
    let _ = Group::new(old.clone(), "orders").delete().await.unwrap();
    let backup = Backup::take(old).await.unwrap();
    let restored = backup.restore(new.clone(), None).await.unwrap();
    assert!(restored[0].warnings[0].contains("deleted group"));
    let group = Group::new(new, "orders");
    group.add(["queue 0"]).await.unwrap();
    let _ann = tracker.join_with(&group, eager(&group, "ann"));
    tracker.until(&["ann"], 1).await;
    assert!(lowest_token(&tracker) > FUTURE);
}

#[tokio::test]
async fn the_floor_of_a_deleted_group_restarts_only_work_with_smaller_tokens() {
    let (registry, tracker) = (Memory::new(), Tracker::default());
    let group = Group::new(registry.clone(), "orders");
    let lock = r#"{"holder":null,"token":7}"#;
    put(&registry, Keys::new("orders").lock("queue"), lock).await;
    let _ = group.delete().await.unwrap();
    let backup = Backup::take(registry.clone()).await.unwrap();
    group.add(["queue"]).await.unwrap();
    let _ann = tracker.join_with(&group, eager(&group, "ann"));
    tracker.until(&["ann"], 1).await;
    assert_eq!(backup.restore(registry.clone(), None).await, Ok(Vec::new()));
    let token = group.view().await.unwrap().locks["queue"].value.token;
    assert!(token == lowest_token(&tracker) && token <= wall_micros() + 60_000_000);

    let restored = backup.restore(registry, Some(FUTURE)).await.unwrap();
    assert!(restored[0].warnings.join("\n").contains("restarts"));
    until("the token is raised", || lowest_token(&tracker) > FUTURE).await;
}

#[tokio::test]
async fn an_older_backup_gives_no_lower_tokens_than_earlier_restores() {
    let registry = Memory::new();
    let group = Group::new(registry.clone(), "orders");
    group.add(["queue"]).await.unwrap();
    let oldest = Backup::take(registry).await.unwrap();
    let (mut newest, mut floor) = (oldest.clone(), 0);
    for _ in 0..3 {
        let registry = Memory::new();
        floor = newest.restore(registry.clone(), None).await.unwrap()[0].floor;
        // A restore gives the locks a token that is one microsecond above the floor.
        tokio::time::sleep(Duration::from_millis(1)).await;
        newest = Backup::take(registry).await.unwrap();
    }
    assert!(oldest.restore(Memory::new(), None).await.unwrap()[0].floor > floor);
}

#[tokio::test]
async fn a_truncated_or_newer_backup_is_refused() {
    let text = backup_of(3).await.to_string();
    for length in 0..text.len() {
        let error = text[..length].parse::<Backup>().unwrap_err().to_string();
        assert!(error.contains("truncated"), "{length}: {error}");
    }
    let newer = text.replace(r#""version": 1"#, r#""version": 2"#);
    assert!(
        newer
            .parse::<Backup>()
            .unwrap_err()
            .to_string()
            .contains("version 2")
    );
}

/// A member whose clock the test sets. It reads the registry instead of watching it.
struct Skewed {
    member: protocol::Member,
    registry: Memory,
    now: Duration,
    token: u64,
}

impl Skewed {
    async fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            match self.member.poll() {
                Some(Output::Submit(ticket, op)) => {
                    let is_write = matches!(op, Op::Write { .. });
                    let reply = Response::Reply(self.registry.submit(op).await.expect("in memory"));
                    self.member.handle(self.now, Input::Answered(ticket, reply));
                    if is_write {
                        self.member.handle(self.now, Input::Gap);
                    }
                }
                Some(Output::Start { token, .. }) => self.token = token,
                Some(_) => {}
                None => {
                    self.now = self.member.deadline().map_or(end, |at| at.min(end));
                    self.member.handle(self.now, Input::Tick);
                }
            }
        }
    }
}

/// Fails if the backup records only the tokens in locks, or if the restore ignores the backup's age.
#[tokio::test]
async fn tokens_exceed_those_that_a_member_an_hour_ahead_issued_after_the_backup() {
    let (old, new, tracker) = (Memory::new(), Memory::new(), Tracker::default());
    let group = Group::new(old.clone(), "orders");
    group.add(["queue"]).await.unwrap();
    // The member started 110 minutes ago, and the backup was taken 20 minutes ago.
    let wall_micros = wall_micros() - (50 * MINUTE).as_micros() as u64;
    let config = eager(&group, "ann").with_ttl(MINUTE);
    let member = protocol::Member::new(
        config,
        BootInfo {
            seed: 1,
            wall_micros,
        },
    )
    .unwrap();
    let mut ann = Skewed {
        member,
        registry: old.clone(),
        now: Duration::ZERO,
        token: 0,
    };
    ann.run_for(90 * MINUTE).await;
    let backup = shifted(&Backup::take(old).await.unwrap(), -20);
    ann.run_for(20 * MINUTE).await;
    ann.member
        .handle(ann.now, Input::Stopped("queue".into(), ann.token));
    ann.run_for(Duration::from_secs(1)).await;
    assert!(ann.token > self::wall_micros() + (55 * MINUTE).as_micros() as u64);

    backup.restore(new.clone(), None).await.unwrap();
    let group = Group::new(new, "orders");
    let _ben = tracker.join_with(&group, eager(&group, "ben"));
    tracker.until(&["ben"], 1).await;
    assert!(lowest_token(&tracker) > ann.token);
}
