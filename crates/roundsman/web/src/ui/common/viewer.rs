//! The user of a request, and the pages and redirects that are built for that user.

use std::sync::{Arc, OnceLock};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use config::Role;
use config_reader::Remedy;
use health::Audience;
use maud::{Html, html};
use net::text::encode_segment;
use service::access::{people, sign};
use service::edits::{Author, Editor};
use service::random::random;

use super::config_advice::ConfigAdvice;
use super::layout::Frame;
use super::{banners, format, history};
use crate::caller::Caller;
use crate::compression;
use crate::problem::Problem;
use crate::state::AppState;
use crate::ui::{Form, respond};

/// An extractor. The middleware has already checked the route's role and the form token.
#[derive(Clone, Debug)]
pub(crate) struct Viewer {
    pub(crate) app: Arc<AppState>,
    pub(crate) caller: Caller,
    /// The path of the request, without the external prefix.
    pub(crate) path: String,
    query: Option<String>,
    /// Whether this browser has dismissed the offer to set a password.
    pub(super) has_dismissed_offer: bool,
    /// See [`Self::author`].
    author: OnceLock<String>,
    /// The ID of the forms on the page that is built.
    form_id: OnceLock<String>,
    /// The path and query of the request, if it is a form.
    posted: Option<String>,
    /// See [`Self::at`].
    own_address: Option<String>,
}

impl FromRequestParts<Arc<AppState>> for Viewer {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(
        parts: &mut Parts,
        app: &Arc<AppState>,
    ) -> Result<Self, Self::Rejection> {
        let caller = parts.extensions.get().cloned().unwrap_or_default();
        let viewer = Self::new(Arc::clone(app), caller, &parts.method, &parts.uri);
        Ok(Self {
            has_dismissed_offer: banners::is_offer_dismissed(&parts.headers),
            ..viewer
        })
    }
}

impl Viewer {
    pub(crate) fn new(app: Arc<AppState>, caller: Caller, method: &Method, uri: &Uri) -> Self {
        let posted = uri.path_and_query().filter(|_| method == Method::POST);
        Self {
            app,
            caller,
            path: uri.path().to_owned(),
            query: uri.query().map(String::from),
            has_dismissed_offer: false,
            author: OnceLock::new(),
            form_id: OnceLock::new(),
            posted: posted.map(|it| it.as_str().to_owned()),
            own_address: None,
        }
    }

    /// The same user, whose form belongs to the page at `address` although its own path does not say so.
    pub(crate) fn at(&self, address: String) -> Self {
        Self {
            own_address: Some(address),
            ..self.clone()
        }
    }

    /// Empty unless the page is the response to a form.
    fn history_entry(&self, status: StatusCode) -> Html {
        let nearest = || self.posted.as_deref().map(history::nearest_page);
        let page = self.own_address.as_deref().or_else(nearest);
        html! { @if let Some(page) = page { (history::address(page, status)) } }
    }

    pub(crate) fn may(&self, role: Role) -> bool {
        self.caller.may(role)
    }

    pub(crate) fn audience(&self) -> Audience {
        self.caller.audience()
    }

    /// The name of the person, or else of the token. It is unique, so it identifies the author of a write.
    pub(crate) fn author(&self) -> &str {
        let Some(token) = &self.caller.token else {
            return "";
        };
        self.author
            .get_or_init(|| people::name_of(&self.app.handle, token))
    }

    /// The address of the sign-in page, which then returns to this page.
    pub(crate) fn sign_in_link(&self) -> String {
        let query = self.query.as_deref().unwrap_or_default();
        if self.path == "/sign-in" && query.starts_with("next=") {
            return format!("/sign-in?{query}");
        }

        // The query of these pages may hold the code of a link.
        let is_signing_in = self.path.starts_with("/sign-in") || self.path == "/invitation";
        if is_signing_in || self.posted.is_some() {
            return "/sign-in".to_owned();
        }

        let next = match query {
            "" => self.path.clone(),
            query => format!("{}?{query}", self.path),
        };
        format!("/sign-in?next={}", encode_segment(&next))
    }

    pub(crate) fn as_author(&self) -> Author {
        self.caller.as_author(self.author().to_owned())
    }

