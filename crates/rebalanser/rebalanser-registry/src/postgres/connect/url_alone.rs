//! Keeps variables such as `PGPORT` from splitting a group.
//!
//! If only some members have them, members with the same URL would use two registries, and each
//! resource would have two owners. Start reading at [`check`].

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::open;
use crate::Refusal;
use crate::net::{self, Target};
use crate::postgres::failure::Failure;
use crate::postgres::settings::{LOG_TARGET, Settings, UrlAlone, is_socket};

/// A firewall may drop packets to the default port, and the first request must still succeed.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Describes the conflict if the URL alone leads to a registry other than the one at `target`.
pub(super) async fn check(
    url_alone: &UrlAlone,
    settings: &Settings,
    target: &Target,
) -> Result<Option<String>, Refusal> {
    let bare = &url_alone.settings;
    let variables = &url_alone.variables;
    let place = bare.servers().collect::<Vec<_>>().join(",");

    let found = if bare.servers().any(|server| server == target.server) {
        registry(bare, target).await?
    } else {
        let found = timeout(SEARCH_TIMEOUT, search(bare)).await.ok().flatten();
        found.unwrap_or_else(|| {
            let text = format!(
                "using {target} because of {variables}; members with another environment would use \
                 {place}, which cannot be reached, so if there are any, put the host and port in the URL"
            );
            // Most machines have no local server, and a URL without a host is meant for PGHOST.
            if bare.hosts.is_empty() {
                tracing::info!(target: LOG_TARGET, event = "registry_from_environment", "{text}");
            } else {
                tracing::warn!(target: LOG_TARGET, event = "registry_from_environment", "{text}");
            }
            None
        })
    };

    let Some(found) = found else {
        return Ok(None);
    };
    if identify(settings, target).await?.as_ref() == Some(&found) {
        return Ok(None);
    }
    Ok(Some(format!(
        "the URL alone selects the registry in {} at {place}, but with \
         {variables} it selects another, so resources could get two owners; specify the intended \
         host, port, database and schema in the URL, or unset {variables}",
        found.0
    )))
}

/// `DATABASE.SCHEMA` and the identity. A copy of a database has the same identity.
type Found = Option<(String, String)>;

/// The first response of any server.
async fn search(settings: &Arc<Settings>) -> Option<Found> {
    let mut searches = JoinSet::new();
    for server in settings.servers().map(str::to_owned) {
        let settings = settings.clone();
        searches.spawn(async move {
            let address = if is_socket(&server) {
                None
            } else {
                Some(net::connect(&server).await.ok()?.peer_addr().ok()?)
            };
            registry(&settings, &Target { server, address }).await.ok()
        });
    }
    loop {
        if let Ok(Some(found)) = searches.join_next().await? {
            return Some(found);
        }
    }
}

/// Where this login is rejected or the database is missing, members without the variables cannot work either.
async fn registry(settings: &Settings, target: &Target) -> Result<Found, Refusal> {
    match identify(settings, target).await {
        Err(Refusal::Denied(_)) => Ok(None),
        Err(Refusal::Handshake(why)) if why.contains("pg_hba.conf") => Ok(None),
        // PgBouncer has no error code for this.
        Err(Refusal::Unreachable(why)) if why.contains("no such database") => Ok(None),
        other => other,
    }
}

async fn identify(settings: &Settings, target: &Target) -> Result<Found, Refusal> {
    let (client, connection) = open(settings, target).await?;
    // The connection ends when the client is dropped.
    let (found, _) = tokio::join!(read(settings, client), connection);
    found.map_err(Failure::into_refusal)
}

async fn read(settings: &Settings, client: Client) -> Result<Found, Failure> {
    let table = settings
        .home
        .locate(&client)
        .await?
        .qualify("rebalanser_meta");
    let place = "SELECT current_database() || '.' || relnamespace::regnamespace FROM pg_class
        WHERE oid = to_regclass($1)";
    let Some(place) = client
        .query_typed(place, &[(&table, Type::TEXT)])
        .await?
        .pop()
    else {
        return Ok(None);
    };
    let identity = format!("SELECT coalesce(min(identity::text), '') FROM {table}");
    let identity = client.query_typed_one(&identity, &[]).await?;
    Ok(Some((place.try_get(0)?, identity.try_get(0)?)))
}
