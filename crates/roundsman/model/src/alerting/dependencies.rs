//! The graph of dependencies between targets (`depends_on`), and the search for cycles in it.

use std::collections::BTreeMap;
use std::sync::Arc;

/// A dependency graph. Targets are numbered in the order in which they are passed to `new`, and each has
/// edges to the targets that it depends on.
#[derive(Debug)]
pub struct Graph(Vec<Vec<usize>>);

impl Graph {
    /// Builds the graph from names and their dependencies. Unknown dependencies are ignored.
    pub fn new<'a>(targets: impl Iterator<Item = (&'a str, &'a [Arc<str>])> + Clone) -> Self {
        let numbers: BTreeMap<&str, usize> =
            targets.clone().map(|(name, _)| name).zip(0..).collect();
        let number = |name: &Arc<str>| numbers.get(&**name).copied();
        Self(
            targets
                .map(|(_, parents)| parents.iter().filter_map(number).collect())
                .collect(),
        )
    }

    /// Keeps only the edges for which `keeps(target, dependency)` returns true.
    pub fn retain(&mut self, keeps: impl Fn(usize, usize) -> bool) {
        for (node, parents) in self.0.iter_mut().enumerate() {
            parents.retain(|parent| keeps(node, *parent));
        }
    }

    /// Returns the parents of target number `node`: the numbers of the targets that it depends on.
    pub fn parents(&self, node: usize) -> &[usize] {
        &self.0[node]
    }

    /// The sets of targets that depend on themselves, directly or through each other.
    #[must_use]
    pub fn cycles(&self) -> Vec<Vec<usize>> {
        let mut all = self.components();
        all.retain(|members| members.len() > 1 || self.parents(members[0]).contains(&members[0]));
        all
    }

    /// The strongly connected components, dependencies first. This is Tarjan's algorithm with an
    /// explicit stack, because a chain can be as long as the list of targets.
    pub fn components(&self) -> Vec<Vec<usize>> {
        const DONE: Option<usize> = Some(usize::MAX);
        // `open` is Tarjan's stack: the visited nodes that have no component yet. For each visited node,
        // `lowest` is the lowest index in `open` that is reachable from that node.
        let mut lowest = vec![None; self.0.len()];
        let mut components = Vec::new();
        let mut open = Vec::new();
        let mut path = Vec::new();

        for root in 0..self.0.len() {
            if lowest[root].is_none() {
                path.push((root, 0, 0));
            }
            while let Some((node, position, edge)) = path.pop() {
                if lowest[node].is_none() {
                    lowest[node] = Some(position);
                    open.push(node);
                }
                match self.parents(node).get(edge) {
                    Some(&parent) if lowest[parent].is_none() => {
                        path.extend([(node, position, edge), (parent, open.len(), 0)]);
                    }
                    Some(&parent) => {
                        lowest[node] = lowest[node].min(lowest[parent]);
                        path.push((node, position, edge + 1));
                    }
                    None if lowest[node] == Some(position) => {
                        let members: Vec<usize> = open.drain(position..).collect();
                        members.iter().for_each(|member| lowest[*member] = DONE);
                        components.push(members);
                    }
                    None => {}
                }
            }
        }
        components
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn components_come_after_their_dependencies() {
        let graph = Graph(vec![
            vec![1],
            vec![2, 4],
            vec![3],
            vec![1, 4],
            vec![4],
            vec![0, 3],
        ]);
        assert_eq!(
            graph.components(),
            [vec![4], vec![1, 2, 3], vec![0], vec![5]]
        );
        assert_eq!(graph.cycles(), [vec![4], vec![1, 2, 3]]);
    }

    #[test]
    fn a_long_cycle_does_not_overflow_the_stack() {
        let count = 200_000;
        let graph = Graph((0..count).map(|n| vec![(n + 1) % count]).collect());
        assert_eq!(graph.cycles()[0].len(), count);
    }
}
