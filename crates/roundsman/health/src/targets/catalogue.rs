//! The index of all target definitions by name, from the config file and the API.
//!
//! If both define a name, the file's definition wins, and the API's is *shadowed*. Only a definition that
//! lacks a secret is *set aside* for the API's. The winner is stored only in the target's row.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use base::{Slot, hash64};
use model::definition::is_zone_check;
use model::{Definition, ProbeKinds, Source};

use super::row::Row;
use super::rows::{Rows, grow_to};

/// Maps names to slots and sources. The only definitions stored here are those that are not in effect.
#[derive(Debug, Default)]
pub(crate) struct Catalogue {
    /// A hash table from name to slot number plus one, with linear probing. At most three quarters full.
    index: Vec<Option<NonZeroU32>>,
    count: usize,
    in_file: usize,
    sources: Vec<Sources>,
    /// The hash of each slot's name, cached because rehashing a million names would stall the node.
    hashes: Vec<u32>,
    shadowed_by_file: BTreeMap<Slot, Arc<Definition>>,
    /// The file's definitions that lack a secret, where the API has one too.
    set_aside: BTreeMap<Slot, Arc<Definition>>,
    free: Vec<Slot>,
    probes: ProbeKinds,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sources {
    file: bool,
    api: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) slot: Slot,
    pub(crate) in_file: bool,
    pub(crate) in_api: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Winner {
    pub(crate) definition: Arc<Definition>,
    pub(crate) source: Source,
    pub(crate) shadowed: bool,
}

impl Winner {
    pub(crate) fn is_retitled(&self, before: &Self) -> bool {
        let old = &*before.definition;
        let new = &*self.definition;
        old.title != new.title
            && before.source == self.source
            && old.clone().with_title(new.title()) == *new
    }
}

fn hash_of(name: &str) -> u32 {
    hash64(name.as_bytes()) as u32
}

/// The name in a slot; empty if the slot was just allocated and has no row yet.
fn name_of(slot: Slot, rows: &Rows) -> &str {
    rows.get(slot).map_or("", Row::name)
}

impl Catalogue {
    pub(crate) fn new(probes: ProbeKinds) -> Self {
        Self {
            probes,
            ..Self::default()
        }
    }

    fn winner(
        &self,
        file: Option<&Arc<Definition>>,
        api: Option<&Arc<Definition>>,
    ) -> Option<Winner> {
        let (definition, source) = match (file, api) {
            (Some(file), Some(api)) if (self.probes.lacks_secret)(&file.probe) => {
                (api, Source::Api)
            }
            (Some(file), _) => (file, Source::File),
            (None, Some(api)) => (api, Source::Api),
            (None, None) => return None,
        };
        Some(Winner {
            definition: Arc::clone(definition),
            source,
            shadowed: source == Source::File && api.is_some(),
        })
    }

    pub(crate) const fn set_aside(&self) -> &BTreeMap<Slot, Arc<Definition>> {
        &self.set_aside
    }

    pub(crate) const fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn get(&self, name: &str, rows: &Rows) -> Option<Entry> {
        let slot = self.slot_at(self.find(name, rows)?)?;
        let Sources { file, api } = self.sources[slot.index()];
        Some(Entry {
            slot,
            in_file: file,
            in_api: api,
        })
    }

    fn slot_at(&self, bucket: usize) -> Option<Slot> {
        self.index[bucket].map(|slot| Slot(slot.get() - 1))
    }

    /// The bucket of a name, or the free one where it would go; `None` while the index is empty.
    fn find(&self, name: &str, rows: &Rows) -> Option<usize> {
        let mask = self.index.len().checked_sub(1)?;
        let hash = hash_of(name);
        let mut bucket = hash as usize & mask;
        while let Some(slot) = self.slot_at(bucket) {
            if self.hashes[slot.index()] == hash && name_of(slot, rows) == name {
                break;
            }
            bucket = (bucket + 1) & mask;
        }
        Some(bucket)
    }

    fn add_to_index(&mut self, name: &str, slot: Slot) {
        self.hashes[slot.index()] = hash_of(name);
        if (self.count + 1) * 4 > self.index.len() * 3 {
            let old = std::mem::take(&mut self.index);
            self.index = vec![None; (old.len() * 2).max(16)];
            for number in old.into_iter().flatten() {
                self.insert(Slot(number.get() - 1));
            }
        }
        self.insert(slot);
        self.count += 1;
    }

