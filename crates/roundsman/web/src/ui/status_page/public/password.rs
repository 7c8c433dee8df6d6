//! The password of a page: its form, its cookie, and HTTP Basic for feed readers.
//!
//! The cookie is `EXPIRY.TAG`, where the tag is an HMAC of the page's name, its password and the expiry.
//! It is therefore valid for one page, until the password changes. The key is random and replicated. If
//! the password were the key, forged cookies would test guesses without a limit.

use std::sync::{Mutex, PoisonError};

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use base::{Duration, Time};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use config_reader::Secret;
use cookie::{Cookie, SameSite};
use maud::html;
use ring::hmac;
use service::access::page_keys;
use service::status_pages::topic::Topic;

use super::{frame, link_base, visit};
use crate::caller::cookies::cookies;
use crate::problem::Problem;
use crate::state::AppState;
use crate::ui::Form;
use crate::ui::common::{assets, history};

const LIFETIME_MS: i64 = 30 * 86_400_000;
/// How far the clock of the node that issued a cookie may be ahead.
const SKEW_MS: i64 = 86_400_000;
/// A page accepts this many wrong passwords at once, and then one per [`ATTEMPT_EVERY`].
const ATTEMPTS_AT_ONCE: u32 = 20;
const ATTEMPT_EVERY: Duration = Duration::from_secs(3);
const RETRY_AFTER: &str = "3";

/// The time at which all wrong passwords for a page are forgotten. Behind a proxy all visitors have one
/// address, so they share the limit.
#[derive(Debug, Default)]
pub(super) struct Attempts(Mutex<Time>);

pub(super) struct Lock<'a> {
    pub(super) app: &'a AppState,
    pub(super) page: &'a StatusPage,
    pub(super) password: &'a Secret,
    pub(super) attempts: &'a Attempts,
}

