//! The in-memory backend, for tests and experiments.

use crate::replica::Replica;
use crate::{Answer, Error, Key, Op, Registry, Reply, Revision, State, Watch};

/// An in-memory registry, visible only in this process. Clones share the same data.
#[derive(Clone, Debug)]
pub struct Memory {
    replica: Replica,
}

impl Memory {
    /// Creates an empty registry.
    pub fn new() -> Self {
        Self::restored(State::new())
    }

    /// Creates a registry from a [backup](Self::backup).
    pub fn restored(state: State) -> Self {
        Self {
            replica: Replica::new(state),
        }
    }

    /// Returns a copy of the current contents.
    pub fn backup(&self) -> State {
        self.replica.state()
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self::new()
    }
}

impl Registry for Memory {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        Box::pin(async move {
            op.check().map_err(Error::Refused)?;
            Ok(self.replica.apply(&op))
        })
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        Watch::new(self.replica.follow(prefix, after), after)
    }
}
