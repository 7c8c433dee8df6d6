//! A row in the tables of routes, which are in `api/routes.rs` and `ui.rs`.

use std::sync::Arc;

use api::openapi::Operation;
use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{MethodFilter, MethodRouter, on};
use config::Role;

use crate::state::AppState;

/// The route needs no credentials.
pub(super) const OPEN: Option<Role> = None;
pub(super) const READ: Option<Role> = Some(Role::Read);
pub(super) const OPERATE: Option<Role> = Some(Role::Operate);
pub(super) const ADMIN: Option<Role> = Some(Role::Admin);

/// One method of one path. `GET` includes `HEAD`.
pub(super) struct Route {
    pub(super) method: Method,
    pub(super) path: &'static str,
    pub(super) role: Option<Role>,
    pub(super) handler: MethodRouter<Arc<AppState>>,
    /// `None` for a page of the web UI.
    pub(super) operation: Option<fn() -> Operation>,
}

impl Route {
    pub(super) fn new<H: Handler<T, Arc<AppState>>, T: 'static>(
        (method, path, role): (Method, &'static str, Option<Role>),
        handler: H,
        operation: Option<fn() -> Operation>,
    ) -> Self {
        let filter = MethodFilter::try_from(method.clone()).expect("a standard method");
        Self {
            method,
            path,
            role,
            handler: on(filter, handler),
            operation,
        }
    }
}

/// Builds a table from rows of method, path, role, handler and, for the API, its operation.
macro_rules! routes {
    ($($method:ident $path:tt $role:ident $handler:expr $(=> $operation:ident)?,)*) => {
        vec![$($crate::route::Route::new(
            (axum::http::Method::$method, $path, $crate::route::$role),
            $handler,
            None$(.or(Some(::api::operations::$operation as fn() -> _)))?,
        )),*]
    };
}
pub(super) use routes;

/// The distinct paths of a table.
pub(super) fn paths(routes: &[Route]) -> Vec<&'static str> {
    let mut paths = Vec::from_iter(routes.iter().map(|it| it.path));
    paths.sort_unstable();
    paths.dedup();
    paths
}
