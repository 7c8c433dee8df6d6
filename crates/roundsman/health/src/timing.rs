//! The durations that decide a verdict or a notification, each with its reason.
//!
//! The bounds T and B in docs/reference/alerting.md rest on these. Before adding one, use one that has the same
//! reason, or derive it from those that it must outlast. Durations that pace work, such as joining or the
//! relaying of watermarks, stay with that work.

mod clock;
mod slice;

use base::Duration;
pub(crate) use clock::{NodeClock, NodeTime, micros};
pub(crate) use slice::Slice;

const fn sum(a: Duration, b: Duration) -> Duration {
    a.saturating_add(b)
}

// Interruptions of this node (`continuity.rs`)

/// A node does its periodic work this often, so anything that waits for it may be this late.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// A running node has an input, and a packet from some peer, at every [`TICK`]. A longer pause is a stall.
pub(crate) const STALL: Duration = Duration::from_millis(2_500);
/// After a stall this long, clients have given up their requests, and the network may not be back yet.
pub(crate) const SLEEP: Duration = Duration::from_secs(10);
/// The time in which a write reaches all connected nodes.
pub(crate) const SPREAD: Duration = Duration::from_secs(2);
/// The time that an interrupted node needs to find its peers and to receive what they have written.
pub(crate) const CATCH_UP: Duration = SPREAD.saturating_mul(2);
/// The same for a node that has just started. No absence or gap is notified sooner.
pub(crate) const STARTUP: Duration = sum(CATCH_UP, TICK);
/// A timestamp this far in the future comes from a wrong clock.
pub(crate) const CLOCK_AHEAD: Duration = Duration::from_mins(10);

// Absent peers

/// A peer that sends nothing for this long is gone, and a node that receives nothing is cut off.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// For this long after a peer has returned, the writes that it sends may be old.
pub(crate) const REJOIN: Duration = Duration::from_secs(10);
/// The time allowed for a restart or a takeover. A node or zone that is absent or late for longer is notified.
pub(crate) const RESTART: Duration = Duration::from_secs(20);
/// The time allowed for a reboot of the machine, before others may end an outage that only it saw.
pub(crate) const REBOOT: Duration = Duration::from_mins(2);
/// How long a missing peer is assumed to run behind a partition, where it may receive heartbeats.
pub(crate) const PARTITION_MAX: Duration = Duration::from_mins(10);
/// The longest wait for news from a connected peer, whatever the size of the cluster. State that is kept
/// for such news is dropped afterwards.
pub(crate) const PROPAGATION_MAX: Duration = Duration::from_mins(1);
/// How long the entries about a removed sink or node are kept, so that undoing a mistake loses nothing. Each
/// node waits `LEFTOVERS_TURN` longer than the previous one, so that usually only one deletes them.
pub(crate) const LEFTOVERS_KEPT: Duration = Duration::from_mins(15);
pub(crate) const LEFTOVERS_TURN: Duration = Duration::from_secs(30);
/// After a node has failed to check a target or to reach a sink, other nodes are preferred for this long.
pub(crate) const PASSED_OVER_FOR: Duration = Duration::from_mins(10);
/// After a lost zone returns, its nodes have this long to read when it was lost.
pub(crate) const ZONE_LOSS_KEPT: Duration = Duration::from_secs(30);

// Lossy links

/// A lossy link fails and returns repeatedly, so a path or a peer counts as unsteady for this long after it
/// has failed. Targets that moved at each return would never get a verdict.
pub(crate) const UNSTEADY_FOR: Duration = Duration::from_mins(1);
/// A peer that goes missing again within [`REJOIN`] of a return counts as away for this long after each return.
pub(crate) const FLAPPING_FOR: Duration = Duration::from_secs(25);
/// How long a lossy link usually delays a write, and how long results must keep coming not to be luck.
pub(crate) const LOSSY_DELAY: Duration = Duration::from_secs(45);
/// The longest time for which a notification is left to a better link, because there may be none.
pub(crate) const LOSSY_MAX: Duration = Duration::from_mins(5);

