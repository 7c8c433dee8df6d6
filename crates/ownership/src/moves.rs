//! A map by slot that one change of members can fill for a million targets without a long pause.

use base::Slot;

/// Values that are taken out in the order of their slots. An empty map holds no memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Moves<T> {
    by_slot: Vec<Option<T>>,
    len: usize,
    /// No lower slot has a value.
    first: usize,
}

impl<T: Copy> Moves<T> {
    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn insert(&mut self, slot: Slot, value: T) {
        let index = slot.index();
        if self.by_slot.len() <= index {
            self.by_slot.resize(index + 1, None);
        }
        self.first = if self.is_empty() {
            index
        } else {
            self.first.min(index)
        };
        self.len += usize::from(self.by_slot[index].replace(value).is_none());
    }

    pub(crate) fn remove(&mut self, slot: Slot) -> Option<T> {
        let value = self.by_slot.get_mut(slot.index())?.take()?;
        self.len -= 1;
        Some(value)
    }

    pub(crate) fn pop_first(&mut self) -> Option<(Slot, T)> {
        let mut rest = self.by_slot.iter().skip(self.first);
        let first = rest.position(Option::is_some).and_then(|skipped| {
            self.first += skipped;
            let slot = Slot(u32::try_from(self.first).ok()?);
            Some((slot, self.remove(slot)?))
        });
        if self.is_empty() {
            self.by_slot = Vec::new();
        }
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_leave_in_slot_order_even_if_some_are_added_behind_the_cursor() {
        let mut moves = Moves::default();
        [7, 3, 5, 9]
            .into_iter()
            .for_each(|n| moves.insert(Slot(n), n));
        assert_eq!(moves.pop_first(), Some((Slot(3), 3)));
        assert_eq!(moves.remove(Slot(7)), Some(7));
        moves.insert(Slot(1), 1);
        moves.insert(Slot(9), 0);
        let rest = Vec::from_iter(std::iter::from_fn(|| moves.pop_first()));
        assert_eq!(rest, [(Slot(1), 1), (Slot(5), 5), (Slot(9), 0)]);
        assert!(moves.is_empty() && moves.by_slot.capacity() == 0);
    }
}
