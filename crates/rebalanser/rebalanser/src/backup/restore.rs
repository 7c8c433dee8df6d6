//! Writes a backup into a registry, with conditional writes that are safe while members run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use registry::{Change, Error, Refusal, Registry};

use super::{Backup, Saved, Settings, in_group, micros, wall_clock};
use crate::Group;
use crate::conditional::Step;
use crate::operator::{TRIES, conflict};
use crate::protocol::record::{self, GroupSettings, Lock, RecordId, Resource};
use crate::protocol::{Name, View};

/// Covers differences between clocks, and the tokens that members issue during a restore. It is added only to
/// the clock: a backup's token may already contain it, and an older backup would then give lower tokens.
const MARGIN: Duration = Duration::from_secs(300);
/// Tokens must stay below 2^53, so that a 64-bit floating-point number can represent them.
const MAX_FLOOR: u64 = 9_000_000_000_000_000;

/// What [`Backup::restore`] did to one group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The group's name.
    pub name: Name,
    /// The number of resources that were added.
    pub added: usize,
    /// All new tokens are larger than this.
    pub floor: u64,
    /// The parts of the backup that were not applied, and the effects on running members.
    pub warnings: Vec<String>,
}

impl Backup {
    /// Adds the groups to a registry, and raises their fencing tokens above all that were issued before or
    /// since the backup, and above `min_token`.
    ///
    /// Resources and settings that the registry already has are kept, and a group that has settings keeps its
    /// drains as they are. Work that is running restarts with a larger token. The result omits only deleted
    /// groups that were left unchanged. If the call fails or is cancelled, call it again.
    ///
    /// `min_token` is required if tokens may be more than five minutes ahead of this machine's clock, because a
    /// clock was wrong or an earlier restore was given a `min_token`.
    pub async fn restore(
        &self,
        registry: impl Registry,
        min_token: Option<u64>,
    ) -> Result<Vec<Restored>, Error> {
        let registry = Arc::new(registry);
        let mut all = Vec::new();
        for (name, saved) in &self.0.groups {
            let floor = self.floor(saved, min_token)?;
            let restored = Group::new(registry.clone(), name)
                .restore(saved, floor, min_token)
                .await;
            all.extend(restored.map_err(|error| in_group(name, error))?);
        }
        Ok(all)
    }

    fn floor(&self, saved: &Saved, min_token: Option<u64>) -> Result<u64, Refusal> {
        let now = micros(wall_clock());
        let taken = self.0.time_micros;
        if taken > now + micros(MARGIN) && min_token.is_none() {
            return Err(Refusal::Invalid(format!(
                "the backup's time is {} s ahead of this machine's clock, so its age is unknown; \
                 correct the clock, or pass the largest token in use as the minimum token",
                (taken - now) / 1_000_000
            )));
        }
        let issued = saved.token.saturating_add(now.saturating_sub(taken));
        let floor = issued.max(now + micros(MARGIN));
        match floor.max(min_token.unwrap_or(0)) {
            floor @ ..=MAX_FLOOR => Ok(floor),
            floor => Err(Refusal::Invalid(format!(
                "the token {floor} is too large (limit: {MAX_FLOOR}); tokens are microseconds since 1970"
            ))),
        }
    }
}

impl Saved {
    /// The resources that a restore adds. Members that declare the list would remove them again.
    fn missing(&self, view: &View) -> BTreeMap<&Name, u32> {
        let all = self.resources.iter().filter(|_| !view.is_declared());
        let missing = all.filter(|(name, _)| !view.resources.contains_key(*name));
        missing.map(|(name, weight)| (name, *weight)).collect()
    }

    /// The floor that is enough for a deleted group that was created again with larger tokens.
    fn exceeded_floor(&self, view: &View, min_token: Option<u64>) -> Option<u64> {
        let floor = self.token.max(min_token.unwrap_or(0));
        let lowest = view.locks.values().map(|lock| lock.value.token).min()?;
        (self.deleted && lowest > floor).then_some(floor)
    }

    fn skipped_drains(&self, view: &View) -> Option<String> {
        let mut skipped = self.drained.difference(&view.drained);
        let first = skipped.next()?;
        let count = 1 + skipped.count();
        Some(format!(
            "skipped {count} of the backup's drains, starting with {first}, because the group is \
             already in use; run `rebalanser drain` for those that are still needed"
        ))
    }

    fn warnings(&self, view: &View, floor: u64) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.deleted {
            warnings.push("the backup has only the token of this deleted group".to_owned());
        }

