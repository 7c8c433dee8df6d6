//! Adds to an error of the API what depends on its caller: the nearest name of a target, and how to change
//! this node's config file.

use agent::handle::NodeHandle;
use api::phrases::suggestion;
use axum::response::{IntoResponse, Response};
use config::Role;
use config_reader::Remedy;
use service::targets::nearest::nearest;

use crate::caller::Caller;
use crate::problem::Problem;

/// Replaces `response` if it is a problem that has a hint.
pub(super) fn add(handle: &NodeHandle, caller: &Caller, mut response: Response) -> Response {
    let Some(problem) = response.extensions_mut().remove::<Problem>() else {
        return response;
    };
    let unknown = problem.unknown_target().map(str::to_owned);
    let hint = |remedy: Option<Remedy>| match &unknown {
        Some(_) if !caller.may(Role::Read) => None,
        Some(name) => nearest(&handle.view(), name).map(suggestion),
        None => handle
            .config_source()
            .advice(remedy?, caller.may(Role::Admin)),
    };
    let replacement = problem.with_hints(hint);
    replacement.map_or(response, IntoResponse::into_response)
}
