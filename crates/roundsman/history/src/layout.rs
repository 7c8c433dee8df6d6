//! A lookup table of each target's [`Replicas`](crate::Replicas).

use std::sync::Arc;

/// The live nodes and the replicas of every target, as one node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Whether this node has joined: it knows the cluster's targets and has taken its share of them.
    pub(crate) is_joined: bool,
    /// Whether at most half of the members respond, including this node.
    pub(crate) is_cut_off: bool,
    pub(crate) zone: Arc<str>,
    /// The names of the other live nodes, sorted.
    pub(crate) peers: Vec<Arc<str>>,
    /// Each target's name hash with its replicas as indexes into `peers`, sorted by the hash.
    targets: Vec<(u64, [u16; 3])>,
}

/// A lookup first searches this many entries on each side of the estimated position, then the whole list.
const NEAR: usize = 32;
const NO_NODE: u16 = u16::MAX;
const ME: u16 = u16::MAX - 1;

impl Layout {
    /// Builds the layout of node `me`. `targets` holds the hash of each name with the target's
    /// owner and standbys. A target without a live replica stays on this node.
    pub fn new<'a>(
        me: &str,
        mut peers: Vec<Arc<str>>,
        is_joined: bool,
        targets: impl Iterator<Item = (u64, impl Iterator<Item = &'a Arc<str>>)>,
    ) -> Self {
        peers.retain(|peer| **peer != *me);
        peers.sort_unstable();
        peers.dedup();

        let index = |node: &Arc<str>| {
            if **node == *me {
                Some(ME)
            } else {
                u16::try_from(peers.binary_search(node).ok()?).ok()
            }
        };
        let mut targets: Vec<_> = targets
            .map(|(name, replicas)| {
                let mut replicas = replicas.filter_map(index);
                (
                    name,
                    [ME, NO_NODE, NO_NODE].map(|none| replicas.next().unwrap_or(none)),
                )
            })
            .collect();
        targets.shrink_to_fit();
        targets.sort_unstable();

        Self {
            is_joined,
            is_cut_off: false,
            zone: Arc::default(),
            peers,
            targets,
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = u64> {
        self.targets.iter().map(|(name, _)| *name)
    }

    fn replicas(&self, name: u64) -> [u16; 3] {
        // Names are evenly distributed hashes, so a name's position can be estimated. A binary search of the
        // whole list would miss the CPU cache at most of its steps.
        let all = &self.targets;
        let len = self.targets.len();
        let guess = ((u128::from(name) * len as u128) >> 64) as usize;
        let error = all
            .get(guess)
            .map_or(0, |it| i128::from(name) - i128::from(it.0));
        let guess = guess.saturating_add_signed(((error * len as i128) >> 64) as isize);
        let near = &all[guess.saturating_sub(NEAR).min(len)..(guess + NEAR).min(len)];
        let find = |part: &[(u64, [u16; 3])]| {
            let at = part.binary_search_by_key(&name, |(name, _)| *name).ok()?;
            Some(part[at].1)
        };
        find(near).or_else(|| find(all)).unwrap_or([NO_NODE; 3])
    }

    /// Whether this node is a replica of the target.
    pub(crate) fn is_mine(&self, name: u64) -> bool {
        self.replicas(name).contains(&ME)
    }

    /// The peers that are replicas of the target.
    pub(crate) fn peers_of(&self, name: u64) -> impl Iterator<Item = &Arc<str>> {
        self.replicas(name)
            .into_iter()
            .filter_map(|at| self.peers.get(usize::from(at)))
    }
}
