//! Chooses among the nodes' config files when no operator has reloaded one.
//!
//! The revision in effect stays as long as any live node's file matches it. If a new file is rolled out by
//! restarting the nodes one by one, it therefore takes effect when the last node has it. A single stray or
//! outdated file changes nothing. `docs/reference/cluster-config.md` has a table of cases.

use super::checksums::PartChecksums;
use super::revision::Manifest;

/// While a cluster is younger than this many milliseconds, the config file that most nodes have wins.
pub(crate) const NEW_CLUSTER_AGE: u64 = 60_000;
/// Milliseconds for which a revision stays after a node with its file goes away, perhaps only to restart.
pub(crate) const ABSENCE_GRACE: u64 = 600_000;

/// What is known about one part of a live node's config file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileState {
    /// The node has just joined, or its release does not publish file checksums.
    Unknown,
    Missing,
    Present(PartChecksums),
}

/// A member that is dead or has left: the checksums of its file, and when it went away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Absent {
    pub(crate) checksums: PartChecksums,
    pub(crate) since: u64,
}

#[derive(Debug)]
pub(crate) struct ChoiceInput<'a> {
    pub(crate) manifest: &'a Manifest,
    pub(crate) living: &'a [FileState],
    /// The current checksums of each live node's file that has been edited since the node first read it.
    pub(crate) edits: &'a [PartChecksums],
    pub(crate) absent: &'a [Absent],
    /// More than half of all members are alive, so this is not the minority side of a partition.
    pub(crate) is_majority: bool,
    /// An older release has made the revision, and may have understood its text differently than the members do.
    pub(crate) is_parser_outdated: bool,
    pub(crate) now: u64,
}

/// The file that should replace the revision in effect, if any.
pub(crate) fn choose(input: &ChoiceInput<'_>) -> Option<PartChecksums> {
    let manifest = input.manifest;
    let to_checksums = |state: &FileState| match state {
        FileState::Present(checksums) => Some(*checksums),
        FileState::Unknown | FileState::Missing => None,
    };
    let files: Vec<PartChecksums> = input.living.iter().filter_map(to_checksums).collect();
    let most_common = most_common(&files)?;
    if manifest.revision == 0 {
        return Some(most_common);
    }

    let holders = files.iter().filter(|file| file.is_in(manifest)).count();
    if manifest.root.is_young(input.now) {
        let votes = files
            .iter()
            .filter(|file| file.is_same(&most_common))
            .count();
        // An absent node may only be restarting, so its file still counts.
        let absent = input
            .absent
            .iter()
            .filter(|it| it.checksums.is_in(manifest));
        let has_won = !most_common.is_in(manifest) && votes > holders + absent.count();
        return has_won.then_some(most_common);
    }

    if input.living.contains(&FileState::Unknown) || !input.is_majority {
        return None;
    }

    let is_recent = |absent: &&Absent| input.now.saturating_sub(absent.since) < ABSENCE_GRACE;
    let mut recently_absent = input.absent.iter().filter(is_recent);
    if holders > 0 {
        let absent = recently_absent.map(|it| &it.checksums);
        let is_current = files
            .iter()
            .chain(absent)
            .any(|file| file.sum == manifest.sum);
        let holder = files.into_iter().find(|file| file.is_in(manifest));
        return holder.filter(|_| input.is_parser_outdated && !is_current);
    }

    // Only a file that changed after the current revision was made can replace the revision, because older
    // files already lost to it. Revision numbers are timestamps, like the change time `file.since`.
    let is_newer = |file: &&PartChecksums| file.since > manifest.revision;
    let supports = |file: &PartChecksums| is_newer(&file) && file.is_same(&most_common);

    // Accept the most common file content if an edit on some node produced it. If only newly joined nodes
    // brought that content, a rollout may be under way. In that case, wait until every live node's file
    // either has that content or is newer than the revision.
    let is_rolled_out = files
        .iter()
        .all(|file| is_newer(&file) || file.is_same(&most_common));
    let is_edited = input.edits.iter().any(supports);
    if !(is_edited || is_rolled_out && files.iter().any(supports)) {
        return None;
    }

    let newest_change = files.iter().filter(is_newer).map(|file| file.since).max()?;
    // A node that has lost its data stores its old file again, which then looks new.
    let has_lost = |file: &PartChecksums| !is_newer(&file) && file.is_same(&most_common);
    let may_be_old = !is_edited && files.iter().any(has_lost);
    let may_come_back = |absent: &Absent| {
        absent.checksums.is_in(manifest) && (may_be_old || absent.since > newest_change)
    };
    (!recently_absent.any(may_come_back)).then_some(most_common)
}

