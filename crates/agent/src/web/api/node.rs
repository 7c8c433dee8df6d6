//! Routes that describe the node: summary, members, config items and the OpenAPI document.

use axum::Json;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use health::{Counts, Flags, MemberView};
use serde_json::{Value, json};

use super::zones::owned;
use super::{App, Freshness, JsonResult, NoQuery, OPENAPI};
use crate::handle::joining::JoinFailure;
use crate::telemetry::meters::Lag;
use crate::web::link::MemberLink;

/// `GET /v1/summary`.
pub(super) async fn summary(State(app): App, _: NoQuery) -> JsonResult {
    let overview = app.overview(Freshness::ThisView);
    let groups: Vec<Value> = overview
        .groups
        .iter()
        .map(|group| {
            json!({
                "group": group.name.as_deref(),
                "counts": counts(group.counts),
                "stale": group.stale,
            })
        })
        .collect();
    Ok(Json(json!({
        "version": super::token::token(&app.handle, overview.view.version),
        "counts": counts(overview.counts),
        "stale": overview.stale,
        "unconfirmed": overview.unconfirmed,
        "groups": groups,
        "node": &*app.handle.identity.name,
        "lag": lag(&app.handle.meters.lag),
    })))
}

fn counts(counts: Counts) -> Value {
    json!({
        "up": counts.up,
        "down": counts.down,
        "unknown": counts.unknown,
        "paused": counts.paused,
        "total": counts.total(),
    })
}

/// The check lag since startup. A percentile is its bucket's upper bound, or null beyond the last.
fn lag(lag: &Lag) -> Value {
    let count = lag.count();
    let percentile = |hundredths: u64| {
        lag.cumulative()
            .find(|(_, below)| count > 0 && below * 100 >= count * hundredths)
            .map(|(bound, _)| bound * 1_000.0)
    };
    json!({ "checks": count, "p50_ms": percentile(50), "p99_ms": percentile(99) })
}

/// `GET /v1/members`.
pub(super) async fn members(State(app): App, _: NoQuery) -> JsonResult {
    let identity = &app.handle.identity;
    let overview = app.overview(Freshness::ThisView);
    if let Some(cluster_view) = overview.view.cluster_view() {
        let items: Vec<Value> = cluster_view
            .members
            .iter()
            .map(|member_view| {
                member(
                    member_view,
                    MemberLink::of(&app.handle, cluster_view, member_view),
                    owned(member_view, &overview),
                )
            })
            .collect();
        let joining = app.handle.joining.load();
        let failures: Vec<Value> = joining.failures.iter().map(join_failure).collect();
        return Ok(Json(json!({
            "items": items,
            "joined": !joining.is_alone,
            "join_failures": failures,
        })));
    }
    Ok(Json(json!({
        "joined": !app.handle.joining.load().is_alone,
        "join_failures": [],
        "items": [{
            "name": &*identity.name,
            "address": identity.address.to_string(),
            "state": "alive",
            "incarnation": identity.incarnation,
            "zone": &*identity.zone,
            "weight": identity.weight,
            "owned": overview.count(&Flags::is_checked_here),
            "zone_checks": overview.zone_checks.values().sum::<usize>(),
            "draining": false,
            "version": env!("CARGO_PKG_VERSION"),
            "file_in_effect": true,
            "link": null,
        }],
    })))
}

fn member(
    member_view: &MemberView,
    link: Option<MemberLink>,
    (targets, zone_checks): (u32, u32),
) -> Value {
    json!({
        "name": &*member_view.name,
        "address": member_view.address.to_string(),
        "state": member_view.state,
        "incarnation": member_view.incarnation,
        "zone": &*member_view.zone,
        "weight": member_view.weight,
        "owned": targets,
        "zone_checks": zone_checks,
        "draining": member_view.is_draining,
        "version": match &*member_view.release {
            "" => format!("wire {}", member_view.wire),
            release => format!("wire {} ({release})", member_view.wire),
        },
        "file_in_effect": member_view.file,
        "link": link.map(|link| json!({
            "transport": link.transport,
            "via": link.via,
            "rtt_ms": link.rtt.map(|rtt| rtt.as_micros() as f64 / 1e3),
        })),
    })
}

fn join_failure(failure: &JoinFailure) -> Value {
    json!({
        "address": failure.address(),
        "cause": failure.cause.name(),
        "message": failure.to_string(),
    })
}

/// `GET /v1/config`.
pub(super) async fn config(State(app): App, _: NoQuery) -> JsonResult {
    let items = app.handle.applied.items.load();
    let items = items.iter().map(|((section, name), item)| {
        let nodes: Vec<&str> = item.nodes.iter().map(|node| &**node).collect();
        json!({ "section": &**section, "name": &**name, "nodes": nodes, "error": item.error })
    });
    Ok(Json(json!({ "items": items.collect::<Value>() })))
}

/// `GET /openapi.json`.
pub(super) async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}
