//! Applies more conditional changes than fit into one write.

use registry::{Change, Compare, Error, Key, Op, Refusal, Reply, Revision};

use crate::Group;
use crate::protocol::View;
use crate::protocol::record::{self, Floor, RecordId};

/// The number of steps per write. A step has at most two comparisons and two changes.
const BATCH_SIZE: usize = 60;

/// Changes that are applied together, and only if the comparisons hold.
#[derive(Debug, Default)]
pub(crate) struct Step {
    compares: Vec<Compare>,
    changes: Vec<Change>,
}

impl Step {
    /// Adds a change that requires its key to have the revision `seen`, or to be absent.
    pub(crate) fn change(mut self, seen: Option<Revision>, change: Change) -> Self {
        self.compares.push(unchanged(change.key().clone(), seen));
        self.changes.push(change);
        self
    }

    pub(crate) fn require(mut self, compare: Compare) -> Self {
        self.compares.push(compare);
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

pub(crate) fn unchanged(key: Key, seen: Option<Revision>) -> Compare {
    match seen {
        Some(revision) => Compare::Unchanged(key, revision),
        None => Compare::Absent(key),
    }
}

impl Group {
    /// Applies the steps in batches, each only if `guard` holds. A conflict skips its batch, but not the
    /// later ones. Returns whether all steps were applied.
    pub(crate) async fn apply(
        &self,
        guard: Option<&Compare>,
        steps: &[Step],
    ) -> Result<bool, Error> {
        let mut rest = steps;
        let mut size = BATCH_SIZE;
        let mut is_complete = true;

        while !rest.is_empty() {
            let (batch, later) = rest.split_at(size.min(rest.len()));
            let compares = batch.iter().flat_map(|step| &step.compares).chain(guard);
            let changes = batch.iter().flat_map(|step| &step.changes);
            let op = Op::Write {
                compares: compares.cloned().collect(),
                changes: changes.cloned().collect(),
            };

            match self.registry.submit(op).await {
                Ok(reply) => {
                    is_complete &= matches!(reply, Reply::Written(_));
                    rest = later;
                }
                // The names may be long, or the registry may be configured for smaller writes.
                Err(Error::Refused(Refusal::Invalid(_))) if batch.len() > 1 => {
                    size = batch.len() / 2
                }
                Err(error) => return Err(error),
            }
        }
        Ok(is_complete)
    }

    /// The step that raises the token floor to `token`, unless it is that high already.
    pub(crate) fn floor_step(&self, view: &View, token: u64) -> Option<Step> {
        (view.floor() < token).then(|| {
            let key = self.keys().at(&RecordId::Floor);
            let seen = view.floor.as_ref().map(|floor| floor.revision);
            Step::default().change(seen, Change::Put(key, record::write(&Floor { token })))
        })
    }
}