/// The most common file content. On a tie, the newest wins.
fn most_common(files: &[PartChecksums]) -> Option<PartChecksums> {
    let votes = |one: &PartChecksums| files.iter().filter(|other| other.is_same(one)).count();
    let ranked = files.iter().map(|one| (votes(one), one.since, one.written));
    let best = ranked.zip(files).max_by_key(|(rank, _)| *rank);
    best.map(|(_, file)| *file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::files::revision::Root;

    const HOUR: u64 = 3_600_000;
    const MADE: u64 = 100 * HOUR;

    fn file(content: u64, since: u64) -> PartChecksums {
        PartChecksums {
            written: content,
            sum: content << 32,
            since,
        }
    }

    /// A revision made at `MADE` from a file whose hash is 1. An hour later, the cluster is `age` ms old.
    fn manifest(age: u64) -> Manifest {
        Manifest {
            revision: MADE,
            written: 1,
            sum: 1 << 32,
            root: Root {
                id: 7,
                since: MADE + HOUR - age,
                size: if age < NEW_CLUSTER_AGE { 0 } else { 3 },
            },
            ..Manifest::default()
        }
    }

    fn chosen(age: u64, files: &[(u64, u64)], absent: &[Absent], is_majority: bool) -> Option<u64> {
        let to_checksums =
            |(content, since): &(u64, u64)| FileState::Present(file(*content, *since));
        let living: Vec<FileState> = files.iter().map(to_checksums).collect();
        let input = ChoiceInput {
            manifest: &manifest(age),
            living: &living,
            edits: &[],
            absent,
            is_majority,
            is_parser_outdated: false,
            now: MADE + HOUR,
        };
        choose(&input).map(|file| file.written)
    }

    #[test]
    fn a_new_file_takes_effect_only_once_no_live_node_has_the_old_file() {
        let old = (1, MADE - HOUR);
        let new = (2, MADE + 9);
        assert_eq!(chosen(HOUR, &[new, old, old], &[], true), None);
        assert_eq!(chosen(HOUR, &[new, new, old], &[], true), None);
        assert_eq!(chosen(HOUR, &[new, new, new], &[], true), Some(2));
        assert_eq!(
            chosen(HOUR, &[new, new, new], &[], false),
            None,
            "minority side of a partition"
        );
        assert_eq!(
            chosen(HOUR, &[new, new, (3, MADE + 50)], &[], true),
            Some(2)
        );
    }

    #[test]
    fn a_file_older_than_the_revision_is_not_chosen_even_if_all_live_nodes_have_that_file() {
        let before = (2, MADE - HOUR);
        assert_eq!(chosen(HOUR, &[before, before], &[], true), None);
    }

    #[test]
    fn an_absent_nodes_file_stays_in_effect_until_a_timeout_or_until_another_file_changes() {
        let away = |since: u64| Absent {
            checksums: file(1, MADE - HOUR),
            since,
        };
        let different = (2, MADE + 9);
        let now = MADE + HOUR;
        assert_eq!(
            chosen(HOUR, &[different], &[away(now - 60_000)], true),
            None
        );
        assert_eq!(
            chosen(HOUR, &[different], &[away(now - ABSENCE_GRACE)], true),
            Some(2)
        );
        assert_eq!(
            chosen(HOUR, &[(2, now - 5)], &[away(now - 60_000)], true),
            Some(2)
        );
    }

    #[test]
    fn a_node_that_has_lost_its_data_does_not_bring_an_old_file_back_while_the_author_may_return() {
        let now = MADE + HOUR;
        let files = [(2, MADE - HOUR), (2, now - 5)];
        let author = |since: u64| Absent {
            checksums: file(1, MADE),
            since,
        };
        assert_eq!(chosen(HOUR, &files, &[author(now - 60_000)], true), None);
        assert_eq!(
            chosen(HOUR, &files, &[author(now - ABSENCE_GRACE)], true),
            Some(2)
        );
    }

    #[test]
    fn in_a_new_cluster_the_current_file_is_replaced_only_by_a_more_common_file() {
        let mine = (1, MADE);
        let other = (2, MADE + 1);
        assert_eq!(
            chosen(NEW_CLUSTER_AGE - 1, &[mine, other, other], &[], true),
            Some(2)
        );
        assert_eq!(
            chosen(NEW_CLUSTER_AGE, &[mine, other, other], &[], true),
            None
        );
        assert_eq!(chosen(NEW_CLUSTER_AGE - 1, &[mine, other], &[], true), None);
    }

    #[test]
    fn the_current_revision_stays_in_effect_while_the_file_of_a_live_node_is_unknown() {
        let new = FileState::Present(file(2, MADE + 9));
        for (other, expected) in [(FileState::Unknown, None), (FileState::Missing, Some(2))] {
            let input = ChoiceInput {
                manifest: &manifest(HOUR),
                living: &[new, other],
                edits: &[],
                absent: &[],
                is_majority: true,
                is_parser_outdated: false,
                now: MADE + HOUR,
            };
            assert_eq!(choose(&input).map(|file| file.written), expected);
        }
    }
}