        if let (Some(saved), Some(kept)) = (self.settings, Settings::of(view))
            && saved != kept
        {
            warnings.push(format!(
                "kept the current settings ({kept}), not the backup's ({saved})"
            ));
        }

        let differs = |(name, weight): &(&Name, &u32)| match view.resources.get(*name) {
            Some(seen) => seen.value.weight != **weight,
            None => view.is_declared(),
        };
        if let count @ 1.. = self.resources.iter().filter(differs).count() {
            let why = if view.is_declared() {
                "the members declare another list"
            } else {
                "they exist with another weight"
            };
            warnings.push(format!(
                "skipped {count} of the backup's resources, because {why}"
            ));
        }

        let held = view.session_ids().flat_map(|session| view.held_by(session));
        let is_low = |name: &&Name| view.locks[*name].value.token <= floor;
        if let count @ 1.. = held.filter(is_low).count() {
            warnings.push(format!(
                "the work on {count} resources restarts with larger tokens"
            ));
        }

        warnings
    }
}

impl Group {
    async fn restore(
        &self,
        saved: &Saved,
        floor: u64,
        min_token: Option<u64>,
    ) -> Result<Option<Restored>, Error> {
        let mut view = self.view().await?;
        let floor = saved.exceeded_floor(&view, min_token).unwrap_or(floor);
        let mut restored = Restored {
            name: self.name.clone(),
            added: saved.missing(&view).len(),
            floor: floor.max(view.floor()),
            warnings: saved.warnings(&view, floor),
        };

        for writes in 0..TRIES {
            // Only a view that has the new floor shows all resources that may get a lock below it.
            let steps = match self.floor_step(&view, floor) {
                Some(step) => vec![step],
                None => self.restore_steps(saved, &view, floor),
            };
            if steps.is_empty() {
                restored.warnings.extend(saved.skipped_drains(&view));
                return Ok((writes > 0 || !saved.deleted).then_some(restored));
            }

            self.apply(None, &steps).await?;
            view = self.view().await?;
        }
        Err(conflict())
    }

    /// The changes that are still needed once the floor is raised.
    fn restore_steps(&self, saved: &Saved, view: &View, floor: u64) -> Vec<Step> {
        let keys = self.keys();
        let create = |step: Step, id, value| step.change(None, Change::Put(keys.at(&id), value));

        // In a group with settings, a missing drain may have been undone on purpose. The drains are therefore
        // complete before the settings are written, in case the restore is interrupted.
        let drains = saved.drained.difference(&view.drained).cloned();
        let drain = |member| create(Step::default(), RecordId::Drain(member), b"{}"[..].into());
        let mut steps = Vec::from_iter(drains.filter(|_| view.charter.is_none()).map(drain));
        if !steps.is_empty() {
            return steps;
        }

        if let Some(Settings { strategy, paused }) =
            saved.settings.filter(|_| view.charter.is_none())
        {
            // Members of the lost registry may work for another TTL, which the startup delay waits out.
            let settings = GroupSettings {
                version: record::VERSION,
                strategy,
                open: false,
                paused,
            };
            steps.push(create(
                Step::default(),
                RecordId::Settings,
                record::write(&settings),
            ));
        }

        let missing = saved.missing(view);
        let known = view.locks.keys().chain(view.resources.keys());
        for name in BTreeSet::from_iter(known.chain(missing.keys().copied())) {
            let mut step = self.lock_step(view, name, floor);
            if let Some(&weight) = missing.get(name) {
                step = create(
                    step,
                    RecordId::Resource(name.clone()),
                    record::write(&Resource { weight }),
                );
            }
            steps.extend((!step.is_empty()).then_some(step));
        }

        steps
    }

    /// Raises the token in a resource's lock above `floor`, and keeps its holder. Members use the floor only
    /// for new locks, and may not have seen it yet, so a resource without a lock gets a free one.
    fn lock_step(&self, view: &View, name: &Name, floor: u64) -> Step {
        let seen = view.locks.get(name);
        if seen.is_some_and(|lock| lock.value.token > floor) {
            return Step::default();
        }
        let lock = Lock {
            holder: seen.and_then(|lock| lock.value.holder),
            token: floor + 1,
            restarts: 0,
        };
        let put = Change::Put(self.keys().lock(name), record::write(&lock));
        Step::default().change(seen.map(|lock| lock.revision), put)
    }
}
