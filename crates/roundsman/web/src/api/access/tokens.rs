//! `/v1/tokens`.

use api::{CreatedToken, PostedToken, PutPerson};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use service::access::invitations;
use service::access::named::{list, revoke};

use crate::extract::{App, Authorized, Name, NoQuery, read_json};
use crate::problem::Problem;

/// `GET /v1/tokens`.
pub(crate) async fn get(State(app): App, _: NoQuery) -> Json<api::Tokens> {
    let items = list(&app.handle);
    Json(api::Tokens { items })
}

/// `POST /v1/tokens`.
pub(crate) async fn post(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> Result<(StatusCode, Json<CreatedToken>), Problem> {
    let PostedToken { name, role } = read_json(body, "token").await?;
    let value = caller.edit(&app).await.create_token(&name, &role).await?;
    let token = value.expose().to_owned();
    Ok((
        StatusCode::CREATED,
        Json(CreatedToken { name, role, token }),
    ))
}

/// `DELETE /v1/tokens/{name}`.
pub(crate) async fn delete(
    State(app): App,
    caller: Authorized,
    Name(name): Name,
    _: NoQuery,
) -> Result<StatusCode, Problem> {
    revoke(&app.handle, &name, &caller.author(&app.handle, "")).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `PUT /v1/tokens/{name}/person`.
pub(crate) async fn put_person(
    State(app): App,
    caller: Authorized,
    Name(name): Name,
    _: NoQuery,
    body: Body,
) -> Result<StatusCode, Problem> {
    let PutPerson { role } = read_json(body, "person").await?;
    let editor = caller.edit(&app).await;
    editor.put_person(&name, role.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /v1/tokens/{name}/invitation`.
pub(crate) async fn cancel_invitation(
    State(app): App,
    caller: Authorized,
    Name(name): Name,
    _: NoQuery,
) -> Result<StatusCode, Problem> {
    invitations::cancel(&app.handle, &name, &caller.author(&app.handle, "")).await?;
    Ok(StatusCode::NO_CONTENT)
}
