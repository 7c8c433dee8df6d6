//! `/metrics` in the Prometheus text format. Start reading at [`Exposition`].
//!
//! A metrics registry would duplicate every per-target series. This module streams them in chunks
//! directly from the node's statistics instead.

mod families;
mod writer;
mod zones;

use std::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use base::Slot;
use health::MemberState;
use health::{Audience, Flags, Row};

use crate::extract::App;
use families::{Family, PER_TARGET, Scrape, Target, node};
use writer::Writer;
use zones::{PER_ZONE, Uptimes, ZoneFamily};

pub(super) use zones::UptimeCache;

/// How many targets are written at once.
const ROWS: usize = 256;

/// `GET /metrics`. The query string is ignored, because scrapers add their own parameters.
pub(super) async fn exposition(
    State(app): App,
    Extension(audience): Extension<Audience>,
    Extension(zone_uptimes): Extension<Arc<UptimeCache>>,
) -> Response {
    let handle = &app.handle;
    let per_target = handle.settings().metrics.per_target;
    let uptimes = if per_target {
        zones::fetch(handle, &handle.view_owned(), &zone_uptimes).await
    } else {
        Uptimes::new()
    };
    let exposition = Exposition::of(
        Scrape::of(Arc::clone(handle), audience),
        per_target,
        uptimes,
    );
    let chunks = exposition.map(Ok::<_, Infallible>);
    let kind = [(
        header::CONTENT_TYPE,
        "text/plain; version=0.0.4; charset=utf-8",
    )];
    (kind, Body::from_stream(tokio_stream::iter(chunks))).into_response()
}

/// Yields the response in chunks: the node's metrics, then each per-target and per-zone family.
struct Exposition {
    scrape: Scrape,
    has_begun: bool,
    families: &'static [Family],
    zone_families: &'static [ZoneFamily],
    uptimes: Uptimes,
    /// Where the first family continues.
    next: Slot,
    /// The last per-zone check that was written of the first per-zone family.
    after: Option<Arc<str>>,
}

impl Exposition {
    fn of(scrape: Scrape, per_target: bool, uptimes: Uptimes) -> Self {
        let (families, zone_families) = if per_target {
            (PER_TARGET, PER_ZONE)
        } else {
            Default::default()
        };
        Self {
            scrape,
            has_begun: false,
            families,
            zone_families,
            uptimes,
            next: Slot(0),
            after: None,
        }
    }

    /// Whether this node exports the targets that no node owns: the first live member does.
    fn exports_unowned(&self) -> bool {
        self.scrape
            .overview
            .view
            .cluster_view()
            .is_none_or(|cluster_view| {
                let first = cluster_view
                    .members
                    .iter()
                    .find(|member_view| member_view.state == MemberState::Alive);
                first.is_none_or(|member_view| member_view.name == cluster_view.me)
            })
    }

    fn next_of_zones(&mut self) -> Option<Bytes> {
        let mut out = Writer::default();
        let (family, rest) = self.zone_families.split_first()?;
        if self.after.is_none() {
            out.family(family.name, "gauge", family.help);
        }
        let rows: Vec<&Row> = self
            .scrape
            .overview
            .view
            .zone_checks(self.after.as_deref())
            .take(ROWS)
            .collect();
        for row in &rows {
            family.write(row, &self.scrape.handle, &self.uptimes, &mut out);
        }
        self.after = rows.get(ROWS - 1).map(|row| row.shared_name());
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
            let Scrape {
                handle, overview, ..
            } = &self.scrape;
            node(&self.scrape, &mut out);
            zones::live_nodes(handle, overview, &mut out);
            return Some(out.into_bytes());
        }

        let Some((family, rest)) = self.families.split_first() else {
            return self.next_of_zones();
        };
        if self.next == Slot(0) {
            out.family(family.name, "gauge", family.help);
        }

        let exports_unowned = self.exports_unowned();
        let may_occur = (family.may_occur)(self.scrape.handle.statistics());
        let is_exported = |flags: Flags| {
            (flags.is_checked_here() || exports_unowned && flags.has_no_live_node())
                && (may_occur || flags.is_overall())
        };

        // Rows are scattered in memory. Short loops let the processor load several at once.
        let rows = self.scrape.overview.rows_by_slot(self.next, &is_exported);
        let rows: Vec<(&Row, Flags)> = rows.take(ROWS).collect();
        let targets = rows
            .into_iter()
            .map(|(row, flags)| (row, row.name(), flags));
        let targets: Vec<Target<'_>> = targets.collect();
        for &target in &targets {
            (family.write)(&self.scrape, target, &mut out);
        }

        self.next = Slot(targets.get(ROWS - 1).map_or(0, |(row, ..)| row.slot.0 + 1));
        if self.next == Slot(0) {
            self.families = rest;
        }
        Some(out.into_bytes())
    }
}
