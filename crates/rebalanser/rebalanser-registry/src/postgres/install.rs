//! Chooses the schema of the registry, and creates or migrates it unless that would do harm.

use std::collections::VecDeque;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::Client;

use super::failure::Failure;
use super::migrations;
use super::request::Position;
use crate::{Identity, Refusal};

/// How long a replaced database stays empty, so that an operator can start a restore.
const RESTORE_WAIT: Duration = Duration::from_secs(30);
/// The most empty databases that a client remembers.
const MAX_VACANCIES: usize = 16;

/// The first schema of the `search_path` that has a registry, or else its first schema. The path is reset,
/// because behind a pooler the session may have one that another application has set.
const DEFAULT_SCHEMA: &str = "
    SELECT coalesce(
        (SELECT nspname FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
         WHERE pg_class.oid = to_regclass('rebalanser_meta')),
        current_schema())::text
    FROM set_config('search_path', NULL, true)";

const SYSTEM: &str = "SELECT system_identifier FROM pg_control_system()";
const DATABASE: &str = "SELECT oid::bigint FROM pg_database WHERE datname = current_database()";

/// Concurrent `CREATE ... IF NOT EXISTS` statements fail, so clients take turns; the number is "rebalans"
/// in ASCII. The short timeout gives way to a restore before the deadlock detector can abort it.
const BEGIN: &str = "
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL lock_timeout = '3s';
    SELECT pg_advisory_xact_lock(x'726562616c616e73'::bigint);
    SET LOCAL lock_timeout = '100ms';";

const REFUSE_SECOND_REGISTRY: &str = "
    DO $$ DECLARE
        others text := string_agg(relnamespace::regnamespace::text, ', ') FROM pg_class
            WHERE relname = 'rebalanser_meta' AND relkind = 'r';
    BEGIN
        IF others IS NOT NULL AND to_regclass('rebalanser_meta') IS NULL THEN
            RAISE USING ERRCODE = 'RB002', MESSAGE = format(
                'the database has a registry in the schema %s, which is not in the search_path of this role; '
                'add schema=NAME to the URL to use that registry, or schema=%s to create another',
                others, current_schema());
        END IF;
    END $$;";

/// A subscriber stops at the first change to a table that it lacks. PostgreSQL 15 added `pg_publication_namespace`.
const REFUSE_PUBLICATION: &str = "
    DO $$ DECLARE
        names text[] := ARRAY(SELECT pubname::text FROM pg_publication WHERE puballtables);
    BEGIN
        IF to_regclass('pg_publication_namespace') IS NOT NULL THEN
            names := names || ARRAY(
                SELECT pubname::text FROM pg_publication p JOIN pg_publication_namespace ON pnpubid = p.oid
                JOIN pg_namespace n ON n.oid = pnnspid WHERE nspname = current_schema());
        END IF;
        IF names <> '{}' AND to_regclass('rebalanser_meta') IS NULL THEN
            RAISE USING ERRCODE = 'RB002', MESSAGE = format(
                'the publication %s would include the tables rebalanser_*, and logical replication would stop '
                'on subscribers that lack them; use another database, or create the tables on all subscribers '
                'and add allow_publication=true to the URL', array_to_string(names, ', '));
        END IF;
    END $$;";

/// Where a client keeps its registry. All its sessions share this.
pub(super) struct Home {
    /// From the URL, or else the first schema in which the client has found a registry.
    pub(super) schema: OnceLock<Schema>,
    pub(super) allows_publication: bool,
    pub(super) vacancies: Vacancies,
}

/// The name of a schema, as a quoted identifier.
#[derive(Clone)]
pub(super) struct Schema(String);

/// A database in which a client has missed the registry with this identity and epoch.
#[derive(PartialEq, Eq)]
struct Vacancy {
    /// The system identifier and the OID.
    database: [i64; 2],
    identity: Identity,
    epoch: i64,
}

/// When each vacancy was first seen. The wait for a restore spans many sessions.
#[derive(Default)]
pub(super) struct Vacancies(Mutex<VecDeque<(Vacancy, Instant)>>);

impl Vacancies {
    fn age(&self, vacancy: Vacancy) -> Duration {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, since)) = all.iter().find(|(seen, _)| *seen == vacancy) {
            return since.elapsed();
        }
        all.push_front((vacancy, Instant::now()));
        all.truncate(MAX_VACANCIES);
        Duration::ZERO
    }
}

impl Schema {
    pub(super) fn new(name: &str) -> Self {
        Self(format!("\"{}\"", name.replace('"', "\"\"")))
    }

    pub(super) fn qualify(&self, routine: &str) -> String {
        format!("{}.{routine}", self.0)
    }

    /// The argument `home` of the routines. Temporary tables would come first if they were not listed.
    pub(super) fn search_path(&self) -> String {
        format!("{}, pg_temp", self.0)
    }
}

impl Home {
    pub(super) async fn locate(&self, client: &Client) -> Result<Schema, Failure> {
        if let Some(schema) = self.schema.get() {
            return Ok(schema.clone());
        }
        let row = client.query_typed_one(DEFAULT_SCHEMA, &[]).await?;
        let name: Option<&str> = row.try_get(0)?;
        let none = || Failure::denied("the search_path has no schema that the role may use");
        name.map(Schema::new).ok_or_else(none)
    }

    /// Sends one message, which is one transaction.
    pub(super) async fn install(&self, client: &Client, schema: &Schema) -> Result<(), Failure> {
        let mut script = format!("{BEGIN} SET LOCAL search_path = {};", schema.0);
        if self.schema.get().is_none() {
            script += REFUSE_SECOND_REGISTRY;
        }
        if !self.allows_publication {
            script += REFUSE_PUBLICATION;
        }
        script += include_str!("schema.sql");
        script += include_str!("failover.sql");
        script += include_str!("initialize.sql");
        script.extend(migrations::STEPS);
        Ok(client.batch_execute(&script).await?)
    }

    /// Fails during the first [`RESTORE_WAIT`] in another database than the one that the client has used.
    pub(super) async fn yield_to_restore(
        &self,
        client: &Client,
        known: Position,
    ) -> Result<(), Failure> {
        // A server that hides its identifier counts as another one.
        let system = client.query_typed_one(SYSTEM, &[]).await;
        let system = system.and_then(|row| row.try_get(0)).unwrap_or(0);
        let row = client.query_typed_one(DATABASE, &[]).await?;
        let database = [system, row.try_get(0)?];

        let vacancy = Vacancy {
            database,
            identity: known.identity,
            epoch: known.epoch,
        };
        if database == [known.system, known.database] || self.vacancies.age(vacancy) >= RESTORE_WAIT
        {
            return Ok(());
        }
        Err(Failure::Refused(Refusal::Handshake(format!(
            "the database has been replaced with one that has no registry; this client waits \
             {} s for a restore, and then creates an empty registry",
            RESTORE_WAIT.as_secs()
        ))))
    }
}
