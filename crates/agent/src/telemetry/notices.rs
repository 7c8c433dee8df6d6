//! What the node decides and hears, as log lines that explain a run.
//!
//! `cargo xtask timeline` merges them over all nodes; the simulator writes the same messages and
//! fields. The node bounds how many come. Does not know why anything was decided.

use std::sync::Arc;

use base::Duration;
use health::{Event, Finding, Notice};

/// A target changed its state.
pub(crate) fn transition(event: &Event) {
    let transition = &event.transition;
    tracing::info!(
        target: "roundsman",
        name = &*event.target,
        number = transition.number,
        from = transition.from.name(),
        to = transition.to.name(),
        reason = transition.reason.words(),
        detail = event.detail.as_deref().unwrap_or(""),
        seen_only_by = event.seen_only_by.as_deref(),
        "transition"
    );
}

/// Tells people what a node decided, or heard of others.
pub(crate) fn say(notice: &Notice) {
    match notice {
        Notice::Accused { member, by } => {
            tracing::debug!(member = &**member, by = &**by, "does not answer");
        }
        Notice::Member {
            member,
            state,
            incarnation,
        } => tracing::info!(member = &**member, state, incarnation, "member"),
        Notice::MassLoss { lost, of } => tracing::warn!(
            lost,
            of,
            "many members vanished at once: rather a broken network than so many broken nodes"
        ),
        Notice::CopiedDisk { name, address } => tracing::warn!(
            name = &**name,
            %address,
            "the data directory was written by another node, or this one has moved: it takes an id of its own"
        ),
        Notice::TooNew {
            from,
            version,
            ours,
        } => tracing::warn!(
            %from,
            version,
            ours,
            "packets of a newer wire version are refused: upgrade this node, or start the other with --wire-version {ours}"
        ),
        Notice::Unread(target) => tracing::warn!(
            target = &**target,
            "this target was defined by a newer release and is left to other nodes: upgrade this one"
        ),
        Notice::Renamed(why) => tracing::info!(why, "this node writes under another origin"),
        Notice::Revision {
            revision,
            by,
            complete: true,
        } => tracing::info!(
            revision,
            by = &**by,
            "the config file's revision took effect"
        ),
        Notice::Revision {
            revision,
            by,
            complete: false,
        } => tracing::warn!(
            revision,
            by = &**by,
            "the config file's revision is used as it stands: the rest of it did not come"
        ),
        Notice::Asked {
            target,
            vote_round,
            of,
        } => tracing::info!(
            name = &**target,
            case = vote_round,
            of = of.join(" "),
            "asks others what they see"
        ),
        Notice::Opinion {
            target,
            vote_round,
            to,
            finding,
        } => tracing::info!(
            name = &**target,
            case = vote_round,
            to = &**to,
            finding = found(*finding),
            "said what it sees"
        ),
        Notice::Ruled {
            target,
            vote_round,
            ruling,
            votes,
        } => tracing::info!(
            name = &**target,
            case = vote_round,
            ruling,
            votes = health::votes_in_words(votes),
            "ruled"
        ),
        Notice::Lacking {
            members,
            silent,
            unmet,
        } => lacking(*members, silent, *unmet),
        Notice::Isolation { span } => tracing::warn!(
            seconds = span.as_secs(),
            "nothing that this node checks answers here, and others see it answer: they have its targets until it sees again"
        ),
        Notice::Sees => tracing::info!("this node sees targets answer again"),
        Notice::Collapsed { target } => {
            tracing::info!(name = &**target, "made one of several statuses");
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
            interval_ms = interval.as_millis(),
            age_ms = age.as_millis(),
            except,
            "promises"
        ),
        Notice::Untold { count } => {
            tracing::info!(
                count,
                "more questions and answers than are told in a second"
            );
        }
        Notice::Apart { at } => tracing::warn!(
            %at,
            "another cluster is where a node of this one was; they stay apart (name the address in cluster.join of a new node to join them, or set cluster.label)"
        ),
        Notice::File {
            part,
            is_in_effect: false,
            by,
            holders,
        } => tracing::warn!(
            part = &**part,
            by = &**by,
            holders = holders.join(" "),
            "what this node's config file says is not in effect; give all nodes the same file, or run `roundsman reload --force` here"
        ),
        Notice::File { part, .. } => {
            tracing::info!(part = &**part, "this node's config file is in effect");
        }
    }
}

/// Outages stay unconfirmed because too few members answer.
fn lacking(members: usize, silent: &[Arc<str>], unmet: usize) {
    let first = silent.first().map_or("NAME", |name| name);
    if unmet > 0 {
        tracing::warn!(
            members,
            unmet,
            "outages can't be confirmed: nobody has ever answered at the addresses in cluster.join; start those nodes, give this one the key file that they have, or take them out of the config"
        );
    } else {
        tracing::warn!(
            members,
            silent = silent.join(" "),
            "outages can't be confirmed: too few members answer. If one is gone for good, say so: roundsman forget {first}"
        );
    }
}

/// Targets have another owner.
fn moved(is_taken: bool, other: &str, why: &str, count: usize, first: &[Arc<str>]) {
    let first = first.join(" ");
    if is_taken {
        tracing::info!(count, other, why, first, "took over");
    } else {
        tracing::info!(count, other, why, first, "handed over");
    }
}

/// An owner's watermark is late, or in time again.
fn watermark_late(owner: &str, interval: Duration, age: Duration, is_late: bool) {
    let (interval_ms, age_ms) = (interval.as_millis(), age.as_millis());
    if is_late {
        tracing::warn!(owner, interval_ms, age_ms, "stale");
    } else {
        tracing::info!(owner, interval_ms, age_ms, "fresh again");
    }
}

fn found(finding: Finding) -> String {
    match finding {
        Finding::Passed => "passed".to_owned(),
        Finding::Failed(reason) => format!("failed: {}", reason.words()),
        Finding::Inconclusive(doubt) => format!("can't tell: {}", doubt.words()),
    }
}
