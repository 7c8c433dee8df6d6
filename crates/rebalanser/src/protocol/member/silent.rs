//! Records which members with [`Silence::Wait`] are silent.
//!
//! Such a member is never evicted. The record stops the plan from assigning it new resources, and
//! lets all members count its resources as unserved. The silent member keeps its locks.

use registry::{Change, Compare};

use super::Member;
use crate::protocol::Silence;
use crate::protocol::pen::{Purpose, Wish};
use crate::protocol::record::{self, Life, Place, Silent};

impl Member {
    pub(super) fn silence_report(&self) -> Option<Wish> {
        if !self.is_watcher() {
            return None;
        }
        let mut wish = Wish::new(Purpose::Tidy);
        let has_resumed = |life: Life, mark: &Silent| {
            let beat = self.beats.get(life);
            !self.view.lives(life) || beat.is_some_and(|beat| beat.revision.0 > mark.beat)
        };
        let mut marks = self.view.silent.iter();
        if let Some((life, mark)) = marks.find(|(life, mark)| has_resumed(**life, &mark.value)) {
            let place = Place::Silent(*life);
            wish.compare(self.as_seen(&place, Some(mark.revision)));
            wish.changes.push(Change::Delete(self.keys.at(&place)));
            return Some(wish);
        }
        let (life, still) = self.beats.silent(self.now.short).find(|(life, still)| {
            let is_new = self.view.lives(*life) && !self.view.silent.contains_key(life);
            still.silence == Silence::Wait && *life != self.life && is_new
        })?;
        let (place, beat) = (Place::Silent(life), still.revision.0);
        wish.compare(Compare::Unchanged(self.keys.beat(life), still.revision));
        wish.compare(self.as_seen(&place, None));
        let value = record::write(&Silent { beat });
        wish.changes.push(Change::Put(self.keys.at(&place), value));
        Some(wish)
    }
}
