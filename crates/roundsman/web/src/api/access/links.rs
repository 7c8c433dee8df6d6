//! `/v1/sign-in-links`.

use api::{PostedLink, SignInLink};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use config::Role;
use service::access::links::{invite, issue};
use service::access::named::for_browsers;
use service::access::tokens::Tokens;

use crate::caller::{self, BEARER, bearer_token, origin_of};
use crate::extract::{App, NoQuery, read_body};
use crate::problem::Problem;

/// `POST /v1/sign-in-links`.
pub(crate) async fn post(
    State(app): App,
    _: NoQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<SignInLink>), Problem> {
    // The middleware also admits readers without a token.
    let own = bearer_token(&headers).and_then(|it| Tokens::of(&app.handle).find_signer(it));
    let own = own.ok_or_else(|| {
        let detail =
            "a sign-in link requires a valid token in the header 'Authorization: Bearer TOKEN'";
        Problem::new(StatusCode::UNAUTHORIZED, detail).with("www-authenticate", BEARER)
    })?;

    let posted: PostedLink = match read_body(body).await?.trim() {
        "" => PostedLink::default(),
        text => serde_json::from_str(text)
            .map_err(|why| Problem::bad_request(format!("invalid request for a link: {why}")))?,
    };

    let origin = origin_of(&app.handle, &headers);
    let link = match posted.name {
        None => {
            let token = for_browsers(&app.handle, own).await;
            issue(&app.handle, &token, origin.as_deref())
        }
        Some(name) if own.role == Role::Admin => {
            invite(&app.handle, &name, origin.as_deref(), (&own, None)).await?
        }
        Some(_) => return Err(caller::lacks_role(&own, Role::Admin)),
    };
    Ok((StatusCode::CREATED, Json(link)))
}
