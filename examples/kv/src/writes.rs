//! Clients that wait for their writes to be durable.

use base::{Duration, Time, Version};
use store::FlushId;
use tokio::sync::oneshot;

use crate::Reply;

/// The maximum number of waiting writes; more are refused.
const WAITING_MAX: usize = 1_024;
/// After this long without a peer's confirmation, a write is reported as being on one disk. After
/// twice as long on no disk, it is refused.
const CONFIRM: Duration = Duration::from_secs(2);

/// The writes that have not been answered yet.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    waiting: Vec<Waiting>,
    /// The latest flush that the store has requested.
    pub(crate) given: FlushId,
    /// The newest flush that is on disk.
    pub(crate) synced: FlushId,
}

#[derive(Debug)]
struct Waiting {
    version: Version,
    /// The flush that includes its records.
    flush: Option<FlushId>,
    since: Time,
    reply: oneshot::Sender<Reply>,
}

impl Writes {
    /// Whether another write may wait.
    pub(crate) fn has_capacity(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    /// Adds a write whose client waits on `reply`.
    pub(crate) fn add(&mut self, now: Time, version: Version, reply: oneshot::Sender<Reply>) {
        self.waiting.push(Waiting {
            version,
            flush: None,
            since: now,
            reply,
        });
    }

    /// Reports to its client that a write is on this many disks.
    pub(crate) fn confirmed(&mut self, version: Version, disks: u8) {
        let is_safe = |waiting: &mut Waiting| waiting.version == version;
        for waiting in self.waiting.extract_if(.., is_safe) {
            waiting.answer(disks);
        }
    }

    /// Answers the writes for which no further confirmation is expected. Call it after draining the
    /// store, so that the records of every write are queued for the disk.
    pub(crate) fn expire(&mut self, now: Time, is_alone: bool) {
        for waiting in &mut self.waiting {
            waiting.flush.get_or_insert(self.given);
        }
        let synced = self.synced;
        let is_over = |waiting: &mut Waiting| {
            let waits = now.since(waiting.since);
            let is_synced = waiting.flush <= Some(synced);
            is_synced && (is_alone || waits >= CONFIRM) || waits >= CONFIRM * 2
        };
        for waiting in self.waiting.extract_if(.., is_over) {
            if waiting.flush <= Some(synced) {
                waiting.answer(1);
            } else {
                let why = "the disk does not take it; whether it stays is not known";
                let _ = waiting.reply.send(Reply::Refused(why.into()));
            }
        }
    }

    /// When [`Self::expire`] is next due, if it last ran at `now`.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let starts = self.waiting.iter().map(|waiting| waiting.since);
        starts
            .flat_map(|since| [since + CONFIRM, since + CONFIRM * 2])
            .filter(|&due| due > now)
            .min()
    }
}

impl Waiting {
    fn answer(self, disks: u8) {
        let version = self.version.to_string();
        // A client that is gone needs no answer.
        let _ = self.reply.send(Reply::Written { version, disks });
    }
}

#[cfg(test)]
mod tests {
    use base::Origin;

    use super::*;

    fn version(seq: u64) -> Version {
        let origin = Origin(1);
        Version { origin, seq }
    }

    /// One write, number 5, whose records are in flush 3.
    fn one() -> (Writes, oneshot::Receiver<Reply>) {
        let mut writes = Writes::default();
        let (reply, answer) = oneshot::channel();
        writes.add(Time::ZERO, version(5), reply);
        writes.given = FlushId(3);
        writes.expire(Time::ZERO, false);
        writes.given = FlushId(4);
        (writes, answer)
    }

    fn disks(answer: &mut oneshot::Receiver<Reply>) -> Option<u8> {
        match answer.try_recv().ok()? {
            Reply::Written { disks, .. } => Some(disks),
            _ => Some(0),
        }
    }

    #[test]
    fn a_write_is_answered_only_by_the_confirmation_of_its_own_version() {
        let (mut writes, mut answer) = one();
        writes.confirmed(version(4), 2);
        writes.confirmed(version(6), 2);
        assert_eq!(disks(&mut answer), None);
        writes.confirmed(version(5), 2);
        assert_eq!(disks(&mut answer), Some(2));
    }

    #[test]
    fn a_node_that_is_alone_answers_when_its_own_disk_has_the_write() {
        let (mut writes, mut answer) = one();
        writes.synced = FlushId(2);
        writes.expire(Time(1), true);
        assert_eq!(disks(&mut answer), None);
        writes.synced = FlushId(3);
        writes.expire(Time(2), true);
        assert_eq!(disks(&mut answer), Some(1));
    }

    #[test]
    fn a_write_times_out_if_the_peers_or_the_disk_do_not_confirm_it() {
        let (mut writes, mut answer) = one();
        let due = writes.deadline(Time::ZERO).unwrap();
        writes.expire(due, false);
        assert_eq!(disks(&mut answer), None, "it is on no disk");
        let due = writes.deadline(due).unwrap();
        writes.expire(due, false);
        assert_eq!(disks(&mut answer), Some(0), "refused");
        assert_eq!(writes.deadline(due), None);

        let (mut writes, mut answer) = one();
        writes.synced = FlushId(3);
        writes.expire(writes.deadline(Time::ZERO).unwrap(), false);
        assert_eq!(disks(&mut answer), Some(1));
    }
}
