//! Warns about tables that vacuum does not keep small, and about a recent failover.

use std::sync::Arc;

use tokio::time::Instant;

use super::REQUEST_TIMEOUT;
use super::failure::Failure;
use super::request::{Request, Waiting};
use super::servers::Servers;
use crate::Error;

/// A failover is reported for this long after its waiting period, because callers check only once a minute.
const REPORTED_SECONDS: f64 = 600.0;

pub(super) async fn all(servers: &Arc<Servers>) -> Result<Vec<String>, Error> {
    let waiting = servers.request(&Request::Status).await?.waiting;
    let recent = waiting.filter(|it| it.elapsed_seconds < it.length_seconds + REPORTED_SECONDS);
    let (_, session) = servers.primary(Instant::now() + REQUEST_TIMEOUT).await?;
    let bloated = session.bloat().await.map_err(Failure::into_refusal)?;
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
        "PostgreSQL has failed over or been restored and may have lost writes, so reads and writes \
         pause for {:.0} s, until all earlier leases have expired",
        waiting.length_seconds
    )
}
