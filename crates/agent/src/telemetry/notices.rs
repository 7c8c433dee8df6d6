//! Logs the node's state changes and decisions. The node limits their rate.
//!
//! `cargo xtask timeline` merges these events across nodes and depends on their names and fields.

use std::sync::Arc;

use base::Duration;
use health::{Event, Finding, Notice, split_zone};

pub(crate) fn transition(event: &Event) {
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
            reason = transition.reason.words(),
            detail = event.detail.as_deref().unwrap_or(""),
            "target changed state in one zone"
        );
    }
    tracing::info!(
    target: "roundsman", event = "target_state_changed",
            name,
            number = transition.number,
            from = transition.from.name(),
            to = transition.to.name(),
            reason = transition.reason.words(),
            detail = event.detail.as_deref().unwrap_or(""),
            seen_only_by = event.seen_only_by.as_deref(),
            "target changed state"
        );
}

pub(crate) fn log(notice: &Notice) {
    match notice {
        Notice::Accused { member, by } => {
            tracing::debug!(
                event = "member_unresponsive",
                member = &**member,
                by = &**by,
                "member did not respond"
            );
        }
        Notice::Member {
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
        Notice::MassLoss { lost, of } => tracing::warn!(
            event = "partition_suspected",
            lost,
            of,
            "many members became unreachable at once; a network partition is likely"
        ),
        Notice::CopiedDisk { name, address } => tracing::warn!(event = "node_id_changed",
            name = &**name,
            %address,
            "the data directory was written by another node, or this node has moved; \
                 using a new node id"
        ),
        Notice::TooNew {
            from,
            version,
            ours,
        } => tracing::warn!(event = "wire_version_unsupported",
            %from,
            version,
            ours,
            "rejecting packets of a newer wire version; upgrade this node, or start the \
                 other with --wire-version {ours}"
        ),
        Notice::Unread(target) => tracing::warn!(
            event = "target_unsupported",
            target = &**target,
            "this target was defined by a newer release and is left to other nodes; \
                 upgrade this node"
        ),
        Notice::Renamed(why) => tracing::info!(
            event = "origin_changed",
            why,
            "this node uses a new writer ID (origin) for store updates"
        ),
        Notice::Revision {
            revision,
            by,
            complete: true,
        } => tracing::info!(
            event = "config_revision_applied",
            revision,
            by = &**by,
            "config revision took effect"
        ),
        Notice::Revision {
            revision,
            by,
            complete: false,
        } => tracing::warn!(
            event = "config_revision_incomplete",
            revision,
            by = &**by,
            "applying an incomplete config revision because the remaining records did not arrive"
        ),
        Notice::Asked {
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
        Notice::Opinion {
            target,
            vote_round,
            to,
            finding,
        } => tracing::info!(
            event = "vote_sent",
            name = split_zone(target).0,
            zone = split_zone(target).1,
            case = vote_round,
            to = &**to,
            finding = found(*finding),
            "sent a vote"
        ),
        Notice::Ruled {
            target,
            vote_round,
            ruling,
            votes,
        } => tracing::info!(
            event = "vote_decided",
            name = split_zone(target).0,
            zone = split_zone(target).1,
            case = vote_round,
            ruling,
            votes = health::votes_in_words(votes),
            "vote decided"
        ),
        Notice::Lacking {
            members,
            silent,
            unmet,
        } => lacking(*members, silent, *unmet),
        Notice::Uplink { is_lost: true } => tracing::warn!(
            event = "node_isolated",
            "timeouts are inconclusive: no sink, peer or 'node.uplink' server responds, \
             or only other nodes reach the targets"
        ),
        Notice::Uplink { is_lost: false } => {
            tracing::info!(event = "node_isolation_ended", "the uplink works again");
        }
        Notice::Collapsed { target } => {
            tracing::info!(
                event = "statuses_merged",
                name = split_zone(target).0,
                zone = split_zone(target).1,
                "merged concurrent statuses"
            );
        }
        Notice::Moved {
            is_taken,
            other,
            why,
            count,
            first,
        } => moved(*is_taken, other, why, *count, first),
        Notice::WatermarkLate {
            owner,
            interval,
            age,
            is_late,
        } => watermark_late(owner, *interval, *age, *is_late),
        Notice::WatermarkAdvanced {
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
        Notice::Untold { count } => {
            tracing::info!(
                event = "vote_logs_suppressed",
                count,
                "vote log lines were suppressed by the rate limit"
            );
        }
        Notice::Unlisted { name, address } => tracing::info!(event = "member_forgotten",
            member = &**name,
            %address,
            "forgot a dead member that cluster.join no longer resolves to"
        ),
        Notice::Apart { at } => tracing::warn!(event = "foreign_cluster",
            %at,
            "a former member's address now belongs to another cluster; the clusters stay \
                 separate (to merge them, add the address to cluster.join of a new node; \
                 otherwise set cluster.label)"
        ),
        Notice::File {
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
        Notice::File { part, .. } => {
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
    let (interval_ms, age_ms) = (interval.as_millis(), age.as_millis());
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

fn found(finding: Finding) -> String {
    match finding {
        Finding::Passed => "passed".to_owned(),
        Finding::Failed(reason) => format!("failed: {}", reason.words()),
        Finding::Inconclusive(doubt) => format!("inconclusive: {}", doubt.words()),
    }
}
