//! Updates the metrics that describe the driver and its node.

use std::sync::atomic::Ordering::Relaxed;

use base::Way;
use transport::Reason;

use super::Driver;
use crate::telemetry::meters::IGNORED;

impl Driver {
    /// Copies the current counts of the node, the queues and the disk into the metrics, and logs
    /// the shortages that they show.
    pub(super) fn update_metrics(&mut self) {
        self.count_dropped();
        self.measure_origins();

        let totals = self.node.totals();
        self.shortage.observe(self.handle.clock().now(), &totals);
        let meters = self.handle.meters();
        meters.skipped.set(totals.skipped);
        meters.queue_in_flight.set(u64::from(totals.in_flight));
        meters.queue_waiting.set(totals.waiting as u64);
        let unsynced_batches = self.last_batch.0 - self.synced_batch.0;
        meters.queue_disk.set(unsynced_batches);
        if let Some(transport) = &self.transport {
            let backlog = transport.backlog();
            meters.queue_streams_in.set(backlog.incoming as u64);
            meters.queue_streams_out.set(backlog.outgoing as u64);
        }

        self.count_ignored();
        if let Some(log) = self.handle.log() {
            meters.log_dropped.set(log.dropped());
        }

        let disk = self.disk.state();
        meters.store_records.set(disk.records.get());
        meters
            .store_failing
            .set(u64::from(disk.is_failing.load(Relaxed)));
    }

    fn measure_origins(&mut self) {
        let usage = self.node.origin_usage();
        self.handle.meters().store_origins.set(usage.count as u64);

        let now = self.handle.clock().now();
        let dropped = self.node.dropped().origins;
        self.dropped_at_limit.observe(now, dropped, usage);
    }

    /// Adds the packets that the node could not decode to those that the transport dropped.
    pub(super) fn count_dropped(&mut self) {
        let dropped = self.node.dropped();
        let before = std::mem::replace(&mut self.counted_drops, dropped);
        let lane = self.handle.meters().traffic.of(Way::Datagram);
        lane.dropped(Reason::Version)
            .add(dropped.too_new - before.too_new);
        lane.dropped(Reason::Malformed)
            .add(dropped.malformed - before.malformed);
    }

    /// Publishes how many messages from other nodes were ignored for each reason. Logs a
    /// warning the first time that a reason occurs.
    fn count_ignored(&self) {
        let dropped = self.node.dropped();
        // The order is that of the reasons in `IGNORED`.
        let counts = [
            dropped.too_new,
            dropped.malformed,
            dropped.from_myself,
            dropped.watermarks,
            dropped.members,
            dropped.names,
            dropped.stats_queries,
            dropped.all_stats,
            dropped.origins,
        ];

        let reasons = IGNORED.into_iter().zip(&self.handle.meters().ignored);
        for ((reason, meter), count) in reasons.zip(counts) {
            let is_first = meter.get() == 0 && count > 0;
            if is_first {
                tracing::warn!(
                    event = "peer_message_ignored",
                    reason,
                    "ignored a message from another node; further ones are only counted in the metrics"
                );
            }
            meter.set(count);
        }
    }
}
