//! Restricts targets to zones, derives per-zone checks, and tracks which zones have a live node.
//!
//! A target whose zones have no live node is *masked*: this node shows it as `unknown` but stores
//! nothing. A disconnected site goes on writing the real status, which must win when it returns.
//! See `docs/internals/zones.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Slot;

use super::{Defect, Node};
use crate::definition::{Definition, Locations, Source, Zones, zone_check_name};
use crate::outcome::Reason;
use crate::row::Row;
use crate::status::{State, Status};

/// The most members that an alert about a zone names.
const NAMED_MAX: usize = 5;

/// The zones that targets need, and their state.
#[derive(Debug, Default)]
pub(super) struct Zoning {
    /// How many targets name each list of zones. Targets share these lists.
    named: BTreeMap<Zones, usize>,
    /// The targets with `each: all`, and the zones that this stands for.
    everywhere: BTreeSet<Slot>,
    all: Option<Zones>,
    /// The zones with a live node; `None` until this node has caught up with the cluster.
    live: Option<BTreeSet<Arc<str>>>,
    are_members_old: bool,
    /// The real rows of masked targets.
    masked: BTreeMap<Slot, Row>,
}

impl Zoning {
    pub(super) const fn members_changed(&mut self) {
        self.are_members_old = true;
    }

    /// Whether any target has `from`.
    pub(super) fn is_used(&self) -> bool {
        !self.named.is_empty()
    }

    pub(super) fn is_live(&self, zone: &str) -> bool {
        self.live.as_ref().is_some_and(|live| live.contains(zone))
    }

    pub(super) fn live_zones(&self) -> BTreeSet<Arc<str>> {
        self.live.clone().unwrap_or_default()
    }

    /// The real rows of masked targets.
    pub(super) const fn masked_rows(&self) -> &BTreeMap<Slot, Row> {
        &self.masked
    }
}

impl Node {
    /// Records a change of `from`, and returns the target's new zones.
    pub(super) fn count_zones(
        &mut self,
        slot: Slot,
        old: Option<&Locations>,
        new: Option<&Locations>,
    ) -> Option<Zones> {
        let zoning = &mut self.zoning;
        zoning.everywhere.remove(&slot);
        if let Some(zones) = old.and_then(Locations::named) {
            let count = zoning.named.get_mut(zones).expect("it was counted");
            *count -= 1;
            if *count == 0 {
                zoning.named.remove(zones);
            }
        }
        new.map(|from| match from.named() {
            Some(zones) => {
                let entry = self.zoning.named.entry(Arc::clone(zones));
                let shared = Arc::clone(entry.key());
                *entry.or_default() += 1;
                shared
            }
            None => {
                self.zoning.everywhere.insert(slot);
                self.all_zones()
            }
        })
    }

    /// Changes a target's zones. Call it before the row changes.
    pub(super) fn restrict(&mut self, slot: Slot, zones: Option<Zones>) {
        let zones = zones.filter(|_| !Defect::OtherZonesCheck.is_in(self.config.defect));
        if !self.cluster.is_eligible(zones.as_ref()) && self.is_live(slot) {
            self.scheduler(|it, cx| it.stop_checking(cx, slot));
        }
        self.verdicts(|it, cx| it.drop_vote_round(cx, slot));
        let input = ownership::Input::Restricted(slot, zones);
        self.cluster.own_target(self.now, input);
    }

    /// The zones of `each: all`. Nodes without a zone count as one only if no node has a zone.
    fn all_zones(&mut self) -> Zones {
        let known = &self.cluster.zones;
        let all = self.zoning.all.get_or_insert_with(|| {
            let named = known
                .keys()
                .filter(|zone| !zone.is_empty() || known.len() == 1);
            named.cloned().collect()
        });
        Arc::clone(all)
    }

    /// Makes the per-zone checks of a slot match its definition, after that has changed.
    pub(super) fn define_zone_checks(&mut self, slot: Slot) {
        let row = self.rows.get(slot).filter(|row| row.is_overall()).cloned();
        let mut obsolete = self.verdicts.overalls().zone_checks(slot).to_vec();
        let mut overall = None;
        if let Some(row) = row {
            let definition = row.definition();
            let named = definition.from.as_ref().and_then(Locations::named).cloned();
            let zones = named.unwrap_or_else(|| self.all_zones());
            let define = |zone| self.define_zone_check(&definition, zone, row.source);
            let checks: Box<[Slot]> = zones.iter().map(define).collect();
            obsolete.retain(|check| !checks.contains(check));
            overall = Some((definition, checks));
        }
        self.verdicts.define_overall(slot, overall);
        for check in obsolete {
            let (name, source) = (self.row(check).title(), self.row(check).source);
            self.set(&name, source, None);
        }
        if self.is_live(slot) {
            self.mask(slot);
        }
    }

    fn define_zone_check(&mut self, target: &Definition, zone: &Arc<str>, source: Source) -> Slot {
        let name = zone_check_name(&target.name, zone);
        let definition = Definition {
            name: Arc::clone(&name),
            from: Some(Locations::Only([Arc::clone(zone)].into())),
            ..target.clone()
        };
        // The source decides how far the probe is trusted, so it follows the target's.
        self.set(&name, source, Some(Arc::new(definition)));
        let entry = self.known(&name).expect("it was just defined");
        if entry.in_file && entry.in_api {
            let other = if source == Source::File {
                Source::Api
            } else {
                Source::File
            };
            self.set(&name, other, None);
        }
        entry.slot
    }

