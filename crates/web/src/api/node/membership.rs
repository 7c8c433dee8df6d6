//! The routes that drain a node, or remove a member from the cluster.

use agent::handle::NodeRequest;
use api::Accepted;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use health::Answer;
use service::access::credentials;

use crate::extract::{App, Authorized, Name, NoQuery};
use crate::problem::Problem;

/// `POST /v1/drain`.
pub(crate) async fn drain(State(app): App, _: Authorized, _: NoQuery) -> Result<Response, Problem> {
    accepted("draining", app.handle.call(NodeRequest::Drain).await?, "")
}

/// `POST /v1/leave`.
pub(crate) async fn leave(State(app): App, _: Authorized, _: NoQuery) -> Result<Response, Problem> {
    accepted("leaving", app.handle.call(NodeRequest::Leave).await?, "")
}

/// `POST /v1/members/{name}/forget`.
pub(crate) async fn forget(
    State(app): App,
    _: Authorized,
    Name(name): Name,
    _: NoQuery,
) -> Result<Response, Problem> {
    let request = |reply| NodeRequest::Forget(name.as_str().into(), reply);
    let mut answer = app.handle.call(request).await?;
    // A member that has left is no longer known, but its declaration is. Only the answer tells whether the
    // member was alive, because the view may be older or newer.
    let is_gone = matches!(answer, Answer::Accepted | Answer::NotFound);
    if is_gone && credentials::withdraw(&app.handle, &name).await {
        answer = Answer::Accepted;
    }
    if is_gone && app.handle.remove_discovered_targets_of(&name).await {
        answer = Answer::Accepted;
    }
    accepted("forgotten", answer, &name)
}

fn accepted(what: &str, answer: Answer, name: &str) -> Result<Response, Problem> {
    match answer {
        Answer::NoCluster => Err(Problem::conflict("this node is not part of a cluster")),
        Answer::NotFound | Answer::Alive => Err(Problem::not_found(format!(
            "there is no dead member '{name}'; to remove a live member, run `roundsman \
                 leave` on it"
        ))),
        Answer::Accepted
        | Answer::Created(_)
        | Answer::Replaced(_)
        | Answer::Deleted(_)
        | Answer::FromFile
        | Answer::Full => {
            tracing::info!(
                target: "roundsman_agent::web::api::writes", event = "membership_request",
                name,
                what,
                "membership change requested through the API"
            );
            Ok((
                StatusCode::ACCEPTED,
                Json(Accepted {
                    status: what.into(),
                }),
            )
                .into_response())
        }
    }
}
