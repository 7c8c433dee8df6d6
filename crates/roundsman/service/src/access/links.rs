//! Single-use links that sign a browser in.
//!
//! A link's code is `NAME.EXPIRY.NONCE.TAG`, signed with the token `NAME` like a session.
//! Using one records its nonce in the replicated store until it has expired.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::StoredItem;
use api::SignInLink;
use base::Wall;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::Token;
use config_reader::message;
use net::text::encode_segment;

use super::named::for_browsers;
use super::passwords::Permit;
use super::sessions::{SessionId, link_id, until_restore};
use super::tokens::{Tokens, in_effect};
use super::{constant_time_eq, invitations, passwords, people, sign};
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
/// The start of the nonce of a link that a browser has asked for. No random nonce has this character.
const FROM_SESSION: &str = "~";

/// The purpose of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// For the holder of the token. Opening it signs in.
    SignIn,
    /// For someone else. It takes a button, because chat and mail scanners open links.
    Invitation,
}

impl Kind {
    const fn path(self) -> &'static str {
        match self {
            Self::SignIn => "sign-in",
            Self::Invitation => "invitation",
        }
    }

    /// The tag of a link. A code of one kind is not valid for the other.
    fn sign(self, tokens: &Tokens, token: &Token, claim: &str) -> String {
        let (signer, purpose) = match self {
            Self::SignIn => (None, "sign-in"),
            // Its record ends it, so the tag need not change with the password. The purpose keeps a member that does
            // not look for the record from accepting it.
            Self::Invitation => (tokens.as_issued(token), "stored invitation"),
        };
        let purpose = until_restore(&tokens.items, purpose);
        sign(signer.as_ref().unwrap_or(token), &purpose, claim)
    }

    const fn lifetime_ms(self) -> i64 {
        match self {
            Self::SignIn => HOUR_MS,
            Self::Invitation => 7 * 24 * HOUR_MS,
        }
    }
}

/// Creates a sign-in link for someone who has presented `token` itself. `origin` is where the client has reached
/// this node, such as `https://host`, if that is known.
pub fn issue(handle: &NodeHandle, token: &Token, origin: Option<&str>) -> SignInLink {
    Link::new(handle, Kind::SignIn, token.clone()).describe(handle, origin)
}

/// Like [`issue`], for a browser that has only a session. That may be stolen, so the link allows no new password.
pub fn issue_to_session(handle: &NodeHandle, token: &Token, origin: Option<&str>) -> SignInLink {
    let mut link = Link::new(handle, Kind::SignIn, token.clone());
    link.nonce.insert_str(0, FROM_SESSION);
    link.describe(handle, origin)
}