// Tests of the uplink

/// TCP repeats a lost handshake after this time, so a slower response suggests packet loss.
pub(crate) const RETRANSMISSION: Duration = Duration::from_secs(1);
/// The least time between two tests of a path that cannot wait for the next [`TICK`].
pub(crate) const URGENT_TEST_EVERY: Duration = Duration::from_millis(100);
/// While nothing fails, the servers of `node.uplink` take turns to get one connection this often.
pub(crate) const IDLE_TEST_EVERY: Duration = Duration::from_secs(40);
/// The longest time between two tests of the uplink while a heartbeat is due.
pub(crate) const DUE_TEST_EVERY: Duration = Duration::from_mins(1);
/// A failed check waits at most this long for a test. It then counts if a witness is only slow to respond.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a reconnected node needs to find its peers and to check its targets again. A sink that was
/// unreachable for this long may have a backlog.
pub(crate) const SETTLE: Duration = Duration::from_secs(20);
/// A path stays in use this long after its next check was due, which outlasts a yield.
pub(crate) const PATH_USED_FOR: Duration = sum(PASSED_OVER_FOR, LOSSY_MAX);

// Checks and verdicts

/// How often a target or a silent host is tried while something waits for it. An extra check replaces a
/// scheduled one that is due this soon, and a loss that is shorter holds no notification back.
pub(crate) const RECHECK: Duration = Duration::from_secs(5);
/// The longest wait for another attempt after a check or a vote without a result. A target with a longer
/// interval is tried ahead of its schedule.
pub(crate) const RETRY_AFTER: Duration = RECHECK.saturating_mul(2);
/// A new target whose interval is longer than this gets its first check ahead of the schedule.
pub(crate) const FIRST_CHECK_AFTER: Duration = Duration::from_secs(1);
/// A check that is overdue by more than this may be skipped, because the process must have stalled.
pub(crate) const TOO_LATE: Duration = Duration::from_millis(100);
/// The most time that skipping a late check may cost. The check is skipped only if the next is due this soon.
pub(crate) const SKIP_COSTS_MAX: Duration = Duration::from_secs(30);
/// A result is stale after two intervals, the timeout and this time for its watermark to arrive.
pub(crate) const STALE_MARGIN: Duration = Duration::from_secs(5);
/// An owner writes a streak of failures to disk once its first and last check are this far apart.
pub(crate) const SAVE_AFTER: Duration = Duration::from_secs(5);
/// How long another owner's report of a failure is considered current.
pub(crate) const CURRENT_FOR: Duration = Duration::from_secs(5);
/// The longest time for which a failed owner is assumed to have missed checks.
pub(crate) const SILENT_MAX: Duration = Duration::from_secs(30);
/// The longest assumed transit time of a peer's last packet.
pub(crate) const TRANSIT: Duration = Duration::from_millis(250);
/// How long an owner may take to report a failure, apart from the timeouts of the check and the votes.
pub(crate) const REPORT_TAKES: Duration = sum(SPREAD, TICK);
/// The longest time by which a lost result may delay a verdict. The bound T allows a minute, and the rest of
/// it is reserved for grouping alerts.
pub(crate) const DELAY_MAX: Duration = Duration::from_mins(1).saturating_sub(OVERDUE);
/// A vote request that has waited this long is dropped if its target is already down.
pub(crate) const VOTE_QUEUED: Duration = Duration::from_millis(500);
/// The wait for votes on a missed heartbeat. A silent voter may have received it, and must respond or be
/// found missing.
pub(crate) const HEARTBEAT_VOTE: Duration = PEER_TIMEOUT.saturating_sub(TICK);
/// A check that a domain's registry left inconclusive is repeated this often, and then yielded. The probe
/// limits its own requests, so most of these checks only read its cache.
pub(crate) const REGISTRY_RETRY: Duration = Duration::from_mins(1);
/// A registry fails for all its domains at once, so their yields are spread over this time. Hundreds of
/// simultaneous ones would stall the watermarks.
pub(crate) const REGISTRY_SPREAD: Duration = Duration::from_mins(10);

