//! The arguments and results of `rebalanser_request` and `rebalanser_follow` in `schema.sql`.

use std::time::Duration;

use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use super::failure::Failure;
use super::install::Schema;
use crate::{Change, Compare, Entry, Event, Identity, Key, Op, Revision};

const CALL: &str = "rebalanser_request($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, \
                    NULL, NULL, NULL, NULL, NULL, NULL, NULL)";
const FOLLOW: &str = "rebalanser_follow($1, $2, $3, $4, $5)";

#[derive(Clone, Debug)]
pub(super) enum Request {
    Status,
    Op(Op),
    /// The events of a prefix after a revision.
    Events(Key, Revision),
    /// A cheaper form of `Events`, which neither detects a failover nor renews the subscription. Its
    /// [`Outcome::Gap`] only means that the full form is needed.
    MoreEvents(Key, Revision),
}

/// The facts about its client that every request sends to the server.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Caller {
    /// The latest position that the client has seen.
    pub(super) known: Option<Position>,
    /// The longest registered lease on the keys of the request.
    pub(super) ttl: Duration,
}

/// A point in the history of a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) identity: Identity,
    /// PostgreSQL's system identifier, which a primary shares with its replicas.
    pub(super) system: i64,
    /// The OID of the database.
    pub(super) database: i64,
    pub(super) timeline: i64,
    /// Whether `timeline` is only the last recorded one. Each start of such a server begins an epoch.
    pub(super) hides_timeline: bool,
    /// The revision at the last failover or restore.
    pub(super) epoch: i64,
    pub(super) revision: i64,
}

impl Position {
    /// Whether this server has been superseded by the one that reported `other`.
    pub(super) fn is_older(&self, other: &Self) -> bool {
        if self.system == other.system && self.timeline != other.timeline {
            return self.timeline < other.timeline;
        }
        self.identity == other.identity && self.epoch < other.epoch
    }

    /// Whether these are two server processes of one registry, and no timeline shows which is newer.
    pub(super) fn competes_with(&self, other: &Self) -> bool {
        (self.hides_timeline || other.hides_timeline)
            && self.identity == other.identity
            && self.epoch != other.epoch
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    /// A comparison failed.
    Refused,
    /// The events are no longer, or were never, in this registry.
    Gap,
    /// The read or write came during the waiting period after a failover.
    Waiting,
    /// The server is older than the caller's position, or has another identity.
    Rejected,
}

/// The waiting period of the last failover.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub(super) elapsed_seconds: f64,
    pub(super) length_seconds: f64,
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) outcome: Outcome,
    pub(super) position: Position,
    pub(super) waiting: Option<Waiting>,
    /// The version of the routines, in the response to an admitted [`Request::Status`].
    pub(super) version: Option<i64>,
    /// The events of a watch, or the entries of a read or a refused write.
    pub(super) rows: Vec<Event>,
    /// Whether the server will send a notification when there are further events.
    pub(super) notifies: bool,
}

impl Request {
    pub(super) const fn is_write(&self) -> bool {
        matches!(self, Self::Op(Op::Write { .. }))
    }

    /// The keys or the prefix that the request is about.
    pub(super) fn keys(&self) -> Vec<&str> {
        match self {
            Self::Status => Vec::new(),
            Self::Op(Op::Read { prefix })
            | Self::Events(prefix, _)
            | Self::MoreEvents(prefix, _) => vec![prefix],
            Self::Op(Op::Write { compares, changes }) => {
                let keys = changes
                    .iter()
                    .map(Change::key)
                    .chain(compares.iter().map(Compare::key));
                keys.map(|key| &**key).collect()
            }
        }
    }

    /// Sends one unnamed statement, in one round trip.
    pub(super) async fn call(
        &self,
        client: &Client,
        schema: &Schema,
        caller: Caller,
        listens: bool,
    ) -> Result<Response, Failure> {
        let (mut compares, mut changes): (&[Compare], &[Change]) = (&[], &[]);
        let (action, prefix, after) = match self {
            Self::MoreEvents(prefix, after) => match caller.known {
                Some(known) => return follow(client, schema, known, prefix, *after, listens).await,
                None => ("events", &**prefix, after.0),
            },
            Self::Status => ("status", "", 0),
            Self::Op(Op::Read { prefix }) => ("read", &**prefix, 0),
            Self::Op(Op::Write {
                compares: own_compares,
                changes: own_changes,
            }) => {
                (compares, changes) = (own_compares, own_changes);
                ("write", "", 0)
            }
            Self::Events(prefix, after) if listens => ("subscribe", &**prefix, after.0),
            Self::Events(prefix, after) => ("events", &**prefix, after.0),
        };

        let (compared, expected): (Vec<_>, Vec<_>) = compares.iter().map(compare).unzip();
        let (changed, contents): (Vec<_>, Vec<_>) = changes.iter().map(change).unzip();
        let identity = caller.known.map(|known| known.identity.to_string());
        let known = caller
            .known
            .map(|it| vec![it.system, it.timeline, it.epoch, it.revision]);
        let arguments: [(&(dyn ToSql + Sync), Type); 11] = [
            (&schema.search_path(), Type::TEXT),
            (&action, Type::TEXT),
            (&caller.ttl.as_secs_f64(), Type::FLOAT8),
            (&identity, Type::TEXT),
            (&known, Type::INT8_ARRAY),
            (&compared, Type::BYTEA_ARRAY),
            (&expected, Type::INT8_ARRAY),
            (&changed, Type::BYTEA_ARRAY),
            (&contents, Type::BYTEA_ARRAY),
            (&prefix.as_bytes(), Type::BYTEA),
            (&after.cast_signed(), Type::INT8),
        ];

        let call = format!("CALL {}", schema.qualify(CALL));
        let row = client.query_typed_one(&call, &arguments).await?;
        let mut response = Response::of(&row, listens)?;

        if matches!((self, response.outcome), (Self::Status, Outcome::Done)) {
            let mut facts = array(&row, "revisions")?;
            response.version = Some(facts.pop().unwrap_or(1));
            response.position.hides_timeline = facts.pop() == Some(1);
        } else if let Some(known) = caller.known {
            response.position.hides_timeline = known.hides_timeline;
        }
        Ok(response)
    }
}