    /// Follows changes of membership, and then evaluates the overall states that may have changed.
    pub(super) fn turn_zones(&mut self) {
        if self.zoning.are_members_old {
            // Ownership and the table of zones must have seen the change.
            self.carry_all();
            self.zoning.are_members_old = false;
            self.verdicts(|it, cx| it.update_witnesses(cx));
            self.update_all_zones();
            self.update_live_zones();
            self.carry_all();
        }
        while self.verdicts.overalls().is_due() {
            self.with(|it| {
                it.verdicts
                    .evaluate_next(&mut it.cx, it.incidents.warnings())
            });
        }
    }

    fn update_all_zones(&mut self) {
        let before = self.zoning.all.take();
        let all = self.all_zones();
        if before.as_ref() != Some(&all) {
            for slot in self.zoning.everywhere.clone() {
                self.restrict(slot, Some(Arc::clone(&all)));
                self.define_zone_checks(slot);
            }
        }
    }

    fn update_live_zones(&mut self) {
        if !self.cluster.is_ready() {
            return;
        }
        let members = self.cluster.ownership.members();
        let eligible = members.filter(|member| member.supports_zones);
        let live: BTreeSet<Arc<str>> = eligible.map(|member| Arc::clone(&member.zone)).collect();
        let before = self.zoning.live.replace(live.clone());
        if before.as_ref() == Some(&live) {
            return;
        }
        for slot in self.cluster.ownership.restricted().collect::<Vec<_>>() {
            self.mask(slot);
        }
    }

    /// Masks a target if none of its zones has a live node, and otherwise unmasks it.
    pub(super) fn mask(&mut self, slot: Slot) {
        let (ownership, zoning) = (&self.cluster.ownership, &self.zoning);
        let is_lost = |zones: &&Zones| {
            let live = zoning.live.as_ref();
            ownership.owners(slot).next().is_none()
                && live.is_some_and(|live| !zones.iter().any(|zone| live.contains(zone)))
                && !Defect::UncheckedKeepsState.is_in(self.config.defect)
        };
        let Some(zones) = ownership.zones_of(slot).filter(is_lost) else {
            return self.unmask(slot);
        };
        if zoning.masked.contains_key(&slot) {
            return;
        }
        let row = self.row(slot).clone();
        // The transitions stay, so an outage that was notified is neither ended nor repeated.
        let mut status = Status {
            state: State::Paused,
            since: self.clock.wall(self.now),
            reason: Reason::None,
            detail: None,
            ..row.status()
        };
        if !row.is_paused() {
            (status.state, status.reason) = (State::Unknown, Reason::NoLiveNode);
            status.detail = Some(format!("no live node in zone {}", zones.join(" or ")).into());
        }
        if Defect::MaskIsStored.is_in(self.config.defect) && row.transition() < 8 {
            let next = |it: Status, _| it.changed(State::Up, it.since, Reason::None, None, 0);
            let status = (0..8).fold(row.status(), next);
            self.verdicts(|it, cx| it.write_entry(cx, slot, status, None));
        }
        self.replace_row(row.with_status(&status, &None));
        self.zoning.masked.insert(slot, row);
    }

    /// Restores a masked target's real row. Call it before changing that row.
    pub(super) fn unmask(&mut self, slot: Slot) {
        if let Some(row) = self.zoning.masked.remove(&slot) {
            self.replace_row(row);
        }
    }

    fn replace_row(&mut self, row: Row) {
        self.counts.remove(self.row(row.slot).state());
        self.counts.add(row.state());
        let slot = row.slot;
        self.place(row);
        // The owner's checksum depends on who wrote the status, which a mask hides.
        self.scheduler(|it, cx| it.count_assignment(cx, slot));
    }

    /// Whether targets depend on a zone. `each: all` does not need one whose nodes have all left.
    pub(super) fn is_zone_needed(&self, zone: &str) -> bool {
        let has_members = || {
            self.cluster
                .zones
                .get(zone)
                .is_some_and(|it| !it.is_empty())
        };
        let is_in = |zones: &Zones| zones.iter().any(|named| **named == *zone);
        // Per-zone checks name their zone too, but must not count.
        let named = self.zoning.named.iter().filter(|(zones, _)| is_in(zones));
        let named: usize = named.map(|(_, count)| count).sum();
        let is_in_all = self.zoning.all.as_ref().is_some_and(is_in);
        let derived = if is_in_all {
            self.zoning.everywhere.len()
        } else {
            0
        };
        named > derived || derived > 0 && has_members()
    }

    /// The zones that targets need and that have no live node.
    pub(super) fn unreachable_zones(&self) -> Vec<&Arc<str>> {
        if self.zoning.live.is_none() || Defect::LostZoneIsSilent.is_in(self.config.defect) {
            return Vec::new();
        }
        let named = self.zoning.named.keys().flat_map(|zones| zones.iter());
        let lost: BTreeSet<&Arc<str>> = named.filter(|zone| !self.zoning.is_live(zone)).collect();
        lost.into_iter()
            .filter(|zone| self.is_zone_needed(zone))
            .collect()
    }

    pub(super) fn why_unreachable(&self, zone: &str) -> String {
        let members = self.cluster.zones.get(zone).into_iter().flatten();
        let mut names: Vec<Arc<str>> = members.map(|id| self.cluster.name_of(*id)).collect();
        names.sort_unstable();
        if names.is_empty() {
            return "all its nodes were stopped, or no node has this 'node.zone'".to_owned();
        }
        if names.len() > NAMED_MAX {
            let more = names.split_off(NAMED_MAX).len();
            names.push(format!("{more} more").into());
        }
        format!("no node of the zone responds ({})", names.join(", "))
    }
}
