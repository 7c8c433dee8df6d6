//! Single-use links that sign a browser in.
//!
//! A link's code is `NAME.EXPIRY.NONCE.TAG`, signed with the token `NAME` like a session. Creating
//! one stores nothing. Using one records its nonce in the replicated store until it has expired.

use std::sync::Arc;

use agent::handle::NodeHandle;
use api::{PostedLink, SignInLink};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use base::Wall;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::{Role, Token};
use config_reader::text::encode_segment;
use serde_json::json;
use tokio::task::JoinSet;

use super::named::{for_browsers, not_found};
use super::tokens::{Tokens, random};
use super::{bearer_token, constant_time_eq};
use crate::api::extract::read_body;
use crate::api::items::store;
use crate::api::liveness::unavailable;
use crate::api::session::sign;
use crate::api::{App, AppState, NoQuery, Problem, submission, time};

/// The section of the replicated items that has the nonces.
const USED: &str = "used_links";
/// The most nonces of one token, so that its holder cannot fill the section and lock others out.
const USED_MAX: usize = 100;
const HOUR_MS: i64 = 3_600_000;
/// The difference between clocks that is tolerated. A nonce is kept this much longer than its link.
const SKEW_MS: i64 = HOUR_MS;
/// How long the form that has used a link may use it again.
const REPEAT_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// For the holder of the token. Opening it signs in.
    SignIn,
    /// For someone else. It takes a button, because chat and mail scanners open links.
    Invitation,
}

impl Kind {
    /// The link's path without the slash. It is also the purpose of the tag, so that a code of
    /// one kind is not valid for the other.
    const fn name(self) -> &'static str {
        match self {
            Self::SignIn => "sign-in",
            Self::Invitation => "invitation",
        }
    }

    const fn lifetime_ms(self) -> i64 {
        match self {
            Self::SignIn => HOUR_MS,
            Self::Invitation => 7 * 24 * HOUR_MS,
        }
    }
}

/// Creates a link. `headers` are those of the request for it, if there is one.
pub(crate) fn issue(
    handle: &NodeHandle,
    token: &Token,
    kind: Kind,
    headers: &HeaderMap,
) -> SignInLink {
    let expiry = (handle.clock.wall().0 + kind.lifetime_ms()) / 1_000;
    let claim = format!("{expiry}.{}", URL_SAFE_NO_PAD.encode(random::<12>()));
    let (base, path) = (base_url(handle, headers), kind.name());
    let name = encode_segment(&token.name);
    let tag = sign(token, path, &claim);
    SignInLink {
        url: format!("{base}/{path}?code={name}.{claim}.{tag}"),
        expires_at: time(Wall(expiry * 1_000)),
    }
}

/// The public address, or else the address at which the client has reached this node.
fn base_url(handle: &NodeHandle, headers: &HeaderMap) -> String {
    let (settings, address) = (handle.settings.load(), handle.identity.address);
    let text = |name| headers.get(name).and_then(|it| it.to_str().ok());
    let scheme = settings.secured.as_ref().map_or("http", |_| "https");
    let origin = text(header::ORIGIN).filter(|it| it.starts_with("http"));
    match (origin, text(header::HOST)) {
        _ if handle.url().is_some() => handle.page().to_string(),
        (Some(origin), _) => origin.to_owned(),
        (None, Some(host)) => format!("{scheme}://{host}"),
        // The name of a container leads nowhere, but its published port does.
        _ if address.ip().is_unspecified() => format!("{scheme}://localhost:{}", address.port()),
        _ => handle.page().to_string(),
    }
}

/// Like [`issue`], for the token with this name.
pub(crate) async fn invite(
    app: &AppState,
    name: &str,
    headers: &HeaderMap,
) -> Result<SignInLink, Problem> {
    let tokens = Tokens::of(&app.handle);
    let token = tokens.signers().find(|it| *it.name == *name);
    let token = for_browsers(&app.handle, token.ok_or_else(|| not_found(name))?).await;
    Ok(issue(&app.handle, &token, Kind::Invitation, headers))
}

/// A link with a valid signature.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) token: Token,
    nonce: String,
    expiry: Wall,
}