async fn follow(
    client: &Client,
    schema: &Schema,
    known: Position,
    prefix: &str,
    after: Revision,
    notifies: bool,
) -> Result<Response, Failure> {
    let arguments: [(&(dyn ToSql + Sync), Type); 5] = [
        (&schema.search_path(), Type::TEXT),
        (&known.identity.to_string(), Type::TEXT),
        (&known.epoch, Type::INT8),
        (&prefix.as_bytes(), Type::BYTEA),
        (&after.0.cast_signed(), Type::INT8),
    ];
    let query = format!("SELECT * FROM {}", schema.qualify(FOLLOW));
    let row = client.query_typed_one(&query, &arguments).await?;

    let (outcome, revision) = match row.try_get("latest")? {
        Some(latest) => (Outcome::Done, latest),
        None => (Outcome::Gap, known.revision),
    };
    Ok(Response {
        outcome,
        position: Position { revision, ..known },
        waiting: None,
        version: None,
        rows: rows(&row)?,
        notifies,
    })
}

fn compare(compare: &Compare) -> (&[u8], Option<i64>) {
    match compare {
        Compare::Absent(key) => (key.as_bytes(), None),
        Compare::Unchanged(key, revision) => (key.as_bytes(), Some(revision.0.cast_signed())),
    }
}

fn change(change: &Change) -> (&[u8], Option<&[u8]>) {
    match change {
        Change::Put(key, value) => (key.as_bytes(), Some(value)),
        Change::Delete(key) => (key.as_bytes(), None),
    }
}

impl Response {
    fn of(row: &Row, notifies: bool) -> Result<Self, Failure> {
        let invalid =
            || Failure::Unknown("rebalanser_request returned an invalid result".to_owned());

        let outcome = match row.try_get("outcome")? {
            "done" => Outcome::Done,
            "refused" => Outcome::Refused,
            "gap" => Outcome::Gap,
            "waiting" => Outcome::Waiting,
            "rejected" => Outcome::Rejected,
            "standby" => return Err(Failure::Standby),
            _ => return Err(invalid()),
        };

        let identity = u128::from_str_radix(row.try_get("registry")?, 16).map_err(|_| invalid())?;
        let [system, timeline, epoch, revision, database] = array::<i64>(row, "place")?[..] else {
            return Err(invalid());
        };
        let waiting = match array::<f64>(row, "waiting")?[..] {
            [elapsed_seconds, length_seconds] => Some(Waiting {
                elapsed_seconds,
                length_seconds,
            }),
            _ => None,
        };

        Ok(Self {
            outcome,
            position: Position {
                identity: Identity(identity),
                system,
                database,
                timeline,
                hides_timeline: false,
                epoch,
                revision,
            },
            waiting,
            version: None,
            rows: rows(row)?,
            notifies,
        })
    }

    pub(super) const fn revision(&self) -> Revision {
        Revision(self.position.revision.cast_unsigned())
    }

    /// The rows that have a value, sorted by key.
    pub(super) fn into_entries(self) -> Vec<Entry> {
        let entry = |row| match row {
            Event::Put(entry) => Some(entry),
            Event::Deleted { .. } => None,
        };
        let mut entries: Vec<Entry> = self.rows.into_iter().filter_map(entry).collect();
        entries.sort_by(|one, other| one.key.cmp(&other.key));
        entries
    }
}

fn rows(row: &Row) -> Result<Vec<Event>, Failure> {
    let rows = array::<&[u8]>(row, "keys")?.into_iter();
    let rows = rows.zip(array::<Option<&[u8]>>(row, "payloads")?);
    let rows = rows.zip(array::<i64>(row, "revisions")?);
    let rows = rows.map(|((key, value), revision)| {
        let key = String::from_utf8_lossy(key).into();
        let revision = Revision(revision.cast_unsigned());
        match value.map(Into::into) {
            Some(value) => Event::Put(Entry {
                key,
                value,
                revision,
            }),
            None => Event::Deleted { key, revision },
        }
    });
    Ok(rows.collect())
}

/// An aggregate of no rows is NULL.
fn array<'a, T: tokio_postgres::types::FromSql<'a>>(
    row: &'a Row,
    name: &str,
) -> Result<Vec<T>, Failure> {
    Ok(row.try_get::<_, Option<Vec<T>>>(name)?.unwrap_or_default())
}