impl Lock<'_> {
    /// Beyond the limit the right password is refused too, or guessing could go on.
    fn check(&self, given: &[u8]) -> Result<(), Problem> {
        let now = self.app.handle.clock().now();
        let mut clear_at = (self.attempts.0.lock()).unwrap_or_else(PoisonError::into_inner);
        let next = now.max(*clear_at) + ATTEMPT_EVERY;
        if next.since(now) > ATTEMPT_EVERY * ATTEMPTS_AT_ONCE {
            let detail = "too many wrong passwords were entered; try again in a few seconds";
            let problem = Problem::new(StatusCode::TOO_MANY_REQUESTS, detail);
            return Err(problem.with("retry-after", RETRY_AFTER));
        }
        // Tags are compared in constant time, and have the same length whatever the password.
        let password = self.password.expose().as_bytes();
        let key = hmac::Key::new(hmac::HMAC_SHA256, password);
        hmac::verify(&key, given, hmac::sign(&key, password).as_ref()).map_err(|_| {
            *clear_at = next;
            Problem::new(StatusCode::UNAUTHORIZED, "the password is wrong")
        })
    }

    fn cookie_name(&self) -> String {
        format!("roundsman_page_{}", self.page.id())
    }

    fn claim(&self, expiry: i64) -> Vec<u8> {
        format!("{}\0{expiry}\0{}", self.page.id(), self.password.expose()).into_bytes()
    }

    fn keys(&self) -> Vec<hmac::Key> {
        page_keys::all(&self.app.handle)
    }

    pub(super) fn has_cookie(&self, headers: &HeaderMap) -> bool {
        let name = self.cookie_name();
        let keys = self.keys();
        let now = self.app.handle.clock().wall();
        let time_left = |value: &str| {
            let (expiry, tag) = value.split_once('.')?;
            let expiry = expiry.parse().ok()?;
            let tag = URL_SAFE_NO_PAD.decode(tag).ok()?;
            let is_signer = |key| hmac::verify(key, &self.claim(expiry), &tag).is_ok();
            keys.iter()
                .any(is_signer)
                .then(|| expiry.saturating_sub(now.0))
        };
        let own = cookies(headers).filter(|it| it.0 == name);
        own.filter_map(|it| time_left(it.1))
            .any(|left| (1..=LIFETIME_MS + SKEW_MS).contains(&left))
    }

    /// Without `Path`, the cookie belongs to the folder of the form's URL, as the browser sees it. That is
    /// the page, at whichever address a proxy publishes it.
    fn new_cookie(&self, key: &hmac::Key, headers: &HeaderMap) -> String {
        let expiry = self.app.handle.clock().wall().0 + LIFETIME_MS;
        let tag = URL_SAFE_NO_PAD.encode(hmac::sign(key, &self.claim(expiry)));
        // A proxy may terminate TLS, so the browser's own view of the scheme comes first.
        let is_https = match headers.get(header::ORIGIN) {
            Some(origin) => origin.as_bytes().starts_with(b"https://"),
            None => self.app.handle.settings().secured.is_some(),
        };
        // Browsers keep only a partitioned cookie for a frame in another site.
        let is_framed = is_https && !self.page.embed.is_empty();
        Cookie::build((self.cookie_name(), format!("{expiry}.{tag}")))
            .max_age(cookie::time::Duration::milliseconds(LIFETIME_MS))
            .http_only(true)
            .secure(is_https)
            .same_site(if is_framed {
                SameSite::None
            } else {
                SameSite::Lax
            })
            .partitioned(is_framed)
            .to_string()
    }

    /// The refusal, unless the request has the password as Basic credentials with any user name.
    pub(super) fn check_basic(&self, headers: &HeaderMap) -> Option<Response> {
        let problem = match basic_password(headers) {
            Some(given) => self.check(&given).err()?,
            None => Problem::new(StatusCode::UNAUTHORIZED, "this page requires its password"),
        };
        let challenge = format!("Basic realm=\"{}\", charset=\"UTF-8\"", self.page.id());
        Some(([(header::WWW_AUTHENTICATE, challenge)], problem).into_response())
    }

    pub(super) async fn submit(&self, request: Request, topic: &Topic) -> Response {
        let (parts, body) = request.into_parts();
        let body = Form::read_body(body).await;
        let checked = body.and_then(|it| self.check(Form::parse(&it).raw("password").as_bytes()));
        if let Err(problem) = checked {
            return self.form(true, topic, Some(&problem));
        }
        let key = page_keys::for_signing(&self.app.handle).await;
        let cookie = [(header::SET_COOKIE, self.new_cookie(&key, &parts.headers))];
        (cookie, Redirect::to(&format!("./{}", topic.link()))).into_response()
    }

    /// The document that asks for the password. It omits the title, which may name a customer.
    pub(super) fn form(
        &self,
        has_slash: bool,
        topic: &Topic,
        problem: Option<&Problem>,
    ) -> Response {
        let base = link_base(self.page, has_slash);
        let strings = &self.page.strings;
        let address = format!("{base}/{}", topic.link());
        let error = problem.map(|it| match it.status() {
            StatusCode::TOO_MANY_REQUESTS => strings.get(Text::TooManyAttempts),
            _ => strings.get(Text::WrongPassword),
        });

        let content = html! {
            main {
                form.locked method="post" action=(address) {
                    h1 { label for="password" { (strings.get(Text::Password)) } }
                    input #password name="password" type="password" autocomplete="current-password"
                        aria-describedby="password-notes" aria-invalid=[error.map(|_| "true")] autofocus;
                    p #password-notes { (error.unwrap_or_default()) }
                    button.primary { (strings.get(Text::ShowStatus)) }
                }
                @if problem.is_some() { (history::address(&address, StatusCode::UNAUTHORIZED)) }
            }
        };
        let head = html! {
            title { (strings.get(Text::ShowStatus)) }
            meta name="robots" content="noindex";
            link rel="icon" href={ (base) (assets::ICON.path()) };
            @if problem.is_some() { script defer src={ (base) (assets::CLOCK.path()) } {} }
        };

        let body = frame::document(self.page, &base, &head, &content).into_string();
        // Status 401 requires a challenge, but with Basic the browser would show its own dialog.
        let challenge = ("www-authenticate", "Form");
        let headers = AppendHeaders([problem.and_then(Problem::header).unwrap_or(challenge)]);
        let status = problem.map_or(StatusCode::UNAUTHORIZED, Problem::status);
        (status, headers, visit::html(self.page, body.into())).into_response()
    }
}

fn basic_password(headers: &HeaderMap) -> Option<Vec<u8>> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = value.split_once(' ')?;
    let mut credentials = STANDARD.decode(encoded.trim()).ok()?;
    let colon = credentials.iter().position(|byte| *byte == b':')?;
    (scheme.eq_ignore_ascii_case("basic")).then(|| credentials.split_off(colon + 1))
}
