//! Serves the push URLs of Uptime Kuma, which name a target only by its token.

use std::collections::HashMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use api::KumaResponse;
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use base::{Duration, Time};
use health::{Placement, Push, SecretSource, Signal, View};
use ring::digest::{SHA256, digest};
use service::Parameters;
use url::form_urlencoded::Serializer;

use super::report::Report;
use crate::extract::{App, Name, Query};
use crate::problem::Problem;

/// How long the content of a token file is reused.
const FILES_AGE_MAX: Duration = Duration::from_secs(10);

/// `/api/push/{token}`. As in Uptime Kuma, the body and unknown parameters are ignored.
pub(crate) async fn push(
    State(app): App,
    Extension(tokens): Extension<Arc<TokenCache>>,
    Name(token): Name,
    query: Query,
) -> Result<(StatusCode, Json<KumaResponse>), Problem> {
    let refused = |why: &str| {
        let msg = Some(why.to_owned());
        Ok((StatusCode::NOT_FOUND, Json(KumaResponse { ok: false, msg })))
    };

    let index = tokens.get(&app.handle).await;
    let name = match index.targets.get(&hash(&token)) {
        None if token.contains('/') => {
            return refused(
                "this URL takes no suffix; append it to /v1/push/NAME/token=TOKEN instead",
            );
        }
        None => return refused("no push target has this token"),
        Some(None) => return refused("several targets have this token; use /v1/push/NAME"),
        Some(Some(name)) => name,
    };

    let is_up = query.get("status").is_none_or(|it| it == "up");
    let known = ["msg", "ping"].map(|key| (key, query.get(key).unwrap_or_default()));
    let own = Serializer::new(String::new())
        .append_pair("status", if is_up { "up" } else { "down" })
        .extend_pairs(known)
        .finish();
    let (heartbeat, _) = Report::new(Some(&token)).heartbeat(&Parameters::read(&own));
    match super::submit(&app.handle, name, Signal::Finish(heartbeat, None)).await {
        Ok(()) => Ok((
            StatusCode::OK,
            Json(KumaResponse {
                ok: true,
                msg: None,
            }),
        )),
        Err(problem) if problem.status() == StatusCode::NOT_FOUND => refused(problem.detail()),
        Err(problem) => Err(problem),
    }
}

/// The time of a lookup must not depend on how much of a token is right.
fn hash(token: &str) -> Vec<u8> {
    digest(&SHA256, token.as_bytes()).as_ref().to_vec()
}

#[derive(Debug)]
struct Index {
    /// The target with each hash of a token; `None` if there are several.
    targets: HashMap<Vec<u8>, Option<Arc<str>>>,
    placement: Placement,
    /// When token files were read, if there are any.
    files_read: Option<Time>,
}

/// Scans the targets once after each change of the definitions, so that a request need not.
#[derive(Debug, Default)]
pub(crate) struct TokenCache(Arc<tokio::sync::Mutex<Option<Arc<Index>>>>);

impl TokenCache {
    async fn get(&self, handle: &NodeHandle) -> Arc<Index> {
        let mut last = Arc::clone(&self.0).lock_owned().await;
        let view = handle.view_owned();
        let now = handle.clock().now();
        let is_current = |index: &&Arc<Index>| {
            index.placement.is_same(view.placement())
                && (index.files_read).is_none_or(|at| now.since(at) < FILES_AGE_MAX)
        };
        if let Some(index) = last.as_ref().filter(is_current) {
            return Arc::clone(index);
        }
        let scan = move || Arc::clone(last.insert(Arc::new(Index::of(&view, now))));
        let index = tokio::task::spawn_blocking(scan).await;
        index.expect("a scan does not panic")
    }
}

impl Index {
    fn of(view: &View, now: Time) -> Self {
        let mut targets = HashMap::new();
        let mut files_read = None;
        for row in view.all_rows().filter(|it| it.probe_tag() == Push::TAG) {
            let definition = row.definition();
            let push = definition.probe.push();
            let Some(token) = push.as_ref().and_then(|it| it.token.as_ref()) else {
                continue;
            };

            if matches!(token, SecretSource::File(_)) {
                files_read = Some(now);
            }
            if let Ok(token) = super::resolve(token, row.source) {
                targets
                    .entry(hash(token.expose()))
                    .and_modify(|name| *name = None)
                    .or_insert_with(|| Some(row.shared_name()));
            }
        }

        Self {
            targets,
            placement: view.placement().clone(),
            files_read,
        }
    }
}
