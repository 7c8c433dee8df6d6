//! Routes that describe the node: summary, members, config items and the OpenAPI document.

pub(crate) mod backup;
pub(crate) mod liveness;
pub(crate) mod membership;

use agent::handle::links::MemberLink;
use agent::telemetry::meters::Lag;
use api::{ConfigItem, ConfigItems, Counts, Group, JoinFailure, Link, Member, Members, Summary};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use health::{Audience, Flags, MemberView};
use service::format::strings;
use service::published::readable::is_item_readable;
use service::state::overview::Freshness;
use service::targets::version;
use service::targets::zones::owned;

use super::{JsonResult, OPENAPI};
use crate::extract::{App, NoQuery};

/// `GET /v1/summary`.
pub(super) async fn summary(State(app): App, _: NoQuery) -> JsonResult<Summary> {
    let overview = app.overview(Freshness::ThisView);
    let groups = overview.groups.iter().map(|group| Group {
        group: group.name.as_deref().map(String::from),
        counts: counts(group.counts),
        stale: group.stale,
    });
    Ok(Json(Summary {
        version: version::token(&app.handle, overview.view.version).into(),
        counts: counts(overview.counts),
        stale: overview.stale,
        unconfirmed: overview.unconfirmed,
        groups: groups.collect(),
        node: app.handle.identity().name.to_string(),
        lag: lag(&app.handle.meters().lag),
    }))
}

fn counts(counts: health::Counts) -> Counts {
    Counts {
        up: counts.up,
        down: counts.down,
        unknown: counts.unknown,
        paused: counts.paused,
        total: counts.total(),
    }
}

/// The check lag since startup. A percentile is its bucket's upper bound, or null beyond the last.
fn lag(lag: &Lag) -> api::Lag {
    let checks = lag.count();
    let percentile = |hundredths: u64| {
        lag.cumulative()
            .find(|(_, below)| checks > 0 && below * 100 >= checks * hundredths)
            .map(|(bound, _)| bound * 1_000.0)
    };
    api::Lag {
        checks,
        p50_ms: percentile(50),
        p99_ms: percentile(99),
    }
}

/// `GET /v1/members`.
pub(super) async fn members(State(app): App, _: NoQuery) -> JsonResult<Members> {
    let identity = app.handle.identity();
    let joining = app.handle.joining();
    let overview = app.overview(Freshness::ThisView);
    let joined = Some(!joining.is_alone);

    let Some(cluster_view) = overview.view.cluster_view() else {
        let me = Member {
            name: identity.name.to_string(),
            address: identity.address.to_string(),
            state: "alive".into(),
            incarnation: identity.incarnation.unsigned_abs(),
            zone: identity.zone.to_string(),
            weight: identity.weight,
            owned: overview.count(&Flags::is_checked_here),
            zone_checks: overview.zone_checks.values().sum(),
            version: env!("CARGO_PKG_VERSION").into(),
            file_in_effect: Some(true),
            ..Member::default()
        };
        return Ok(Json(Members {
            items: vec![me],
            joined,
            join_failures: Vec::new(),
        }));
    };

    let items = cluster_view.members.iter().map(|it| {
        let link = MemberLink::of(&app.handle, cluster_view, it);
        member(it, link, owned(it, &overview))
    });
    let failures = joining.failures.iter().map(|failure| JoinFailure {
        address: failure.address().to_string(),
        cause: failure.cause.name().into(),
        message: failure.to_string(),
    });
    Ok(Json(Members {
        items: items.collect(),
        joined,
        join_failures: failures.collect(),
    }))
}

fn member(view: &MemberView, link: Option<MemberLink>, (owned, zone_checks): (u32, u32)) -> Member {
    Member {
        name: view.name.to_string(),
        address: view.address.to_string(),
        state: view.state.name().into(),
        incarnation: view.incarnation,
        zone: view.zone.to_string(),
        weight: view.weight.into(),
        owned: owned as usize,
        zone_checks: zone_checks as usize,
        draining: view.is_draining,
        version: match &*view.release {
            "" => format!("wire {}", view.wire),
            release => format!("wire {} ({release})", view.wire),
        },
        file_in_effect: view.file,
        link: link.map(|link| Link {
            transport: link.transport.into(),
            via: link.via,
            rtt_ms: link.rtt.map(|rtt| rtt.as_micros() as f64 / 1e3),
        }),
    }
}

/// `GET /v1/config`.
pub(super) async fn config(
    State(app): App,
    Extension(audience): Extension<Audience>,
    _: NoQuery,
) -> JsonResult<ConfigItems> {
    let all = app.handle.applied().items();
    let items = all
        .iter()
        .filter(|((section, name), _)| is_item_readable(&app.handle, section, name, audience));
    let items = items.map(|((section, name), item)| ConfigItem {
        section: section.to_string(),
        name: name.to_string(),
        nodes: strings(&item.nodes),
        error: (item.error.as_ref()).map(|it| it.show_error(audience).to_owned()),
    });
    Ok(Json(ConfigItems {
        items: items.collect(),
    }))
}

/// `GET /openapi.json`.
pub(super) async fn openapi() -> Response {
    (
        [(header::CONTENT_TYPE, "application/json")],
        OPENAPI.as_str(),
    )
        .into_response()
}
