//! Generates operations on registers and lists. Keys are replaced regularly, because the time for
//! checking grows quickly with the operations on one key.

use base::Rng;
use serde_json::{Value, json};

use crate::lab::history::{Request, Step};

/// The number of keys in use at a time.
const AT_ONCE: usize = 3;
/// A key is replaced after this many operations, or appends.
const USES: u32 = 24;
/// Registers hold values below this, so that a swap now and then finds what it expects.
const VALUES: u64 = 4;

/// The keys that are in use.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    /// Each with its uses.
    now: Vec<(u64, u32)>,
    last: u64,
}

impl Keys {
    fn draw(&mut self, rng: &mut Rng) -> u64 {
        self.now.retain(|(_, uses)| *uses < USES);
        while self.now.len() < AT_ONCE {
            self.last += 1;
            self.now.push((self.last, 0));
        }
        let at = usize::try_from(rng.below(AT_ONCE as u64)).expect("below three");
        self.now[at].1 += 1;
        self.now[at].0
    }

    /// Generates an operation on one register.
    pub(crate) fn register(&mut self, rng: &mut Rng) -> Request {
        let key = self.draw(rng);
        match rng.below(4) {
            0 | 1 => Request::Get(key),
            2 => Request::Set(key, rng.below(VALUES)),
            _ => Request::Swap(key, rng.below(VALUES), rng.below(VALUES)),
        }
    }

    /// One to four steps on lists; no value comes twice.
    pub(crate) fn transaction(&mut self, rng: &mut Rng) -> Request {
        let steps = (0..=rng.below(4)).map(|_| {
            let key = self.draw(rng);
            if rng.chance(50) {
                return Step::Read(key);
            }
            self.last += 1;
            Step::Append(key, self.last)
        });
        Request::Transact(steps.collect())
    }
}

impl Step {
    /// The step as it appears in a request.
    pub(crate) fn encode(&self) -> Value {
        match self {
            Self::Read(key) => json!(["r", key, null]),
            Self::Append(key, value) => json!(["append", key, value]),
        }
    }
}