impl Link {
    /// Checks a code without using it. The status of the error is 410 if the code was valid once.
    pub(crate) fn verify(handle: &NodeHandle, kind: Kind, code: &str) -> Result<Self, Problem> {
        if handle.is_catching_up() {
            let detail = "the node is catching up with its peers; try again in a few seconds";
            return Err(unavailable(detail.to_owned()));
        }
        let link = Self::signed(&Tokens::of(handle), kind, code)
            .ok_or_else(|| Problem::bad_request("this link is incomplete or was revoked"))?;
        let left = link.expiry.0.saturating_sub(handle.clock.wall().0);
        if !(1..=kind.lifetime_ms() + SKEW_MS).contains(&left) {
            return Err(Problem::new(StatusCode::GONE, "this link has expired"));
        }
        link.reject_used(handle).map(|()| link)
    }

    /// Checks only the signature.
    pub(crate) fn signed(tokens: &Tokens, kind: Kind, code: &str) -> Option<Self> {
        // A name may contain dots.
        let [tag, nonce, expiry, name] = *Vec::from_iter(code.rsplitn(4, '.')) else {
            return None;
        };
        let claim = format!("{expiry}.{nonce}");
        let is_signer = |token: &Token| {
            *token.name == *name
                && constant_time_eq(tag.as_bytes(), sign(token, kind.name(), &claim).as_bytes())
        };
        Some(Self {
            token: tokens.signers().find(is_signer)?,
            nonce: nonce.to_owned(),
            expiry: Wall(expiry.parse::<i64>().ok()?.checked_mul(1_000)?),
        })
    }

    fn reject_used(&self, handle: &NodeHandle) -> Result<(), Problem> {
        let used = || Problem::new(StatusCode::GONE, "this link has already been used");
        let (items, now) = (handle.items.load(), handle.clock.wall());
        // A double-click discards the first response with its session, and may reach another node.
        let record = items.get(USED, &self.nonce);
        let record = record
            .filter(|it| it.settings["form"] != form() || now.0.abs_diff(it.at.0) > REPEAT_MS);
        record.map_or(Ok(()), |_| Err(used()))
    }

    /// Uses the link up, and returns the token of the new session.
    pub(crate) async fn redeem(self, app: &AppState) -> Result<Token, Problem> {
        let token = for_browsers(&app.handle, self.token.clone()).await;
        let (handle, _lock) = (&app.handle, app.editing.lock().await);
        self.reject_used(handle)?;
        delete_expired(handle).await;
        let (items, name) = (handle.items.load_full(), &token.name);
        if items.section(USED).filter(|it| it.1.by == *name).count() >= USED_MAX {
            let detail = format!(
                "too many links of the token '{name}' were used recently (limit: {USED_MAX}); try again later"
            );
            return Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, detail));
        }
        let record = json!({ "expiry": self.expiry.0, "form": form() });
        store(handle, USED, &self.nonce, Some((&record, name))).await?;
        Ok(token)
    }
}

/// The same for the duplicates of one form, and otherwise random.
fn form() -> String {
    URL_SAFE_NO_PAD.encode(submission::unique("link"))
}

/// The deletions run concurrently, because each waits for another node. The next use repeats those
/// that fail.
async fn delete_expired(handle: &Arc<NodeHandle>) {
    let (items, now) = (handle.items.load_full(), handle.clock.wall());
    let mut deletions = JoinSet::new();
    for (nonce, item) in items.section(USED) {
        if item.settings["expiry"].as_i64() < Some(now.0 - SKEW_MS) {
            let (handle, nonce) = (Arc::clone(handle), Arc::clone(nonce));
            deletions.spawn(async move { drop(store(&handle, USED, &nonce, None).await) });
        }
    }
    deletions.join_all().await;
}

/// `POST /v1/sign-in-links`.
pub(in crate::api) async fn post(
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
        Problem::new(StatusCode::UNAUTHORIZED, detail).with("www-authenticate", super::BEARER)
    })?;
    let posted: PostedLink = match read_body(body).await?.trim() {
        "" => PostedLink::default(),
        text => serde_json::from_str(text)
            .map_err(|why| Problem::bad_request(format!("invalid request for a link: {why}")))?,
    };
    let link = match posted.name {
        None => {
            let token = for_browsers(&app.handle, own).await;
            issue(&app.handle, &token, Kind::SignIn, &headers)
        }
        Some(name) if own.role == Role::Admin => invite(&app, &name, &headers).await?,
        Some(_) => return Err(super::lacks_role(&own, Role::Admin)),
    };
    Ok((StatusCode::CREATED, Json(link)))
}
