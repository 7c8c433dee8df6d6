//! Adapts the targets that depend on zones to their definitions and to the cluster's members.
//!
//! A target with `from.each` has one *per-zone check* for each zone, which is a hidden target of
//! its own. While none of a target's zones has a live node, its stored status cannot be trusted, so
//! its row is overridden with one that shows `unknown`.

use std::sync::Arc;

use base::Slot;
use model::{Definition, Locations, Reason, Source, State, Zones};

use crate::defect::Defect;
use crate::node::Node;
use crate::targets::{self, Row};

impl Node {
    /// Lets only the nodes in `zones` check a target, or all nodes if that is `None`. This node
    /// stops checking it if it is in another zone, and any vote about it is abandoned. Call this
    /// before the row changes.
    pub(super) fn restrict_owners_to(&mut self, slot: Slot, zones: Option<Zones>) {
        let zones = zones.filter(|_| !Defect::OtherZonesCheck.is_in(self.shared.defect));
        if !self.shared.members().is_eligible(zones.as_ref()) && self.shared.targets.is_live(slot) {
            self.with_scheduler(|scheduler, cx| scheduler.stop_checking(cx, slot));
        }
        self.with_verdicts(|verdicts, _| verdicts.drop_vote_round(slot));
        self.shared
            .cluster
            .own_target(self.shared.now, ownership::Input::Restricted(slot, zones));
    }

    /// Creates and removes a target's per-zone checks to match its definition.
    pub(super) fn define_zone_checks(&mut self, slot: Slot) {
        let old_checks = self.verdicts.overalls().zone_checks(slot).to_vec();
        let current = self.define_needed_zone_checks(slot);

        let mut obsolete_checks = old_checks;
        if let Some((_definition, current_checks)) = &current {
            obsolete_checks.retain(|check| !current_checks.contains(check));
        }

        self.verdicts.define_overall(slot, current);
        for check in obsolete_checks {
            let row = self.row(check);
            self.remove_definition(&row.shared_name(), row.source);
        }

        if self.shared.targets.is_live(slot) {
            self.update_unknown_override(slot);
        }
    }

    /// `None` if the target is removed or is not checked per zone.
    fn define_needed_zone_checks(&mut self, slot: Slot) -> Option<(Arc<Definition>, Box<[Slot]>)> {
        let row = self.latest_row(slot).filter(|row| row.is_overall())?;
        let definition = row.definition();
        let checks = self.define_check_per_zone(&definition, row.source);
        Some((definition, checks))
    }

    /// Defines a check for each zone that `definition` names, or else for every zone. Returns their slots.
    fn define_check_per_zone(&mut self, definition: &Definition, source: Source) -> Box<[Slot]> {
        let zones = match definition.from.as_ref().and_then(Locations::named) {
            Some(named) => named.clone(),
            None => self.shared.targets.all_zones(self.shared.cluster.members()),
        };
        zones
            .iter()
            .map(|zone| self.define_zone_check(targets::zone_check(definition, zone), source))
            .collect()
    }

    /// `source` is where the target is defined, which decides whether the check may read secrets.
    fn define_zone_check(&mut self, definition: Definition, source: Source) -> Slot {
        let name = Arc::clone(&definition.name);
        self.set_definition(&name, source, Arc::new(definition));

        // If the target has moved between the config file and the API, the check is now defined in
        // both. Remove the old definition.
        let entry = self.shared.targets.get(&name).expect("it was just defined");
        if entry.in_file && entry.in_api {
            let old_source = match source {
                Source::File => Source::Api,
                Source::Api => Source::File,
            };
            self.remove_definition(&name, old_source);
        }
        entry.slot
    }

    /// Work that exceeds this turn's slice waits for the next turn.
    pub(in crate::node) fn update_zones(&mut self) {
        let have_members_changed = self.shared.targets.are_zones_old();
        if have_members_changed {
            // Apply the change of members to target ownership before the zones are recomputed.
            self.apply_cluster_effects();
            // If a member is missing, test whether this node's own network is the cause.
            self.with_verdicts(|verdicts, cx| verdicts.test_paths_if_member_missing(cx));
            self.shared.targets.update_zones(&self.shared.cluster);
        }
        if self.shared.targets.is_reviewing_zones() {
            self.update_targets_checked_from_all_zones();
            self.update_targets_limited_to_zones();
            self.apply_cluster_effects();
        }

        self.recompute_overall_statuses();
    }

    /// Call this after the review of zones. An unfinished review leaves none of the slice, so no
    /// status is computed from a half-applied change of zones.
    fn recompute_overall_statuses(&mut self) {
        while self.verdicts.overalls().is_due() && self.shared.cluster.slice.take() {
            self.verdicts
                .evaluate_next(&mut self.shared.context(), self.incidents.warnings());
            self.apply_effects();
        }
    }

    /// Gives each target with `each: all` one check for every zone that now exists.
    fn update_targets_checked_from_all_zones(&mut self) {
        while let Some(slot) = self
            .shared
            .targets
            .next_to_define(&mut self.shared.cluster.slice)
        {
            let all_zones = self.shared.targets.all_zones(self.shared.cluster.members());
            self.restrict_owners_to(slot, Some(all_zones));
            self.define_zone_checks(slot);
        }
    }

    fn update_targets_limited_to_zones(&mut self) {
        while let Some(slot) = self
            .shared
            .targets
            .next_to_override(&mut self.shared.cluster)
        {
            self.update_unknown_override(slot);
        }
    }

    /// Shows a target as `unknown` while none of its zones has a live node, and restores its real
    /// row afterwards. This override replaces only the local row, not the stored status.
    pub(in crate::node) fn update_unknown_override(&mut self, slot: Slot) {
        if Defect::UncheckedKeepsState.is_in(self.shared.defect) {
            return self.restore_real_row(slot);
        }

        let shared = &self.shared;
        match shared.targets.lost_zones_of(&shared.cluster, slot) {
            Some(lost_zones) => self.override_as_unknown(slot, &lost_zones),
            None => self.restore_real_row(slot),
        }
    }

    fn override_as_unknown(&mut self, slot: Slot, lost_zones: &Zones) {
        let wall = self.shared.context().wall();
        let Some(unknown_row) = self
            .shared
            .targets
            .override_as_unknown(slot, lost_zones, wall)
        else {
            return;
        };
        if Defect::MaskIsStored.is_in(self.shared.defect) {
            self.store_unknown_override(slot, &unknown_row);
        }
        self.put_row_and_refresh_checksum(unknown_row);
    }

    /// The defect `MaskIsStored`: writes a status with enough transitions to beat the real one.
    fn store_unknown_override(&mut self, slot: Slot, unknown_row: &Row) {
        const TRANSITIONS: u32 = 8;
        if unknown_row.transition() >= TRANSITIONS {
            return;
        }
        let mut status = self.row(slot).status();
        for _ in 0..TRANSITIONS {
            status = status.changed(State::Up, status.since, Reason::None, None, 0);
        }
        self.with_verdicts(|verdicts, cx| verdicts.write_entry(cx, slot, status, None));
    }

    /// Undoes [`Self::update_unknown_override`]. Call it before changing the target's row.
    pub(super) fn restore_real_row(&mut self, slot: Slot) {
        if let Some(row) = self.shared.targets.restore_real_row(slot) {
            self.put_row_and_refresh_checksum(row);
        }
    }
}
