//! Logs the node's state changes and decisions. The node limits their rate.
//!
//! `cargo xtask timeline` merges these events across nodes and depends on their names and fields.

use std::sync::Arc;

use base::Duration;
use health::{CheckResult, Event, LogEvent, Private, Push, Reason, View, split_zone};

/// The detail of `event`, unless it may be a job's output.
fn loggable_detail<'a>(event: &'a Event, view: &View) -> &'a str {
    let row = view.get(split_zone(&event.target).0);
    let is_loggable = match event.transition.reason {
        Reason::Reported => false,
        Reason::Missed | Reason::Unfinished => true,
        _ => row.is_some_and(|row| row.probe_tag() != Push::TAG),
    };
    let detail = event.detail.as_ref().filter(|_| is_loggable);
    detail.map_or("", Private::for_log)
}

pub(crate) fn transition(event: &Event, view: &View) {
    let detail = loggable_detail(event, view);
    let transition = &event.transition;
    let (name, zone) = split_zone(&event.target);
    if let Some(zone) = zone {
        return tracing::info!(
            target: "roundsman",
            event = "target_zone_state_changed",
            name,
            zone,
            from = transition.from.name(),
            to = transition.to.name(),
            reason = transition.reason.description(),
            detail,
            "target changed state in one zone"
        );
    }

    tracing::info!(
    target: "roundsman", event = "target_state_changed",
            name,
            number = transition.number,
            from = transition.from.name(),
            to = transition.to.name(),
            reason = transition.reason.description(),
            detail,
            seen_only_by = event.seen_only_by.as_deref(),
            "target changed state"
        );
}

pub(crate) fn log(log_event: &LogEvent) {
    match log_event {
        LogEvent::Accused { member, by } => {
            tracing::debug!(
                event = "member_unresponsive",
                member = &**member,
                by = &**by,
                "member did not respond"
            );
        }
        LogEvent::Member {
            member,
            state,
            incarnation,
        } => tracing::info!(
            event = "member_state_changed",
            member = &**member,
            state,
            incarnation,
            "member changed state"
        ),
        LogEvent::MassLoss { lost, of } => tracing::warn!(
            event = "partition_suspected",
            lost,
            of,
            "many members became unreachable at once; a network partition is likely"
        ),
        LogEvent::CopiedDisk { name, address } => tracing::warn!(
            event = "node_id_changed",
            name = &**name,
            %address,
            "the data directory was written by another node, or this node has moved; \
                 using a new node id"
        ),
        LogEvent::TooNew {
            from,
            version,
            ours,
        } => tracing::warn!(
            event = "wire_version_unsupported",
            %from,
            version,
            ours,
            "rejecting packets of a newer wire version; upgrade this node"
        ),
        LogEvent::TooOld { member, version } => tracing::error!(
            event = "member_too_old",
            member = &**member,
            version,
            "refusing node '{member}', because its release is older than 0.5.0; upgrade it to 0.5.0 first, \
                 or stop all nodes and start them with this release"
        ),
        LogEvent::Unread(target) => tracing::warn!(
            event = "target_unsupported",
            target = &**target,
            "this target was defined by a newer release and is left to other nodes; \
                 upgrade this node"
        ),
        LogEvent::WriteRefused { key, bytes } => tracing::error!(
            event = "store_write_refused",
            key = &**key,
            bytes,
            "an entry is too large for the store, and was not saved"
        ),
        LogEvent::Renamed(why) => tracing::info!(
            event = "origin_changed",
            why,
            "this node uses a new writer ID (origin) for store updates"
        ),
        LogEvent::Revision {
            revision,
            by,
            complete: true,
        } => tracing::info!(
            event = "config_revision_applied",
            revision,
            by = &**by,
            "config revision took effect"
        ),
        LogEvent::Revision {
            revision,
            by,
            complete: false,
        } => tracing::warn!(
            event = "config_revision_incomplete",
            revision,
            by = &**by,
            "applying an incomplete config revision because the remaining records did not arrive"
        ),
        LogEvent::VotesRequested {
            target,
            vote_round,
            of,
        } => tracing::info!(
            event = "vote_requested",
            name = split_zone(target).0,
            zone = split_zone(target).1,
            case = vote_round,
            of = of.join(" "),
            "requested votes from other nodes"
        ),
        LogEvent::VoteSent {
            target,
            vote_round,
            to,
            result,
        } => tracing::info!(
            event = "vote_sent",
            name = split_zone(target).0,
            zone = split_zone(target).1,
            case = vote_round,
            to = &**to,
            finding = found(*result),
            "sent a vote"
        ),
        LogEvent::VotesDecided {
            target,
            vote_round,
            decision,
            votes,
        } => tracing::info!(
            event = "vote_decided",
            name = split_zone(target).0,
            zone = split_zone(target).1,
            case = vote_round,
            ruling = decision,
            votes = health::format_votes(votes),
            "vote decided"
        ),
        LogEvent::QuorumMissing {
            members,
            silent,
            unmet,
        } => lacking(*members, silent, *unmet),
        LogEvent::Uplink {
            path,
            is_lost: true,
        } => tracing::warn!(
            event = "node_isolated",
            path = &**path,
            "timeouts on this path are inconclusive: several hosts are silent and none responds, \
             or only other nodes reach the targets"
        ),
        LogEvent::Uplink {
            path,
            is_lost: false,
        } => {
            tracing::info!(
                event = "node_isolation_ended",
                path = &**path,
                "the path works again"
            );
        }
        LogEvent::Collapsed { target } => {
            tracing::info!(
                event = "statuses_merged",
                name = split_zone(target).0,
                zone = split_zone(target).1,
                "merged concurrent statuses"
            );
        }
        LogEvent::Moved {
            is_taken,
            other,
            why,
            count,
            first,
        } => moved(*is_taken, other, why, *count, first),
        LogEvent::WatermarkLate {
            owner,
            interval,
            age,
            is_late,
        } => watermark_late(owner, *interval, *age, *is_late),
        LogEvent::WatermarkAdvanced {
            interval,
            age,
            except,
        } => tracing::trace!(
            event = "watermark_advanced",
            interval_ms = interval.as_millis(),
            age_ms = age.as_millis(),
            except,
            "watermark advanced"
        ),
        LogEvent::Untold { count } => {
            tracing::info!(
                event = "vote_logs_suppressed",
                count,
                "vote log lines were suppressed by the rate limit"
            );
        }
        LogEvent::Unlisted { name, address } => tracing::info!(
            event = "member_forgotten",
            member = &**name,
            %address,
            "forgot a dead member that cluster.join no longer resolves to"
        ),
        LogEvent::Apart { at } => tracing::warn!(
            event = "foreign_cluster",
            %at,
            "a former member's address now belongs to another cluster; the clusters stay \
                 separate (to merge them, add the address to cluster.join of a new node; \
                 otherwise set cluster.label)"
        ),
        LogEvent::File {
            part,
            is_in_effect: false,
            by,
            holders,
        } => tracing::warn!(
            event = "config_not_in_effect",
            part = &**part,
            by = &**by,
            holders = holders.join(" "),
            "this node's config file is not in effect; deploy the same file to all nodes, \
                 or run `roundsman reload --force` on this node"
        ),
        LogEvent::File { part, .. } => {
            tracing::info!(
                event = "config_in_effect",
                part = &**part,
                "this node's config file is in effect"
            );
        }
    }
}