// Heartbeats

/// Two clock readings that differ by at most this much are considered equal.
pub(crate) const CLOCK_TOLERANCE: Duration = Duration::from_secs(3);
/// A wall clock step up to this size does not cause the due time to be recomputed.
pub(crate) const STEP_MIN: Duration = Duration::from_millis(100);
/// A job may send its heartbeat up to this long before the due time.
pub(crate) const JITTER: Duration = Duration::from_secs(1);
/// After a suppression, a job's reported failure waits for the next run only if that is due within this time.
pub(crate) const NEXT_RUN_SOON: Duration = Duration::from_mins(15);
/// The longest extension of a deadline, granted when a heartbeat was due while no node could receive it.
pub(crate) const EXTENSION_MAX: Duration = Duration::from_hours(1);
/// A job's repeated heartbeats are stored at most this often.
pub(crate) const WRITTEN_EVERY: Duration = Duration::from_millis(500);
/// Two requests of a job that are this close, and that no ID or order tells apart, belong to one run.
pub(crate) const REPEATED_WITHIN: Duration = Duration::from_secs(15);

// Gaps and pending incidents

/// The extra wait before a gap becomes an incident. It allows for a restart, and lets the alert about a lost
/// zone precede those about its targets.
pub(crate) const GAP_GRACE: Duration = sum(RESTART, GATHER);
/// The same for a job, whose own grace period has already passed when the gap opens.
pub(crate) const JOB_GAP_GRACE: Duration = Duration::from_secs(10);
/// The wait for a `domain` target, which replaces all shorter ones. A registration changes slowly, whereas a
/// registry may be down for hours, and a restarted node needs time to look up its domains again.
pub(crate) const DOMAIN_GAP_GRACE: Duration = Duration::from_hours(6);
/// A new owner that gets no result either yields the target within this time plus the check's timeout.
pub(crate) const PASS_ON_MAX: Duration = RETRY_AFTER.saturating_mul(2);
/// If one owner after another yields a target, it has a gap after this time plus that of a verdict.
pub(crate) const YIELD_CHAIN_MAX: Duration = sum(GAP_GRACE, RETRY_AFTER);
/// The targets of a late owner become stale one by one, so all are reviewed for gaps this often.
pub(crate) const REVIEW_LATE_EVERY: Duration = Duration::from_secs(10);
/// Each target adds this to the time between two reviews, which bounds their cost.
pub(crate) const REVIEW_PER_TARGET: Duration = Duration::from_micros(200);
/// An outage that a node first learns of this late was delayed by a partition or a restart, and may be over.
pub(crate) const OUTAGE_OUTDATED_AFTER: Duration = Duration::from_secs(10);
/// The longest wait for a check to confirm such an outage. Sinks are then notified anyway.
pub(crate) const CONFIRM_MAX: Duration = RETRY_AFTER.saturating_mul(2);

// Warnings

/// How long a fault of a node must last to raise a warning, and how long it must be absent to end one.
pub(crate) const FAULT_GRACE: Duration = Duration::from_secs(15);
/// The period over which skipped checks are counted.
pub(crate) const OVERLOAD_WINDOW: Duration = Duration::from_secs(10);
/// A pause without an expiry that is this old has probably been forgotten.
pub(crate) const PAUSE_TOO_LONG: Duration = Duration::from_hours(7 * 24);
/// A registry and a registrar may date the end of one term differently, by up to this time.
pub(crate) const DOMAIN_DATES_DIFFER_MAX: Duration = Duration::from_hours(48);

// Notifications

