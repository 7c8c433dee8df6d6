//! Warns about tables that vacuum does not keep small, and about a recent failover.

use std::sync::Arc;

use tokio::time::Instant;

use super::REQUEST_TIMEOUT;
use super::failure::Failure;
use super::request::{Request, Waiting};
use super::servers::Servers;
use crate::Error;

/// A failover is reported for this long after its waiting period, because callers ask only once a minute.
const REPORTED_SECONDS: f64 = 600.0;

/// Describes each bloated table. Dead rows slow down requests long before their size matters.
const BLOATED: &str = "
    SELECT format('%s has %s dead rows and takes %s', id, dead, pg_size_pretty(bytes))
    FROM unnest(rebalanser_tables()::regclass[]) id, pg_stat_get_dead_tuples(id) dead,
        pg_stat_get_live_tuples(id) live, pg_total_relation_size(id) bytes
    WHERE dead > 50000 + 2 * live OR CASE WHEN bytes > 256 << 20 THEN bytes > (256 << 20)
        + 10 * (SELECT coalesce(sum(2 * length(key) + length(value) + 100), 0) FROM rebalanser_keys) END";

pub(super) async fn all(servers: &Arc<Servers>) -> Result<Vec<String>, Error> {
    let waiting = servers.request(&Request::Status).await?.waiting;
    let recent = waiting.filter(|it| it.elapsed_seconds < it.length_seconds + REPORTED_SECONDS);
    let (_, session) = servers.primary(Instant::now() + REQUEST_TIMEOUT).await?;
    let bloated = session
        .texts(BLOATED)
        .await
        .map_err(Failure::into_refusal)?;
    let mut warnings = servers.warnings();
    warnings.extend(recent.map(|waiting| {
        let failover = failover(waiting);
        format!("{failover}; make sure that the old primary is stopped, and repeat recent changes to groups")
    }));
    warnings.extend(bloated.iter().map(|table| {
        format!(
            "the PostgreSQL table {table}, so vacuum is blocked or off; end long transactions \
             (backend_xmin in pg_stat_activity), drop unused replication slots and enable autovacuum, \
             then run VACUUM FULL on the table to return its space"
        )
    }));
    Ok(warnings)
}

pub(super) fn failover(waiting: Waiting) -> String {
    format!(
        "PostgreSQL has failed over or been restored and may have lost writes, so writes pause for \
         {:.0} s, until all earlier leases have expired",
        waiting.length_seconds
    )
}
