//! Warns about tables that vacuum does not keep small, outdated routines and a recent failover.

use std::sync::Arc;

use percent_encoding::percent_decode_str;
use tokio::time::Instant;

use super::REQUEST_TIMEOUT;
use super::failure::Failure;
use super::migrations::VERSION;
use super::request::Request;
use super::servers::Servers;
use crate::Error;

/// A failover is reported for this long after its waiting period, because callers check only once a minute.
const REPORTED_SECONDS: f64 = 600.0;
const FAILOVER: &str = "PostgreSQL has failed over or been restored and may have lost writes";

pub(super) async fn all(servers: &Arc<Servers>) -> Result<Vec<String>, Error> {
    let status = servers.request(&Request::Status).await?;
    let (_, session) = servers.primary(Instant::now() + REQUEST_TIMEOUT).await?;
    let bloated = session.bloat().await.map_err(Failure::into_refusal)?;

    let mut warnings = servers.warnings();
    // A restored dump can bring older routines back while the connection stays open.
    if status.version.is_some_and(|it| it < VERSION) {
        let migration = session.status(servers.caller(&[])).await;
        warnings.extend(migration.map_err(Failure::into_refusal)?.1);
    }

    if let Some(waiting) = status.waiting {
        let mut longest = waiting.length_seconds;
        for (group, length) in servers.periods(status.position.epoch) {
            longest = longest.max(length);
            warnings.extend((waiting.elapsed_seconds < length).then(|| pause(group, length)));
        }
        if waiting.elapsed_seconds < longest + REPORTED_SECONDS {
            warnings.push(format!("{FAILOVER}; make sure that the old primary is stopped, and repeat recent changes to groups"));
        }
    }

    warnings.extend(bloated.iter().map(|table| {
        format!(
            "the PostgreSQL table {table}, so vacuum is blocked or off; end long transactions \
             (backend_xmin in pg_stat_activity), drop unused replication slots and enable autovacuum, \
             then run VACUUM FULL on the table to return its space"
        )
    }));
    Ok(warnings)
}

/// Explains the waiting period of a group.
pub(super) fn pause(group: Option<String>, length_seconds: f64) -> String {
    let group = group.map(|it| {
        format!(
            " of group {:?}",
            percent_decode_str(&it).decode_utf8_lossy()
        )
    });
    // The inverse of `rebalanser_wait`.
    let ttl = (length_seconds - 5.0) / 1.02;
    let cause =
        (length_seconds > 10.0).then(|| format!("; a recent member had a TTL of {ttl:.0} s"));
    format!(
        "{FAILOVER}, so reads and writes pause for {length_seconds:.0} s, until all earlier leases{} \
         have expired{}",
        group.unwrap_or_default(),
        cause.unwrap_or_default()
    )
}
