//! Reading targets: one, or page by page.

pub(crate) mod badge;
pub(crate) mod detail;
pub(crate) mod pauses;
pub(crate) mod uptime;
mod version;
pub(crate) mod writes;

use agent::handle::{NodeHandle, Wait, latency};
use api::{Coverage, TargetList};
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use base::Duration;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use health::{OpenRow, Reach, Row, View};
use service::state::overview::Freshness;
use service::targets::filter::Filter;
use service::{Parameters, targets};

use crate::extract::{App, Query, TargetName};
use crate::problem::Problem;

const LIMIT: usize = 100;
const LIMIT_MAX: usize = 1_000;
/// The default and the maximum time to wait for a version.
const WAIT: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// `GET /v1/targets`.
pub(super) async fn list(State(app): App, query: Query) -> Result<Response, Problem> {
    let known = [
        &Filter::ONCE[..],
        &["limit", "cursor", "min_version", "within"],
    ]
    .concat();
    query.allow(&known, &Filter::REPEATED)?;
    let page = Page::read(&query)?;
    let filter = Filter::read(&query)?;

    let handle = &*app.handle;
    wait_for_version(handle, &query).await?;
    let view = handle.view_owned();
    let (rows, next) = page.of(handle, &view, &filter);
    latency::refresh(handle, &view, &rows, latency_timeout(&query)).await;

    let now = handle.clock().now();
    let rows: Vec<OpenRow> = rows.into_iter().map(Row::open).collect();
    let overview = app.overview(Freshness::Recent);
    let targets = view.len();
    let stale = overview.stale.min(targets);
    let (members_seen, members_known) = version::members(&view);
    let list = TargetList {
        version: targets::version::token(handle, view.version).into(),
        coverage: Coverage {
            targets,
            fresh: targets - stale,
            stale,
            unowned: overview.unowned.min(targets),
            members_seen,
            members_known,
        },
        items: rows
            .iter()
            .map(|row| targets::of(handle, row, now, query.audience()))
            .collect(),
        next,
    };

    // `Json` makes a call for each token, which is a fifth of the cost of a long list.
    let mut body = Vec::with_capacity(512 * (rows.len() + 1));
    serde_json::to_writer(&mut body, &list).expect("all keys are strings");
    Ok(([("content-type", "application/json")], body).into_response())
}

/// Waits until this node has applied the write `min_version`, for at most `within`.
async fn wait_for_version(handle: &NodeHandle, query: &Parameters) -> Result<(), Problem> {
    let expected = "a duration of at most 60s, such as 50ms or 2s";
    let parse = |text: &str| parse_span(text).filter(|span| *span <= WAIT_MAX);
    let within = query.parse("within", expected, parse)?.unwrap_or(WAIT);
    let Some(text) = query.get("min_version") else {
        return Ok(());
    };
    let version = version::parse(handle, text)?;

    let wait = Wait {
        at_most: within,
        poll_every: POLL_INTERVAL,
    };
    let is_shown = || handle.view().reach(version) == Reach::Shown;
    if handle.wait_until(wait, is_shown).await {
        Ok(())
    } else {
        Err(version::late(handle, version, within))
    }
}

/// A client that sets 'within' has a deadline, so it gets the cached latencies without a wait.
fn latency_timeout(query: &Parameters) -> Duration {
    query
        .get("within")
        .map_or(latency::TIMEOUT, |_| Duration::ZERO)
}

/// Parses a duration such as `50ms` or `2s`.
fn parse_span(text: &str) -> Option<Duration> {
    if let Some(ms) = text.strip_suffix("ms") {
        return ms.parse().ok().map(Duration::from_millis);
    }
    text.strip_suffix('s')?
        .parse()
        .ok()
        .map(Duration::from_secs)
}

#[derive(Debug)]
pub(super) struct Page {
    limit: usize,
    after: Option<String>,
}

impl Page {
    pub(super) fn read(query: &Parameters) -> Result<Self, Problem> {
        let expected = format!("a number from 1 to {LIMIT_MAX}");
        let parse = |text: &str| text.parse().ok().filter(|n| (1..=LIMIT_MAX).contains(n));
        Ok(Self {
            limit: query.parse("limit", &expected, parse)?.unwrap_or(LIMIT),
            after: cursor(query)?,
        })
    }

    /// Lowers the page size, for routes whose items are expensive.
    pub(super) fn at_most(mut self, limit: usize) -> Self {
        self.limit = self.limit.min(limit);
        self
    }

    /// The rows, and the cursor of the next page.
    pub(super) fn of<'a>(
        &self,
        handle: &NodeHandle,
        view: &'a View,
        filter: &Filter,
    ) -> (Vec<&'a Row>, Option<String>) {
        let now = handle.clock().now();
        let after = self.after.as_deref();
        // Stale targets are rare, and a scan would judge every other target on its way to them.
        let overview =
            (filter.is_by_state_only() && filter.seeks_stale()).then(|| handle.overview());
        let candidates: Box<dyn Iterator<Item = &'a Row>> = match &overview {
            Some(overview) => {
                let rows = overview.rows(after, &|flags| filter.admits(flags));
                Box::new(rows.filter_map(|(row, _)| view.get(row.name())))
            }
            None => Box::new(filter.candidates(view, after)),
        };
        let mut found = candidates.filter(|row| filter.matches(handle, row, now));
        let rows: Vec<&Row> = found.by_ref().take(self.limit).collect();
        let last = rows.last().filter(|_| found.next().is_some());
        let next = last.map(|row| BASE64_URL_SAFE_NO_PAD.encode(row.name()));
        (rows, next)
    }
}

fn cursor(query: &Parameters) -> Result<Option<String>, Problem> {
    let Some(text) = query.get("cursor") else {
        return Ok(None);
    };
    let name = BASE64_URL_SAFE_NO_PAD
        .decode(text)
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    name.map(Some).ok_or_else(|| {
        Problem::bad_request("'cursor' must be the unchanged 'next' value of an earlier response")
    })
}

/// `GET /v1/targets/{name}`.
pub(super) async fn one(
    State(app): App,
    TargetName(name): TargetName,
    query: Query,
) -> Result<Response, Problem> {
    query.allow(&["min_version", "within"], &[])?;
    let handle = &*app.handle;
    wait_for_version(handle, &query).await?;
    let view = handle.view_owned();
    let row = view.get(&name).ok_or_else(|| Problem::no_target(&name))?;
    latency::refresh(handle, &view, &[row], latency_timeout(&query)).await;
    Ok(Json(targets::of(
        handle,
        &row.open(),
        handle.clock().now(),
        query.audience(),
    ))
    .into_response())
}
