//! Single-use links that sign a browser in.
//!
//! A link's code is `NAME.EXPIRY.NONCE.TAG`, signed with the token `NAME` like a session. Creating
//! one stores nothing. Using one records its nonce in the replicated store until it has expired.

use std::sync::Arc;

use agent::handle::NodeHandle;
use api::SignInLink;
use base::Wall;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::Token;
use config_reader::message;
use net::text::encode_segment;
use tokio::task::JoinSet;

use super::named::{for_browsers, not_found};
use super::tokens::Tokens;
use super::{constant_time_eq, sign};
use crate::error::{Error, ErrorKind};
use crate::format::time;
use crate::items::records::{USED_LINKS, UsedLink};
use crate::items::submission;
use crate::random::random;
use crate::state::Service;

const HOUR_MS: i64 = 3_600_000;
/// The difference between clocks that is tolerated. A nonce is kept this much longer than its link.
const SKEW_MS: i64 = HOUR_MS;
/// How long the form that has used a link may use it again.
const REPEAT_MS: u64 = 60_000;

/// The purpose of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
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

/// Creates a link. `origin` is where the client has reached this node, such as `https://host`, if that is known.
pub fn issue(handle: &NodeHandle, token: &Token, kind: Kind, origin: Option<&str>) -> SignInLink {
    let expiry = (handle.clock().wall().0 + kind.lifetime_ms()) / 1_000;
    let claim = format!("{expiry}.{}", URL_SAFE_NO_PAD.encode(random::<12>()));
    let base = base_url(handle, origin);
    let path = kind.name();
    let name = encode_segment(&token.name);
    let tag = sign(token, path, &claim);
    SignInLink {
        url: format!("{base}/{path}?code={name}.{claim}.{tag}"),
        expires_at: time(Wall(expiry * 1_000)),
    }
}

/// The public address, or else the address at which the client has reached this node.
fn base_url(handle: &NodeHandle, origin: Option<&str>) -> String {
    let address = handle.identity().address;
    match origin {
        _ if handle.url().is_some() => handle.page().to_string(),
        Some(origin) => origin.to_owned(),
        // The name of a container leads nowhere, but its published port does.
        None if address.ip().is_unspecified() => {
            format!("{}://localhost:{}", scheme(handle), address.port())
        }
        None => handle.page().to_string(),
    }
}

/// The scheme that this node serves.
pub fn scheme(handle: &NodeHandle) -> &'static str {
    let settings = handle.settings();
    settings.secured.as_ref().map_or("http", |_| "https")
}

/// Like [`issue`], for the token with this name.
pub async fn invite(
    service: &Service,
    name: &str,
    origin: Option<&str>,
) -> Result<SignInLink, Error> {
    let tokens = Tokens::of(&service.handle);
    let token = tokens.signers().find(|it| *it.name == *name);
    let token = for_browsers(&service.handle, token.ok_or_else(|| not_found(name))?).await;
    Ok(issue(&service.handle, &token, Kind::Invitation, origin))
}

/// A link with a valid signature.
#[derive(Debug)]
pub struct Link {
    /// The token that the link signs in with.
    pub token: Token,
    nonce: String,
    expiry: Wall,
}

impl Link {
    /// Checks a code without using it. The status of the error is 410 if the code was valid once.
    pub fn verify(handle: &NodeHandle, kind: Kind, code: &str) -> Result<Self, Error> {
        if handle.is_catching_up() {
            let detail = message!("the node is catching up with its peers")
                .with_advice("try again in a few seconds");
            return Err(Error::unavailable(detail));
        }
        let link = Self::signed(&Tokens::of(handle), kind, code)
            .ok_or_else(|| Error::malformed("this link is incomplete or was revoked"))?;
        let left = link.expiry.0.saturating_sub(handle.clock().wall().0);
        if !(1..=kind.lifetime_ms() + SKEW_MS).contains(&left) {
            return Err(Error::new(ErrorKind::Expired, "this link has expired"));
        }
        link.reject_used(handle).map(|()| link)
    }

    /// Checks only the signature.
    pub fn signed(tokens: &Tokens, kind: Kind, code: &str) -> Option<Self> {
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

    fn reject_used(&self, handle: &NodeHandle) -> Result<(), Error> {
        let used = || Error::new(ErrorKind::Expired, "this link has already been used");
        let items = handle.items();
        let now = handle.clock().wall();
        // A double-click discards the first response with its session, and may reach another node.
        let record = USED_LINKS.item(&items, &self.nonce);
        let record = record.filter(|it| {
            USED_LINKS.read(it).and_then(|used| used.form) != Some(form())
                || now.0.abs_diff(it.at.0) > REPEAT_MS
        });
        record.map_or(Ok(()), |_| Err(used()))
    }

    /// Uses the link up, and returns the token of the new session.
    pub async fn redeem(self, service: &Service) -> Result<Token, Error> {
        let token = for_browsers(&service.handle, self.token.clone()).await;
        let handle = &service.handle;
        let _lock = service.editing.lock().await;
        self.reject_used(handle)?;
        delete_expired(handle).await;

        let items = handle.items_owned();
        let name = &token.name;
        if USED_LINKS
            .items(&items)
            .filter(|it| it.1.by == *name)
            .count()
            >= USED_LINKS.limit
        {
            let limit = USED_LINKS.limit;
            let detail = message!(
                "too many links of the token '{name}' were used recently (limit: {limit})"
            )
            .with_advice("try again later");
            return Err(Error::new(ErrorKind::Busy, detail));
        }

        let record = UsedLink {
            expiry: self.expiry.0,
            form: Some(form()),
        };
        USED_LINKS.put(handle, &self.nonce, record, name).await?;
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
    let items = handle.items_owned();
    let now = handle.clock().wall();
    let mut deletions = JoinSet::new();
    for (nonce, item) in USED_LINKS.items(&items) {
        if USED_LINKS
            .read(item)
            .is_none_or(|it| it.expiry < now.0 - SKEW_MS)
        {
            let handle = Arc::clone(handle);
            let nonce = Arc::clone(nonce);
            deletions.spawn(async move { drop(USED_LINKS.delete(&handle, &nonce).await) });
        }
    }
    deletions.join_all().await;
}
