//! `/metrics` in the Prometheus text format. Start reading at [`Exposition`].
//!
//! A metrics registry would duplicate every per-target series. This module streams them in chunks
//! directly from the node's statistics instead.

mod families;
mod writer;
mod zones;

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use base::Time;
use health::{Row, View};

use super::App;
use crate::handle::NodeHandle;
use families::{Family, PER_TARGET, node};
use writer::Writer;
use zones::{PER_ZONE, Uptimes, ZoneFamily};

pub(super) use zones::UptimeCache;

/// How many targets are written at once.
const ROWS: usize = 256;

/// `GET /metrics`. The query string is ignored, because scrapers add their own parameters.
pub(super) async fn exposition(State(app): App) -> Response {
    let mut exposition = Exposition::of(Arc::clone(&app.handle));
    if !exposition.zone_families.is_empty() {
        exposition.uptimes = zones::fetch(&app.handle, &exposition.view, &app.zone_uptimes).await;
        exposition.now = app.handle.clock.now();
    }
    let chunks = exposition.map(Ok::<_, Infallible>);
    let kind = [(
        header::CONTENT_TYPE,
        "text/plain; version=0.0.4; charset=utf-8",
    )];
    (kind, Body::from_stream(tokio_stream::iter(chunks))).into_response()
}

/// Yields the response in chunks: the node's metrics, then each per-target and per-zone family.
struct Exposition {
    handle: Arc<NodeHandle>,
    view: Arc<View>,
    now: Time,
    has_begun: bool,
    families: &'static [Family],
    zone_families: &'static [ZoneFamily],
    uptimes: Uptimes,
    /// The last target that was written of the first family.
    after: Option<Arc<str>>,
}

impl Exposition {
    fn of(handle: Arc<NodeHandle>) -> Self {
        let (families, zone_families) = match handle.settings.load().metrics.per_target {
            true => (PER_TARGET, PER_ZONE),
            false => Default::default(),
        };
        Self {
            view: handle.view.load_full(),
            now: handle.clock.now(),
            handle,
            has_begun: false,
            families,
            zone_families,
            uptimes: Uptimes::new(),
            after: None,
        }
    }

    /// Whether this node exports the targets that no node owns: the first live member does.
    fn exports_unowned(&self) -> bool {
        self.view.fleet().is_none_or(|fleet| {
            let first = fleet.members.iter().find(|seat| seat.state == "alive");
            first.is_none_or(|seat| seat.name == fleet.me)
        })
    }

    fn next_of_zones(&mut self) -> Option<Bytes> {
        let mut out = Writer::default();
        let (family, rest) = self.zone_families.split_first()?;
        if self.after.is_none() {
            out.family(family.name, "gauge", family.help);
        }
        let rows: Vec<&Row> = self
            .view
            .zone_checks(self.after.as_deref())
            .take(ROWS)
            .collect();
        for row in &rows {
            family.write(row, &self.handle, &self.uptimes, &mut out);
        }
        self.after = rows.get(ROWS - 1).map(|row| row.title());
        if self.after.is_none() {
            self.zone_families = rest;
        }
        Some(out.into_bytes())
    }
}

impl Iterator for Exposition {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut out = Writer::default();
        if !self.has_begun {
            self.has_begun = true;
            node(&self.handle, &self.view, self.now, &mut out);
            zones::live_nodes(&self.handle, &self.view, &mut out);
            return Some(out.into_bytes());
        }
        let Some((family, rest)) = self.families.split_first() else {
            return self.next_of_zones();
        };
        if self.after.is_none() {
            out.family(family.name, "gauge", family.help);
        }
        let rows: Vec<&Row> = self.view.rows(self.after.as_deref()).take(ROWS).collect();
        let (handle, exports_unowned) = (&*self.handle, self.exports_unowned());
        for row in &rows {
            if handle.is_checked_here(row) || exports_unowned && row.has_no_live_node() {
                (family.write)(row, handle, &mut out);
            }
        }
        let last = rows.last().filter(|_| rows.len() == ROWS);
        self.after = last.map(|row| row.title());
        if self.after.is_none() {
            self.families = rest;
        }
        Some(out.into_bytes())
    }
}
