//! A status as the store holds it, with its writer and its votes.

use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use model::{Reason, State, Status, Transition};

use super::encoding;
use crate::cluster::{Vote, Votes};

/// The maximum number of votes decoded for one status, which is the most that can be requested.
const VOTES_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StatusEntry {
    pub(crate) status: Status,
    /// The node that wrote the status.
    pub(crate) by: Arc<str>,
    pub(crate) votes: Option<Arc<Votes>>,
    /// Whether the status was chosen among concurrent writes and then written again. If so, the node in `by`
    /// may not have observed the status.
    pub(crate) is_chosen: bool,
}

impl StatusEntry {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        encoding::put_status(&mut w, &self.status);
        w.field_bytes(8, self.by.as_bytes());
        if let Some(votes) = &self.votes {
            w.field_number(9, u64::from(votes.contested));
            for vote in &votes.votes {
                w.field(10, |w| vote.encode(w));
            }
        }
        if self.is_chosen {
            w.field_bytes(11, &[]);
        }
        w.finish()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (status, _) = encoding::decode_status(bytes)?;
        let mut r = Reader::new(bytes);
        let mut by: Arc<str> = "".into();
        let mut votes: Option<Votes> = None;
        let mut is_chosen = false;

        while let Some((tag, mut field)) = r.field()? {
            match tag {
                11 => is_chosen = true,
                8 => by = field.rest_text()?.into(),
                9 => votes.get_or_insert_default().contested = field.number()? == 1,
                10 => {
                    let votes = votes.get_or_insert_default();
                    if votes.votes.len() < VOTES_MAX {
                        votes.votes.push(Vote::decode(field)?);
                    }
                }
                _ => {}
            }
        }

        let votes = votes.map(Arc::new);
        Ok(Self {
            status,
            by,
            votes,
            is_chosen,
        })
    }

    pub(crate) fn sole_voter(&self) -> Option<&Arc<str>> {
        self.votes.as_ref()?.sole_voter(self.status.state)
    }

    /// Reads the name of the node that observed the status from a valid encoded entry. Returns `None` if the
    /// entry was rewritten to resolve concurrent writes, because its writer may not have observed the status.
    pub(crate) fn observer_in(bytes: &[u8]) -> Option<&str> {
        let mut r = Reader::new(bytes);
        let mut by = "";
        while let Some((tag, field)) = r.field().ok().flatten() {
            match tag {
                8 => by = field.rest_text().unwrap_or_default(),
                11 => return None,
                _ => {}
            }
        }
        Some(by)
    }

    /// The sort key for concurrently written statuses. Every node shows the status with the greatest key.
    pub(crate) fn rank(&self) -> (u32, base::Wall, u8, &str) {
        let status = &self.status;
        (
            status.transition,
            status.since,
            status.state as u8,
            &self.by,
        )
    }
}

pub(crate) fn is_outage(transition: &Transition) -> bool {
    transition.to == State::Down || transition.reason == Reason::Unconfirmed
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Wall;
    use model::Reason;
    use model::State;

    #[test]
    fn a_status_round_trips_with_its_writer_and_votes() {
        let status = Status::new(Wall(5)).changed(
            State::Down,
            Wall(9),
            Reason::Refused,
            Some("x".into()),
            0,
        );
        let vote = |node: &str, result| Vote::of(node.into(), result);
        let votes = Votes {
            votes: vec![
                vote("n1", Some(model::CheckResult::Failed(Reason::Refused))),
                vote("n2", None),
            ],
            contested: true,
        };
        let entry = StatusEntry {
            status,
            by: "n1".into(),
            votes: Some(Arc::new(votes)),
            is_chosen: true,
        };
        assert_eq!(
            StatusEntry::observer_in(&entry.encode()),
            None,
            "it was chosen among siblings"
        );
        let found = StatusEntry {
            is_chosen: false,
            ..entry.clone()
        };
        assert_eq!(StatusEntry::observer_in(&found.encode()), Some("n1"));
        for entry in [entry, found] {
            assert_eq!(StatusEntry::decode(&entry.encode()), Ok(entry));
        }
    }
}
