//! Chooses the node that sends to a sink.
//!
//! All nodes order the live members by rendezvous hashing on the sink's name. A node that fails to
//! reach the sink records that in the store and moves to the back for a while. If all fail, they
//! take turns.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};
use ownership::Member;

/// For so long a node that could not reach a sink leaves it to others.
const STANDS_BACK: Duration = Duration::from_mins(10);

/// That a node could not reach a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// When it last tried.
    pub at: Wall,
    /// What happened.
    pub why: Arc<str>,
    /// How often in a row.
    pub times: u32,
}

impl Failure {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.field(1, |w| w.signed(self.at.0));
        w.field_bytes(2, self.why.as_bytes());
        w.field_number(3, u64::from(self.times));
        w.finish()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let (mut at, mut why, mut times) = (Wall(0), Arc::from(""), 1);
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => at = Wall(field.signed()?),
                2 => why = field.rest_text()?.into(),
                3 => times = field.small("times")?,
                _ => {}
            }
        }
        Ok(Self { at, why, times })
    }
}

/// The names of all members in the order in which they send to a sink.
pub(crate) fn order(sink: &str, members: &[Member]) -> Vec<Arc<str>> {
    let order = ownership::order(sink, members);
    order.iter().map(|m| Arc::clone(&m.name)).collect()
}

/// The current sender: the first node without a recent failure, or else the one that failed longest
/// ago.
pub(crate) fn turn<'a>(
    order: &'a [Arc<str>],
    failures: &BTreeMap<Arc<str>, Failure>,
    now: Wall,
) -> Option<&'a Arc<str>> {
    let span = i64::try_from(STANDS_BACK.as_millis()).expect("minutes");
    let failed = |name: &Arc<str>| {
        let recent = failures.get(name).filter(|f| now.0 - f.at.0 < span);
        recent.map_or(Wall(i64::MIN), |failure| failure.at)
    };
    order.iter().min_by_key(|name| failed(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_turn_goes_round_among_those_who_fail_and_comes_back_after_a_time() {
        let members = ["a", "b", "c"].map(Member::new);
        let order = order("oncall", &members);
        let mut failures = BTreeMap::new();
        let mut fail = |name: &Arc<str>, at| {
            let failure = Failure {
                at: Wall(at),
                why: "refused".into(),
                times: 1,
            };
            assert_eq!(Failure::decode(&failure.encode()), Ok(failure.clone()));
            failures.insert(Arc::clone(name), failure);
            turn(&order, &failures, Wall(at)).map(Arc::clone)
        };
        assert_eq!(fail(&order[0], 10), Some(Arc::clone(&order[1])));
        assert_eq!(fail(&order[1], 20), Some(Arc::clone(&order[2])));
        assert_eq!(fail(&order[2], 30), Some(Arc::clone(&order[0])));
        assert_eq!(fail(&order[0], 40), Some(Arc::clone(&order[1])));
        assert_eq!(turn(&order, &failures, Wall(700_000)), Some(&order[0]));
        assert_eq!(turn(&[], &failures, Wall(0)), None);
    }
}