    fn insert(&mut self, slot: Slot) {
        let mask = self.index.len() - 1;
        let mut bucket = self.hashes[slot.index()] as usize & mask;
        while self.index[bucket].is_some() {
            bucket = (bucket + 1) & mask;
        }
        self.index[bucket] = NonZeroU32::new(slot.0 + 1);
    }

    /// Removes a name from the hash table, and moves later entries back so that linear probing finds them.
    fn remove_from_index(&mut self, name: &str, rows: &Rows) {
        let mut gap = self.find(name, rows).expect("the name is in the index");
        let mask = self.index.len() - 1;
        self.index[gap] = None;
        self.count -= 1;
        let mut bucket = (gap + 1) & mask;
        while let Some(slot) = self.slot_at(bucket) {
            let wanted = self.hashes[slot.index()] as usize & mask;
            // A lookup of the entry in `bucket` starts at `wanted` and stops at the first empty bucket. If
            // the empty bucket `gap` is on that path, move the entry to `gap` to keep it reachable.
            if (bucket.wrapping_sub(wanted) & mask) >= (bucket.wrapping_sub(gap) & mask) {
                self.index[gap] = self.index[bucket].take();
                gap = bucket;
            }
            bucket = (bucket + 1) & mask;
        }
    }

    /// See [`Targets::define`](super::Targets::define). The caller must update or remove the row at once.
    pub(crate) fn set(
        &mut self,
        name: &str,
        source: Source,
        definition: Option<Arc<Definition>>,
        rows: &Rows,
    ) -> (Slot, Option<Winner>, Option<Winner>) {
        let known = self.get(name, rows);
        if known.is_none() && definition.is_none() {
            return (Slot::default(), None, None);
        }

        let slot = known.map_or_else(|| self.take_slot(name), |entry| entry.slot);
        let shown = || rows.get(slot).map(Row::definition);
        let Sources { file, api } = self.sources[slot.index()];
        let (mut file, mut api) = match (file, api) {
            (true, true) => match self.set_aside.remove(&slot) {
                Some(file) => (Some(file), shown()),
                None => (shown(), self.shadowed_by_file.remove(&slot)),
            },
            (true, false) => (shown(), None),
            (false, true) => (None, shown()),
            (false, false) => (None, None),
        };

        let was_in_file = file.is_some();
        let before = self.winner(file.as_ref(), api.as_ref());
        match source {
            Source::File => file = definition,
            Source::Api => api = definition,
        }
        let after = self.winner(file.as_ref(), api.as_ref());

        if !is_zone_check(name) {
            self.in_file = self.in_file + usize::from(file.is_some()) - usize::from(was_in_file);
        }
        self.sources[slot.index()] = Sources {
            file: file.is_some(),
            api: api.is_some(),
        };

        if let (Some(file), Some(api), Some(after)) = (file, api, &after) {
            match after.source {
                Source::File => self.shadowed_by_file.insert(slot, api),
                Source::Api => self.set_aside.insert(slot, file),
            };
        }

        if after.is_none() {
            self.remove_from_index(name, rows);
            self.free.push(slot);
        }
        (slot, before, after)
    }

    /// The number of targets in the config file. A target that is checked from each zone counts once.
    pub(crate) const fn in_file(&self) -> usize {
        self.in_file
    }

