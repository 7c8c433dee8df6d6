//! The probe order: a shuffled round that visits every member once.
//!
//! SWIM's round-robin target selection, which probes any given member within two rounds.

use base::{NodeId, Rng};

use crate::table::Table;

/// The members left in the current round. Reshuffled when the round ends.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    round: Vec<NodeId>,
}

impl Ring {
    /// The next live peer, if there is any.
    pub(crate) fn next(&mut self, table: &Table, rng: &mut Rng) -> Option<NodeId> {
        if self.round.is_empty() {
            self.shuffle(table, rng);
        }

        // Skip the members that have died or left since the round began.
        while let Some(id) = self.round.pop() {
            if table.is_living(id) {
                return Some(id);
            }
        }

        // No member that was left in this round is live, so start the next one.
        self.shuffle(table, rng);
        self.round.pop()
    }

    /// Inserts a new member at a random position in the rest of the round.
    pub(crate) fn insert(&mut self, id: NodeId, rng: &mut Rng) {
        let place = rng.below(self.round.len() as u64 + 1);
        self.round
            .insert(usize::try_from(place).expect("at most a length"), id);
    }

    fn shuffle(&mut self, table: &Table, rng: &mut Rng) {
        self.round.clear();
        self.round.extend_from_slice(table.living());
        for i in (1..self.round.len()).rev() {
            let other = usize::try_from(rng.below(i as u64 + 1)).expect("at most an index");
            self.round.swap(i, other);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::table::Record;
    use crate::testing::member;

    #[test]
    fn every_member_is_selected_once_per_round() {
        let mut table = Table::new(member(1));
        for id in 2..32 {
            let member = member(id);
            let born = member.incarnation;
            table.put(Record::new(member, born));
        }
        let mut ring = Ring::default();
        let mut rng = Rng::new(1);
        for _ in 0..5 {
            let round: BTreeSet<_> = (0..30)
                .filter_map(|_| ring.next(&table, &mut rng))
                .collect();
            assert_eq!(round.len(), 30);
        }
        table.remove(NodeId(7));
        let round: Vec<_> = (0..29)
            .filter_map(|_| ring.next(&table, &mut rng))
            .collect();
        assert!(!round.contains(&NodeId(7)));
    }

    #[test]
    fn a_node_without_peers_has_no_probe_target() {
        let table = Table::new(member(1));
        assert_eq!(Ring::default().next(&table, &mut Rng::new(1)), None);
    }
}
