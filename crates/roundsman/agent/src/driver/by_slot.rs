//! A map for the targets that one node checks, which may be any share of a million slots.
//!
//! A hash map would stall the event loop whenever it doubles, and a B-tree is half empty.

use base::Slot;

#[derive(Debug)]
pub(super) struct BySlot<T>(Vec<Option<Box<T>>>);

impl<T> Default for BySlot<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> BySlot<T> {
    pub(super) fn get_mut(&mut self, slot: Slot) -> Option<&mut T> {
        self.0.get_mut(slot.index())?.as_deref_mut()
    }

    pub(super) fn insert(&mut self, slot: Slot, value: T) {
        if self.0.len() <= slot.index() {
            self.0.resize_with(slot.index() + 1, || None);
        }
        self.0[slot.index()] = Some(Box::new(value));
    }

    pub(super) fn remove(&mut self, slot: Slot) -> Option<T> {
        self.0.get_mut(slot.index())?.take().map(|boxed| *boxed)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().filter_map(Option::as_deref)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (Slot, &mut T)> {
        let all = (0..).map(Slot).zip(&mut self.0);
        all.filter_map(|(slot, value)| Some((slot, value.as_deref_mut()?)))
    }
}