    fn take_slot(&mut self, name: &str) -> Slot {
        let slot = self.free.pop().unwrap_or_else(|| {
            let slot = u32::try_from(self.sources.len()).expect("fewer than four billion");
            let slot = Slot(slot);
            grow_to(&mut self.sources, slot);
            self.sources.push(Sources::default());
            grow_to(&mut self.hashes, slot);
            self.hashes.push(0);
            slot
        });
        self.add_to_index(name, slot);
        slot
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::targets::row::OpenRow;
    use crate::targets::testing::{changed, definition};
    use base::{Rng, Wall};
    use model::Status;
    use std::collections::BTreeSet;

    #[derive(Default)]
    struct Fixture {
        catalogue: Catalogue,
        rows: Rows,
    }

    impl Fixture {
        fn set(
            &mut self,
            name: &str,
            source: Source,
            definition: Option<Arc<Definition>>,
        ) -> (Slot, Option<Winner>, Option<Winner>) {
            let set = self.catalogue.set(name, source, definition, &self.rows);
            let slot = set.0;
            if set.1.is_some() || set.2.is_some() {
                let row = set.2.as_ref().map(|winner| {
                    let origin = (winner.source, winner.shadowed);
                    let status = Status::new(Wall(0));
                    let definition = Arc::clone(&winner.definition);
                    let open = OpenRow::new(slot, definition, origin, status, None);
                    open.row().clone()
                });
                self.rows.set(slot, row);
            }
            set
        }
    }

    #[test]
    fn a_file_definition_shadows_the_api_definition() {
        let mut fixture = Fixture::default();
        let (slot, before, after) = fixture.set("web", Source::Api, Some(definition("web")));
        assert_eq!((before, after.map(|w| w.source)), (None, Some(Source::Api)));
        let other = changed(definition("web"), |it| it.confirm = 9);
        let (_, _, after) = fixture.set("web", Source::File, Some(other));
        let seen = after.map(|w| (w.source, w.shadowed, w.definition.confirm));
        assert_eq!(seen, Some((Source::File, true, 9)));
        let (same, _, after) = fixture.set("web", Source::File, None);
        assert_eq!(same, slot);
        let seen = after.map(|w| (w.source, w.shadowed, w.definition));
        assert_eq!(seen, Some((Source::Api, false, definition("web"))));
    }

    #[test]
    fn a_shadowed_api_definition_takes_effect_when_the_file_definition_is_removed() {
        let mut fixture = Fixture::default();
        fixture.set("web", Source::File, Some(definition("web")));
        let shadowed_by_file = changed(definition("web"), |it| it.confirm = 9);
        let (_, before, after) =
            fixture.set("web", Source::Api, Some(Arc::clone(&shadowed_by_file)));
        assert_eq!(before.map(|w| w.definition), Some(definition("web")));
        assert_eq!(after.map(|w| w.definition), Some(definition("web")));
        let (_, _, after) = fixture.set("web", Source::File, None);
        assert_eq!(after.map(|w| w.definition), Some(shadowed_by_file));
        let (_, before, after) = fixture.set("web", Source::Api, None);
        assert!(before.is_some() && after.is_none());
        assert!(fixture.catalogue.shadowed_by_file.is_empty());
    }

    #[test]
    fn a_slot_is_reused_once_its_target_is_gone() {
        let mut fixture = Fixture::default();
        let (a, ..) = fixture.set("a", Source::Api, Some(definition("a")));
        let (b, ..) = fixture.set("b", Source::Api, Some(definition("b")));
        assert_ne!(a, b);
        let (_, before, after) = fixture.set("a", Source::Api, None);
        assert!(before.is_some() && after.is_none());
        let (c, ..) = fixture.set("c", Source::Api, Some(definition("c")));
        assert_eq!(c, a);
        assert_eq!(fixture.catalogue.len(), 2);
    }

    #[test]
    fn lookups_stay_correct_after_random_insertions_and_removals() {
        for seed in 0..50 {
            let mut rng = Rng::new(seed);
            let mut fixture = Fixture::default();
            let mut defined = BTreeSet::new();
            for _ in 0..300 {
                let name = format!("t{}", rng.below(60));
                let is_set = rng.chance(60);
                fixture.set(&name, Source::File, is_set.then(|| definition(&name)));
                if is_set {
                    defined.insert(name);
                } else {
                    defined.remove(&name);
                }
                for n in 0..60 {
                    let name = format!("t{n}");
                    let entry = fixture.catalogue.get(&name, &fixture.rows);
                    assert_eq!(entry.is_some(), defined.contains(&name), "seed {seed}");
                    let found = entry.map_or(&*name, |e| name_of(e.slot, &fixture.rows));
                    assert_eq!(found, name, "seed {seed}");
                }
            }
            assert_eq!(fixture.catalogue.len(), defined.len(), "seed {seed}");
        }
    }

    #[test]
    fn the_file_count_excludes_api_targets_and_per_zone_checks() {
        let mut fixture = Fixture::default();
        let zone_check = model::zone_check_name("ant", "east");
        for name in ["cat", "ant", "bee", "ant", &zone_check] {
            fixture.set(name, Source::File, Some(definition(name)));
        }
        for name in ["dog", "bee"] {
            fixture.set(name, Source::Api, Some(definition(name)));
        }
        assert_eq!(fixture.catalogue.in_file(), 3);
        fixture.set("bee", Source::File, None);
        fixture.set("dog", Source::File, None);
        assert_eq!(fixture.catalogue.in_file(), 2);
    }

    #[test]
    fn removing_an_undefined_name_changes_nothing() {
        let mut fixture = Fixture::default();
        let nothing = (Slot::default(), None, None);
        assert_eq!(fixture.set("a", Source::File, None), nothing);
        assert_eq!(fixture.catalogue.len(), 0);
    }
}
