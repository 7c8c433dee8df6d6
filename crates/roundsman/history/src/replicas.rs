//! Chooses the nodes that keep a target's history.

use std::sync::Arc;

use health::{MemberState, Row, View};
use model::Locations;
use ownership::{Member, Standing, TOP, order};

use crate::{Layout, Slice, TargetHistory, mark_partial, name_of};

/// The nodes that keep the history of each target in one view: its owner and standbys.
///
/// A target that `from` restricts to some zones also has a replica outside them, so that its history stays
/// readable if those zones are lost or disconnected.
#[derive(Debug)]
pub struct Replicas<'a> {
    view: &'a View,
    /// The live members whose release supports targets that are restricted to zones (`from`).
    members: Vec<Member>,
    /// Whether so many nodes are dead that all copies of some target's history may be lost.
    may_be_lost: bool,
}

impl<'a> Replicas<'a> {
    /// Collects the live members of `view`, in time linear in the number of members.
    #[must_use]
    pub fn new(view: &'a View) -> Self {
        let all_members = view
            .cluster_view()
            .into_iter()
            .flat_map(|cluster_view| cluster_view.members.iter());
        let live = all_members
            .filter(|member| matches!(member.state, MemberState::Alive | MemberState::Suspect));
        let members = live.map(|member| Member {
            name: Arc::clone(&member.name),
            zone: Arc::clone(&member.zone),
            weight: u32::from(member.weight),
            standing: if member.is_draining {
                Standing::Draining
            } else {
                Standing::Usable
            },
        });

        Self {
            view,
            members: members.collect(),
            may_be_lost: view.cluster_view().is_some_and(|cluster_view| {
                let all_members = cluster_view.members.iter();
                let dead = all_members.filter(|member| {
                    member.state == MemberState::Dead && !cluster_view.is_alive(&member.name)
                });
                dead.count() >= TOP
            }),
        }
    }

    /// Returns the nodes that keep a target's history: up to three in a cluster, and none if standalone.
    pub fn of(&self, row: &Row) -> impl Iterator<Item = &Arc<str>> + use<'_, 'a> {
        let mut owners = self.view.owners(row.slot);
        let first = [owners.next(), owners.next()];
        let mut outside = Vec::new();
        if let Some(zones) = row.locations().as_ref().and_then(Locations::named) {
            outside = order(row.name(), &self.members);
            outside.retain(|member| !member.is_eligible(Some(zones)));
        }
        let outside = outside.into_iter().map(|member| &member.name);
        first
            .into_iter()
            .flatten()
            .chain(outside)
            .chain(owners)
            .take(TOP)
    }

    /// Builds the table of live peers and of each target's replicas, as node `me` sees them. `is_checking` is
    /// false until the node has loaded its targets.
    #[must_use]
    pub fn layout(&self, me: &str, is_checking: bool) -> Layout {
        let cluster_view = self.view.cluster_view();
        let all_members = cluster_view
            .into_iter()
            .flat_map(|cluster_view| cluster_view.members.iter());
        let live = all_members
            .filter(|member| matches!(member.state, MemberState::Alive | MemberState::Suspect));
        let peers = live.map(|member| Arc::clone(&member.name)).collect();
        let is_joined =
            is_checking && cluster_view.is_none_or(|cluster_view| cluster_view.is_ready);

        let rows = self.view.all_rows();
        let targets = rows.map(|row| (name_of(row.name()), self.of(row)));
        let mut layout = Layout::new(me, peers, is_joined, targets);

        let (seen, known) =
            cluster_view.map_or((0, 0), |cluster_view| cluster_view.seen_of_known());
        layout.is_cut_off = seen < known && 2 * seen <= known;

        let own = self
            .view
            .members()
            .iter()
            .find(|member| *member.name == *me);
        layout.zone = own
            .map(|member| Arc::clone(&member.zone))
            .unwrap_or_default();
        layout
    }

    /// Marks the result of a query on node `me` as partial if data may be missing. `silent` lists the nodes that
    /// did not respond.
    pub fn mark_if_incomplete(
        &self,
        (row, history): (&Row, &mut TargetHistory),
        slices: &[Slice],
        (me, silent): (&Arc<str>, &[Arc<str>]),
    ) {
        // A target may be restricted to zones that this node cannot reach. The nodes in those zones may be
        // recording results that this node lacks, so the history is marked as partial below.
        let is_unreachable = row.has_no_live_node()
            || self.view.cluster_view().is_some()
                && row.locations().is_some()
                && self.view.owners(row.slot).next().is_none();
        let mut queried = self.of(row).chain([me]);
        if self.may_be_lost || is_unreachable || queried.any(|node| silent.contains(node)) {
            mark_partial(history, slices);
        }
    }
}
