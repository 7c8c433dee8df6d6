//! Chooses among the nodes' config files when no operator has reloaded one.
//!
//! The revision in effect stays as long as a live node's file matches it. A file rolled out by
//! restarts therefore takes effect with the last node, and one stray or outdated file changes
//! nothing. `docs/guides/cluster.md` has a table of cases. Does not know how revisions travel or who writes
//! them.

use super::reading::Said;
use super::revision::Manifest;

/// In a cluster younger than this, the most common file wins. In milliseconds, like all times here.
pub(crate) const YOUNG: u64 = 60_000;
/// How long to wait for an absent node that has the file in effect; it may only be restarting.
pub(crate) const BACK_SOON: u64 = 600_000;

/// What a living node's file says of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Voice {
    /// The node has just joined, or its release does not publish file checksums.
    Unknown,
    /// It has no such part.
    Silent,
    Says(Said),
}

/// A node that is away: what its file said, and since when it is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Absent {
    pub(crate) said: Said,
    pub(crate) since: u64,
}

/// What the choice is made from.
#[derive(Debug)]
pub(crate) struct Scene<'a> {
    /// The revision in effect.
    pub(crate) manifest: &'a Manifest,
    pub(crate) living: &'a [Voice],
    /// The files of those living nodes that have had another version before.
    pub(crate) edits: &'a [Said],
    pub(crate) absent: &'a [Absent],
    /// More than half of all members are alive, so this is not the minority side of a partition.
    pub(crate) is_majority: bool,
    pub(crate) now: u64,
}

/// What takes effect instead of the revision in effect, if anything does.
pub(crate) fn choose(scene: &Scene<'_>) -> Option<Said> {
    let manifest = scene.manifest;
    let says = |voice: &Voice| match voice {
        Voice::Says(said) => Some(*said),
        Voice::Unknown | Voice::Silent => None,
    };
    let said: Vec<Said> = scene.living.iter().filter_map(says).collect();
    let most = most(&said)?;
    if manifest.revision == 0 {
        return Some(most);
    }
    let holders = said.iter().filter(|said| said.is_in(manifest)).count();
    if manifest.root.is_young(scene.now) {
        let votes = said.iter().filter(|said| said.is_same(&most)).count();
        return (!most.is_in(manifest) && votes > holders).then_some(most);
    }
    if holders > 0 || scene.living.contains(&Voice::Unknown) || !scene.is_majority {
        return None;
    }
    // Only files changed after this revision can replace it; older ones have already lost.
    let is_news = |said: &&Said| said.since > manifest.revision;
    let supports = |said: &Said| is_news(&said) && said.is_same(&most);
    // A node that joins looks like a new container of a rollout, until the last node is replaced.
    let is_rolled_out = said
        .iter()
        .all(|said| is_news(&said) || said.is_same(&most));
    if !(scene.edits.iter().any(supports) || is_rolled_out && said.iter().any(supports)) {
        return None;
    }
    let news = said.iter().filter(is_news).map(|said| said.since).max()?;
    let may_come_back = |absent: &Absent| {
        let is_recent = scene.now.saturating_sub(absent.since) < BACK_SOON;
        absent.said.is_in(manifest) && is_recent && absent.since > news
    };
    (!scene.absent.iter().any(may_come_back)).then_some(most)
}

/// The most common content; the newest breaks a tie.
fn most(said: &[Said]) -> Option<Said> {
    let votes = |one: &Said| said.iter().filter(|other| other.is_same(one)).count();
    let ranked = said.iter().map(|one| (votes(one), one.since, one.written));
    let best = ranked.zip(said).max_by_key(|(rank, _)| *rank);
    best.map(|(_, said)| *said)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::revision::Root;

    const HOUR: u64 = 3_600_000;
    const MADE: u64 = 100 * HOUR;

    fn file(content: u64, since: u64) -> Said {
        Said {
            written: content,
            sum: content << 32,
            since,
        }
    }

    /// Content 1, made at `MADE` in a cluster of this age.
    fn manifest(age: u64) -> Manifest {
        Manifest {
            revision: MADE,
            written: 1,
            sum: 1 << 32,
            root: Root {
                id: 7,
                since: MADE + HOUR - age,
                size: if age < YOUNG { 0 } else { 3 },
            },
            ..Manifest::default()
        }
    }

    fn chosen(age: u64, files: &[(u64, u64)], absent: &[Absent], is_majority: bool) -> Option<u64> {
        let says = |(content, since): &(u64, u64)| Voice::Says(file(*content, *since));
        let living: Vec<Voice> = files.iter().map(says).collect();
        let scene = Scene {
            manifest: &manifest(age),
            living: &living,
            edits: &[],
            absent,
            is_majority,
            now: MADE + HOUR,
        };
        choose(&scene).map(|said| said.written)
    }

    #[test]
    fn what_is_rolled_out_by_restarts_takes_effect_with_the_last_node() {
        let (old, new) = ((1, MADE - HOUR), (2, MADE + 9));
        assert_eq!(chosen(HOUR, &[new, old, old], &[], true), None);
        assert_eq!(chosen(HOUR, &[new, new, old], &[], true), None);
        assert_eq!(chosen(HOUR, &[new, new, new], &[], true), Some(2));
        assert_eq!(chosen(HOUR, &[new, new, new], &[], false), None, "cut off");
        assert_eq!(
            chosen(HOUR, &[new, new, (3, MADE + 50)], &[], true),
            Some(2)
        );
    }

    #[test]
    fn a_file_from_before_the_revision_does_not_come_back_when_its_holder_is_away() {
        let before = (2, MADE - HOUR);
        assert_eq!(chosen(HOUR, &[before, before], &[], true), None);
    }

    #[test]
    fn whoever_left_with_the_file_in_effect_is_waited_for_unless_somebody_came_since() {
        let away = |since: u64| Absent {
            said: file(1, MADE - HOUR),
            since,
        };
        let odd = (2, MADE + 9);
        let now = MADE + HOUR;
        assert_eq!(chosen(HOUR, &[odd], &[away(now - 60_000)], true), None);
        assert_eq!(
            chosen(HOUR, &[odd], &[away(now - BACK_SOON)], true),
            Some(2)
        );
        assert_eq!(
            chosen(HOUR, &[(2, now - 5)], &[away(now - 60_000)], true),
            Some(2)
        );
    }

    #[test]
    fn in_the_first_minute_most_files_count_and_a_tie_changes_nothing() {
        let (mine, other) = ((1, MADE), (2, MADE + 1));
        assert_eq!(chosen(YOUNG - 1, &[mine, other, other], &[], true), Some(2));
        assert_eq!(chosen(YOUNG, &[mine, other, other], &[], true), None);
        assert_eq!(chosen(YOUNG - 1, &[mine, other], &[], true), None);
    }

    #[test]
    fn who_does_not_tell_may_have_the_file_in_effect() {
        let new = Voice::Says(file(2, MADE + 9));
        for (other, expected) in [(Voice::Unknown, None), (Voice::Silent, Some(2))] {
            let scene = Scene {
                manifest: &manifest(HOUR),
                living: &[new, other],
                edits: &[],
                absent: &[],
                is_majority: true,
                now: MADE + HOUR,
            };
            assert_eq!(choose(&scene).map(|said| said.written), expected);
        }
    }
}