/// Like [`issue`], for an invitation that replaces the earlier one of the person `name`.
pub async fn invite(
    handle: &Arc<NodeHandle>,
    name: &str,
    origin: Option<&str>,
    (by, session): (&Token, Option<SessionId<'_>>),
) -> Result<SignInLink, Error> {
    let tokens = Tokens::of(handle);
    let issued = people::find(&tokens, name)?;
    // A stolen session could otherwise replace its holder's password without knowing it.
    if issued.name == by.name && passwords::is_set(handle, by) {
        let detail = message!("you cannot invite yourself")
            .with_advice("change your password under Account, or ask another administrator");
        return Err(Error::conflict(detail));
    }

    let token = in_effect(&tokens.items, issued.clone());
    let link = Link::new(handle, Kind::Invitation, token);
    invitations::replace(handle, &issued, (&link.nonce, link.expiry), (by, session)).await?;
    Ok(link.describe(handle, origin))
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

pub fn scheme(handle: &NodeHandle) -> &'static str {
    let settings = handle.settings();
    settings.secured.as_ref().map_or("http", |_| "https")
}

/// A link with a valid signature.
#[derive(Debug)]
pub struct Link {
    pub token: Token,
    kind: Kind,
    nonce: String,
    expiry: Wall,
}

impl Link {
    fn new(handle: &NodeHandle, kind: Kind, token: Token) -> Self {
        // The code has the expiry in seconds.
        let seconds = (handle.clock().wall().0 + kind.lifetime_ms()) / 1_000;
        Self {
            token,
            kind,
            nonce: URL_SAFE_NO_PAD.encode(random::<12>()),
            expiry: Wall(seconds * 1_000),
        }
    }

    fn describe(&self, handle: &NodeHandle, origin: Option<&str>) -> SignInLink {
        let claim = format!("{}.{}", self.expiry.0 / 1_000, self.nonce);
        let base = base_url(handle, origin);
        let path = self.kind.path();
        let name = encode_segment(&self.token.name);
        let tag = self.kind.sign(&Tokens::of(handle), &self.token, &claim);
        SignInLink {
            url: format!("{base}/{path}?code={name}.{claim}.{tag}"),
            expires_at: time(self.expiry),
        }
    }

    pub const fn issued_at(&self) -> Wall {
        Wall(self.expiry.0 - self.kind.lifetime_ms())
    }

    /// Identifies the link in the sessions and passwords that come from it.
    pub fn id(&self) -> String {
        link_id(&self.nonce)
    }

    /// Lets the user of an invitation choose a password.
    pub fn permit(&self) -> Permit {
        Permit::of_link(self.id(), self.issued_at())
    }

    /// Whether the link's user may choose a password without knowing the old one.
    pub fn allows_password(&self) -> bool {
        !self.nonce.starts_with(FROM_SESSION)
    }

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
        link.reject_ended(handle).map(|()| link)
    }

    /// Checks only the signature.
    pub fn signed(tokens: &Tokens, kind: Kind, code: &str) -> Option<Self> {
        // A name may contain dots.
        let [tag, nonce, expiry, name] = *Vec::from_iter(code.rsplitn(4, '.')) else {
            return None;
        };
        let claim = format!("{expiry}.{nonce}");
        let is_signer = |token: &Token| {
            let expected = || kind.sign(tokens, token, &claim);
            *token.name == *name && constant_time_eq(tag.as_bytes(), expected().as_bytes())
        };
        Some(Self {
            token: tokens.signers().find(is_signer)?,
            kind,
            nonce: nonce.to_owned(),
            expiry: Wall(expiry.parse::<i64>().ok()?.checked_mul(1_000)?),
        })
    }

    /// Fails if the link was used, or is an invitation that has ended.
    fn reject_ended(&self, handle: &NodeHandle) -> Result<(), Error> {
        let tokens = Tokens::of(handle);
        let now = handle.clock().wall();
        // A double-click discards the first response with its session, and may reach another node.
        let is_repeated = |record: &StoredItem| {
            USED_LINKS.read(record).and_then(|used| used.form) == Some(form())
                && now.0.abs_diff(record.at.0) <= REPEAT_MS
        };

        let why = match USED_LINKS.item(&tokens.items, &self.nonce) {
            Some(record) if is_repeated(record) => return Ok(()),
            Some(_) => "this link has already been used",
            None if self.kind == Kind::SignIn || self.is_latest_invitation(&tokens) => {
                return Ok(());
            }
            None => "this invitation was cancelled, or replaced by a newer one or a password",
        };
        Err(Error::new(ErrorKind::Expired, why))
    }

    fn is_latest_invitation(&self, tokens: &Tokens) -> bool {
        let issued = tokens.as_issued(&self.token);
        let latest = issued.and_then(|it| invitations::latest(&tokens.items, &it));
        latest.is_some_and(|it| it.nonce == self.nonce)
    }

    /// Uses the link up, and returns the token of the new session.
    pub async fn redeem(self, service: &Service) -> Result<Token, Error> {
        let token = for_browsers(&service.handle, self.token.clone()).await;
        let handle = &service.handle;
        let _lock = service.editing.lock().await;
        self.reject_ended(handle)?;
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

/// The next use of a link repeats the deletions that fail.
async fn delete_expired(handle: &Arc<NodeHandle>) {
    let items = handle.items_owned();
    let now = handle.clock().wall();
    let is_expired = |item: &StoredItem| {
        let used = USED_LINKS.read(item);
        used.is_none_or(|it| it.expiry < now.0 - SKEW_MS)
    };
    let expired = USED_LINKS.items(&items).filter(|(_, it)| is_expired(it));
    let nonces = Vec::from_iter(expired.map(|(nonce, _)| Arc::clone(nonce)));
    USED_LINKS.discard(handle, nonces).await;
}