    /// Waits for other edits to end.
    pub(crate) async fn edit(&self) -> Editor {
        Editor::begin(&self.app, self.as_author()).await
    }

    /// Identifies the settings that a form was opened with. It is keyed so that their secrets cannot be guessed.
    pub(crate) fn revision(&self, settings: &serde_json::Value) -> String {
        let token = self.caller.token.as_ref();
        let text = settings.to_string();
        token.map_or_else(String::new, |token| sign(token, "revision", &text))
    }

    /// A form that posts to the path `action`, with the session's form token and the ID that makes it take effect once.
    pub(crate) fn form(&self, action: &str, content: &Html) -> Html {
        let new_id = || format!("{:032x}", u128::from_be_bytes(random()));
        html! {
            form method="post" action=(action) {
                @if let Some(session) = &self.caller.session {
                    input type="hidden" name=(Form::TOKEN) value=(session.form_token());
                }
                input type="hidden" name=(Form::ID) value=(self.form_id.get_or_init(new_id));
                (content)
            }
        }
    }

    /// A page that the script keeps up to date. If it shows a secret, pass it to [`compression::forbid`].
    pub(crate) fn live_page(&self, title: &str, content: &Html, is_fragment: bool) -> Response {
        let frame = Frame {
            viewer: self,
            title,
            is_live: true,
        };
        let content = html! { (content) (self.history_entry(StatusCode::OK)) };
        compression::allow(respond(
            &self.app.handle,
            frame.render(&content, is_fragment),
        ))
    }

    /// A page that is never refreshed, such as a form. `title` is also its heading.
    pub(crate) fn page(&self, status: StatusCode, title: &str, content: &Html) -> Response {
        let frame = Frame {
            viewer: self,
            title,
            is_live: false,
        };
        let content =
            html! { section.sheet { h1 { (title) } (content) } (self.history_entry(status)) };
        let markup = frame.render(&content, false);
        (status, respond(&self.app.handle, markup)).into_response()
    }

    /// A page whose heading is the problem, and whose text is the advice and the remedy.
    pub(crate) fn error(&self, problem: impl Into<Problem>) -> Response {
        let problem = problem.into();
        let error = problem.diagnostic();
        let title = format::sentence(error.message.finding());
        let advice = error.message.advice();
        let content = html! {
            @if advice.is_some() || error.remedy.is_some() {
                p { @if let Some(advice) = advice { (format::sentence(advice)) } (self.steps(error.remedy)) }
            }
            p { a href="/" { "All targets" } }
        };
        self.page(problem.status(), title.trim_end_matches('.'), &content)
    }

    /// The last line of a paragraph that sends its reader to the config file.
    pub(crate) fn steps(&self, remedy: impl Into<Option<Remedy>>) -> Html {
        ConfigAdvice::new(&self.app.handle, &self.caller).show(remedy.into())
    }

    pub(crate) fn message(&self, status: StatusCode, title: &str, text: &str) -> Response {
        let content =
            html! { @if !text.is_empty() { p { (text) } } p { a href="/" { "All targets" } } };
        self.page(status, title, &content)
    }

    /// Redirects to `path` after a write, so that reloading the page does not repeat the write.
    pub(crate) fn redirect(&self, path: &str) -> Response {
        Redirect::to(&format!("{}{path}", self.app.handle.prefix())).into_response()
    }

    /// Responds to a button: goes on to the path `next`, or shows the error.
    pub(crate) fn finish<T>(&self, result: Result<T, impl Into<Problem>>, next: &str) -> Response {
        result.map_or_else(|problem| self.error(problem), |_| self.redirect(next))
    }

    /// Responds to a form: goes on to the path that `write` returns, or shows `page` with the input and its
    /// errors. `write` returns `None` if it has recorded errors in the form.
    pub(crate) async fn submit(
        &self,
        mut form: Form,
        write: impl AsyncFnOnce(&mut Form) -> Result<Option<String>, Problem>,
        page: impl FnOnce(&Form) -> Response,
    ) -> Response {
        match write(&mut form).await {
            Ok(Some(next)) => return self.redirect(&next),
            Ok(None) => {}
            Err(problem) => form.reject("", &problem),
        }
        page(&form)
    }
}