/// The longest wait for other nodes or zones to report the same problem, so that one message covers all.
pub(crate) const GATHER: Duration = Duration::from_secs(5);
/// The longest time that an alert waits for other failing targets.
pub(crate) const BATCH_WAIT_MAX: Duration = Duration::from_secs(15);
/// An alert that has been due for this long is sent without waiting for others. A job that has reported a
/// failure therefore stays down for at most this long, even if a successful run follows.
pub(crate) const OVERDUE: Duration = sum(BATCH_WAIT_MAX, GATHER);
/// After this node last saw a failing target with no verdict, outages that peers find may join the message
/// for this long.
pub(crate) const PEER_VERDICT_WAIT: Duration = Duration::from_millis(500);
/// The longest time that an alert waits for the verdict on a dependency. The bound T allows a minute, which
/// must also cover a takeover and [`BATCH_WAIT_MAX`].
pub(crate) const DEPENDENCY_WAIT: Duration = BATCH_WAIT_MAX.saturating_mul(2);
/// The changes of a notified group are sent once no further one has come for this long, for the same reason.
pub(crate) const GROUP_QUIET: Duration = DEPENDENCY_WAIT;
/// The longest time for which later outages share a ring. A target with an interval of five minutes is down by then.
pub(crate) const SHARING_MAX: Duration = Duration::from_mins(20);
/// The wait for booting machines after the sharing has ended. With the next check, it stays within a minute.
pub(crate) const BOOT_WAIT: Duration = Duration::from_secs(45);
/// The longest time that a warning waits for others of its kind.
pub(crate) const WARNING_WAIT_MAX: Duration = Duration::from_mins(5);
/// The longest time that a recovery waits while others of its group keep recovering, as when a rack boots.
pub(crate) const RECOVERIES_WAIT_MAX: Duration = Duration::from_mins(5);
/// How often a delayed message is examined again.
pub(crate) const POLL_EVERY: Duration = Duration::from_millis(250);
/// The time for a reconnected node to learn its peers' results, and to send the alerts that have accumulated.
pub(crate) const BACKLOG: Duration = sum(OVERDUE, RETRY_AFTER);
/// A message is sent after this long even if its delivery records are not durable yet.
pub(crate) const SAFE_AFTER: Duration = Duration::from_secs(1);
/// After a message has been in flight this long, the next one may be sent.
pub(crate) const SLOW_SINK: Duration = Duration::from_secs(2);
/// The longest time that a draining node keeps its sinks, so that its deliveries can finish and
/// their records can spread. It leaves a second of a stop for the targets and their history.
pub(crate) const SINK_HANDOVER_MAX: Duration = Duration::from_secs(5);
/// How long after a sink's timeout to wait for the agent to report the result.
pub(crate) const RESULT_GRACE: Duration = Duration::from_secs(5);
/// After a restore from backup, each open incident is sent again once its last notification is this old.
pub(crate) const RESTORED_AFTER: Duration = Duration::from_mins(1);
/// The first and the longest delay before an alert is sent again after a temporary error.
pub(crate) const RETRY_TEMPORARY: (Duration, Duration) =
    (Duration::from_secs(2), Duration::from_mins(1));
/// The same after a sink has rejected it, which usually needs a person.
pub(crate) const RETRY_REJECTED: (Duration, Duration) =
    (Duration::from_secs(15), Duration::from_mins(5));

// Bulletins of status pages

/// An older update of a notice is no longer news.
pub(crate) const BULLETIN_AGE_MAX: Duration = Duration::from_hours(6);
/// The wait before an update is sent, in which a node learns that a peer has sent it.
pub(crate) const BULLETIN_DELAY: Duration = TICK;
/// Lets an edit in several steps finish, and the records of a returning node's peers arrive.
pub(crate) const BULLETIN_SETTLE: Duration = STARTUP;
/// The time for the record of a delivery to reach the next node, beyond the sink's timeout.
pub(crate) const BULLETIN_TAKEOVER: Duration = Duration::from_secs(15);
/// The longest delay before a bulletin is sent again.
pub(crate) const BULLETIN_RETRY_MAX: Duration = RETRY_REJECTED.1;
/// The interval between writes of a record that the store does not show.
pub(crate) const BULLETIN_REWRITE: Duration = STARTUP;