fn lacking(members: usize, silent: &[Arc<str>], unmet: usize) {
    let first = silent.first().map_or("NAME", |name| name);
    if unmet > 0 {
        tracing::warn!(
            event = "quorum_unavailable",
            members,
            unmet,
            "cannot confirm outages: no node has ever responded at the addresses in \
                 cluster.join; start those nodes, give this node their key file, or remove \
                 the addresses"
        );
    } else {
        tracing::warn!(
            event = "quorum_unavailable",
            members,
            silent = silent.join(" "),
            "cannot confirm outages: too few members respond; if one is permanently gone, \
                 run: roundsman forget {first}"
        );
    }
}

fn moved(is_taken: bool, other: &str, why: &str, count: usize, first: &[Arc<str>]) {
    let label = |name: &Arc<str>| match split_zone(name) {
        (target, Some(zone)) => format!("{target}@{zone}"),
        (target, None) => target.to_owned(),
    };
    let first = Vec::from_iter(first.iter().map(label)).join(" ");

    if is_taken {
        tracing::info!(
            event = "targets_acquired",
            count,
            other,
            why,
            first,
            "took over targets"
        );
    } else {
        tracing::info!(
            event = "targets_released",
            count,
            other,
            why,
            first,
            "handed over targets"
        );
    }
}

fn watermark_late(owner: &str, interval: Duration, age: Duration, is_late: bool) {
    let interval_ms = interval.as_millis();
    let age_ms = age.as_millis();
    if is_late {
        tracing::warn!(
            event = "results_stale",
            owner,
            interval_ms,
            age_ms,
            "check results from a target owner are stale"
        );
    } else {
        tracing::info!(
            event = "results_fresh",
            owner,
            interval_ms,
            age_ms,
            "check results from a target owner are up to date again"
        );
    }
}

fn found(result: CheckResult) -> String {
    match result {
        CheckResult::Passed => "passed".to_owned(),
        CheckResult::Failed(reason) => format!("failed: {}", reason.description()),
        CheckResult::Inconclusive(inconclusive) => {
            format!("inconclusive: {}", inconclusive.description())
        }
    }
}
