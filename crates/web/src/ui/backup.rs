//! `/access/backup`: the whole setup as one file. Stored secrets are not sent to a browser.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::html;
use service::edits::export;

use super::Viewer;
use super::common::parts;

/// `GET /access/backup`.
pub(super) async fn show(viewer: Viewer) -> Response {
    let content = html! {
        p { "All targets, notifications, maintenance windows and status pages, as one config file." }
        p.buttons { a.button.primary #download href="/access/export" download { "Download backup" } }
        p {
            b { "The file has no secrets and no history." }
            " It names a variable for each password or token. For a backup with both, run this on the node's machine:"
        }
        (parts::copyable("Copy command", "roundsman backup node.backup"))
    };
    viewer.page(StatusCode::OK, "Backup", &content)
}

/// `GET /access/export`.
pub(super) async fn download(viewer: Viewer) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/yaml"),
        (
            header::CONTENT_DISPOSITION,
            "attachment; filename=\"roundsman.yaml\"",
        ),
    ];
    (
        headers,
        export::generate(&viewer.app, false, viewer.author()).await,
    )
        .into_response()
}
