//! `/access/backup`: the commands for a backup and a restore, and the download of the export.
//!
//! Stored secrets are not sent to a browser, so the page offers no download of a backup.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use agent::handle::NodeHandle;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use health::text::shell_word;
use maud::{Html, html};
use service::edits::export;

use super::Viewer;
use super::common::parts;

/// The name of the backup in the commands.
const FILE: &str = "node.backup";

/// `GET /access/backup`.
pub(super) async fn show(viewer: Viewer) -> Response {
    let content = html! {
        (backup(&viewer.app.handle))
        section.card #export {
            h2 { "Export" }
            p { "An export is a config file with all targets, notifications, maintenance windows and status pages, to keep in Git or to set up another node." }
            p {
                b { "It has no secrets and no history, so it cannot restore this node." }
                " It names a variable for each password or token, and its first comment lists everything that it omits."
            }
            p.buttons { a.button #download href="/access/export" download { "Download export" } }
        }
    };
    viewer.page(StatusCode::OK, "Backup and export", &content)
}

fn backup(handle: &NodeHandle) -> Html {
    let token_file = handle.token_file();
    let finds_token =
        handle.settings().allows_generated_token() && handle.generated_token().is_some();
    html! {
        section.card #backup {
            h2 { "Backup" }
            p {
                "A backup has everything that was saved in the web UI or through the API, with its secrets, and the history."
                " It does not have the config file, so keep a copy of that too."
            }
            p {
                "To create one, run this on the machine or in the container of the node " b { (handle.identity().name) }
                ", as its user or as root. The node keeps running."
                @if token_file.is_none() && !finds_token {
                    " First set " code { "ROUNDSMAN_TOKEN" } " to a token with the role admin."
                }
            }
            (parts::copyable("Copy backup command", &backup_command(handle, token_file.as_deref())))
            p { "To restore it, stop the node, run this, and start the node again. It replaces what was saved since the backup." }
            (parts::copyable("Copy restore command", &restore_command(handle)))
        }
    }
}

fn backup_command(handle: &NodeHandle, token_file: Option<&Path>) -> String {
    let mut command = format!("roundsman backup {FILE}");
    if let Some(url) = api_url(handle) {
        command.push_str(" --api ");
        command.push_str(&shell_word(&url));
    }
    if let Some(path) = token_file {
        command.push_str(" --token-file ");
        command.push_str(&path_word(path));
    }
    command
}

fn restore_command(handle: &NodeHandle) -> String {
    let known = handle.upload_dir();
    let directory = known.map_or_else(|| "DIR".to_owned(), path_word);
    format!("roundsman restore {FILE} --data-dir {directory} --force")
}

/// The address of the API on the node's own machine, unless it is the CLI's default.
fn api_url(handle: &NodeHandle) -> Option<String> {
    // The certificate is valid for the node's name, but rarely for a loopback address.
    if handle.settings().secured.is_some() {
        return Some(health::redact::url(&handle.page()).into_owned());
    }

    let mut address = handle.identity().address;
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    (address != config::Api::LISTEN).then(|| format!("http://{address}"))
}

/// The path is absolute, because the reader may be in another directory than the node.
fn path_word(path: &Path) -> String {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    shell_word(&absolute.display().to_string())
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
