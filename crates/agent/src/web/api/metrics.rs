//! `/metrics` in the Prometheus text format. Start reading at [`Exposition`].
//!
//! A metrics registry would duplicate every per-target series. This module streams them in chunks
//! directly from the node's statistics instead.

mod families;
mod writer;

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

/// How many targets are written at once.
const ROWS: usize = 256;

/// `GET /metrics`. The query string is ignored, because scrapers add their own parameters.
pub(super) async fn exposition(State(app): App) -> Response {
    let chunks = Exposition::of(Arc::clone(&app.handle)).map(Ok::<_, Infallible>);
    let kind = [(
        header::CONTENT_TYPE,
        "text/plain; version=0.0.4; charset=utf-8",
    )];
    (kind, Body::from_stream(tokio_stream::iter(chunks))).into_response()
}

/// Yields the response in chunks: the node's metrics, then each per-target family.
struct Exposition {
    handle: Arc<NodeHandle>,
    view: Arc<View>,
    now: Time,
    has_begun: bool,
    families: &'static [Family],
    /// The last target that was written of the first family.
    after: Option<Arc<str>>,
}

impl Exposition {
    fn of(handle: Arc<NodeHandle>) -> Self {
        let families = if handle.settings.load().metrics.per_target {
            PER_TARGET
        } else {
            &[]
        };
        Self {
            view: handle.view.load_full(),
            now: handle.clock.now(),
            handle,
            has_begun: false,
            families,
            after: None,
        }
    }
}

impl Iterator for Exposition {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut out = Writer::default();
        if !self.has_begun {
            self.has_begun = true;
            node(&self.handle, &self.view, self.now, &mut out);
            return Some(out.into_bytes());
        }
        let (family, rest) = self.families.split_first()?;
        if self.after.is_none() {
            out.family(family.name, "gauge", family.help);
        }
        let rows: Vec<&Row> = self.view.rows(self.after.as_deref()).take(ROWS).collect();
        for row in rows.iter().filter(|row| self.handle.is_checked_here(row)) {
            (family.write)(row, &self.handle, &mut out);
        }
        let last = rows.last().filter(|_| rows.len() == ROWS);
        self.after = last.map(|row| row.title());
        if self.after.is_none() {
            self.families = rest;
        }
        Some(out.into_bytes())
    }
}
