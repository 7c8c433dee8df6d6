//! Stylesheets, scripts and the icon, embedded in the binary.

use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::header;
use axum::response::{IntoResponse, Response};

use crate::compression;
use crate::ui::{Viewer, not_found};

/// A file under `/static/` whose name contains its hash, so that it can be cached indefinitely.
#[derive(Debug)]
pub(crate) struct Asset {
    file: String,
    kind: &'static str,
    text: &'static str,
}

pub(crate) static STYLE: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("css", "text/css; charset=utf-8", &STYLE_TEXT));
static STYLE_TEXT: LazyLock<String> = LazyLock::new(|| {
    let files = concat!(
        include_str!("../static/app.css"),
        include_str!("../static/overview.css"),
        include_str!("../static/incidents.css"),
        include_str!("../static/access.css"),
        include_str!("../static/changes.css"),
        include_str!("../static/notifications.css"),
        include_str!("../static/maintenance.css"),
        include_str!("../static/target.css"),
        include_str!("../static/reports.css"),
        include_str!("../static/editor.css")
    );
    let rules = probes::Probe::kinds().map(rule_for_kind);
    [files.to_owned()].into_iter().chain(rules).collect()
});
pub(crate) static SCRIPT: LazyLock<Asset> = LazyLock::new(|| {
    script(concat!(
        include_str!("../static/app.js"),
        include_str!("../static/list.js")
    ))
});
/// Idiomorph 0.8.0, unchanged.
pub(crate) static IDIOMORPH: LazyLock<Asset> =
    LazyLock::new(|| script(include_str!("../static/vendor/idiomorph.min.js")));
/// The script that every page loads.
pub(crate) static CLOCK: LazyLock<Asset> = LazyLock::new(|| {
    script(concat!(
        include_str!("../static/clock.js"),
        include_str!("../static/copy.js"),
        include_str!("../static/password.js"),
        include_str!("../static/reports.js"),
        include_str!("../static/history.js")
    ))
});
pub(crate) static PUBLIC: LazyLock<Asset> =
    LazyLock::new(|| script(include_str!("../static/public.js")));
pub(crate) static PUBLIC_STYLE: LazyLock<Asset> = LazyLock::new(|| {
    let text = include_str!("../static/public.css");
    Asset::new("css", "text/css; charset=utf-8", text)
});
pub(crate) static EDITOR: LazyLock<Asset> =
    LazyLock::new(|| script(include_str!("../static/editor.js")));
pub(crate) static IMPORT: LazyLock<Asset> =
    LazyLock::new(|| script(include_str!("../static/import.js")));
/// The script of the forms for maintenance windows, sinks and the status page.
pub(crate) static MAINTENANCE: LazyLock<Asset> =
    LazyLock::new(|| script(include_str!("../static/maintenance.js")));
/// The module of a target's page.
pub(crate) static TARGET: LazyLock<Asset> = LazyLock::new(|| {
    script(concat!(
        include_str!("../static/vendor/uPlot.iife.min.js"),
        include_str!("../static/target.js"),
        include_str!("../static/chart.js")
    ))
});
pub(crate) static CHART_STYLE: LazyLock<Asset> = LazyLock::new(|| {
    let text = include_str!("../static/vendor/uPlot.min.css");
    Asset::new("css", "text/css; charset=utf-8", text)
});
pub(crate) static ICON: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("svg", "image/svg+xml", include_str!("../static/icon.svg")));
pub(crate) static ICON_DOWN: LazyLock<Asset> = LazyLock::new(|| {
    Asset::new(
        "svg",
        "image/svg+xml",
        include_str!("../static/icon-down.svg"),
    )
});

static ALL: &[&LazyLock<Asset>] = &[
    &STYLE,
    &SCRIPT,
    &IDIOMORPH,
    &CLOCK,
    &PUBLIC,
    &PUBLIC_STYLE,
    &ICON,
    &EDITOR,
    &IMPORT,
    &MAINTENANCE,
    &TARGET,
    &CHART_STYLE,
    &ICON_DOWN,
];

/// While the target form has this kind, hides the fields of other kinds, unless they have an error.
///
/// A selector cannot compare the attributes of two elements, so each kind needs its own rule.
fn rule_for_kind(kind: &str) -> String {
    let form = format!(r#".editor:has(:checked[data-kind="{kind}"])"#);
    let field = format!(r#"[data-for]:not([data-for~="{kind}"], :has(.invalid))"#);
    format!("{form} {field} {{ display: none; }}\n")
}

fn script(text: &'static str) -> Asset {
    Asset::new("js", "text/javascript; charset=utf-8", text)
}

impl Asset {
    fn new(extension: &str, kind: &'static str, text: &'static str) -> Self {
        let hash = base::hash64(text.as_bytes());
        Self {
            file: format!("app-{hash:016x}.{extension}"),
            kind,
            text,
        }
    }

    pub(crate) fn path(&self) -> String {
        format!("/static/{}", self.file)
    }
}

/// Assets need no authentication.
pub(crate) fn is_asset(path: &str) -> bool {
    ALL.iter().any(|asset| asset.path() == path)
}

/// `GET /static/{file}`.
pub(crate) async fn serve(viewer: Viewer, Path(file): Path<String>) -> Response {
    response(&format!("/static/{file}"))
        .unwrap_or_else(|| not_found(&viewer, "There is no such file in this version."))
}

pub(crate) fn response(path: &str) -> Option<Response> {
    let asset = ALL.iter().find(|asset| asset.path() == path)?;
    let forever = "public, max-age=31536000, immutable";
    let headers = [
        (header::CONTENT_TYPE, asset.kind),
        (header::CACHE_CONTROL, forever),
    ];
    Some(compression::allow((headers, asset.text).into_response()))
}
