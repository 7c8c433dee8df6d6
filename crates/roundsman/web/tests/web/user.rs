//! A node with a token for each role, and a browser without JavaScript that uses it.

use std::sync::Arc;

use agent::handle::{NodeHandle, Settings};
use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use config::{ReadCredentials, Role, Token};
use config_reader::Secret;

use crate::fake::{self, TOKEN};
use crate::schema::{Reply, assert_text, execute};

/// Configures `api.token`, and the tokens `rita`, `otto` and `ada`, whose values are `NAME-token`.
pub(crate) fn configure(handle: &NodeHandle, change: impl FnOnce(&mut Settings)) {
    let named = [
        ("rita", Role::Read),
        ("otto", Role::Operate),
        ("ada", Role::Admin),
    ];
    let tokens = named.map(|(name, role)| Token {
        name: name.into(),
        role,
        secret: Secret::new(&format!("{name}-token")),
    });
    let mut settings = Settings {
        token: Some(Secret::new(TOKEN)),
        tokens: tokens.into(),
        opens_reads_by_default: true,
        retention_months: 25,
        ..Settings::default()
    };
    change(&mut settings);
    handle.publish_settings(Arc::new(settings));
}

/// Makes reading require the token `reader`, or the Basic credentials `ops:pass`.
pub(crate) fn private(settings: &mut Settings) {
    settings.readers = Some(ReadCredentials {
        token: Some(Secret::new("reader")),
        basic: Some(("ops".to_owned(), Secret::new("pass"))),
    });
}

/// A node with three targets and the tokens of [`configure`].
pub(crate) fn node(change: impl FnOnce(&mut Settings)) -> (Arc<NodeHandle>, Router) {
    let handle = fake::populated(3);
    configure(&handle, change);
    (Arc::clone(&handle), roundsman_web::router(handle))
}

#[derive(Clone)]
pub(crate) struct User {
    pub(crate) router: Router,
    pub(crate) cookie: String,
    pub(crate) form_token: String,
}

impl User {
    pub(crate) fn anonymous(router: &Router) -> Self {
        Self {
            router: router.clone(),
            cookie: String::new(),
            form_token: String::new(),
        }
    }

    pub(crate) async fn sign_in(router: &Router, token: &str) -> Self {
        let mut user = Self::anonymous(router);
        let reply = user.post("/sign-in", &[("token", token)]).await;
        assert_eq!(reply.status, StatusCode::SEE_OTHER, "{}", reply.text);
        user.cookie = between(reply.header("set-cookie"), "", ";").to_owned();
        let page = user.get("/").await.text;
        user.form_token = between(&page, "name=\"form_token\" value=\"", "\"").to_owned();
        user
    }

    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, &[], &[]).await
    }

    pub(crate) async fn assert_sees(&self, path: &str, part: &str) {
        assert_text(&self.get(path).await.text, &[part], &[]);
    }

    pub(crate) async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Reply {
        self.send("POST", path, &[], fields).await
    }

    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        fields: &[(&str, &str)],
    ) -> Reply {
        let body = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("form_token", &self.form_token)
            .extend_pairs(fields)
            .finish();
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "node:7717")
            .header("accept", "text/html")
            .header("cookie", self.cookie.as_bytes());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(body)).expect("a request");
        execute(&self.router, request).await
    }
}

/// The page at `path`, after signing in with `token`.
pub(crate) async fn page_for(router: &Router, token: &str, path: &str) -> String {
    let user = User::sign_in(router, token).await;
    user.get(path).await.text
}

/// The text from the first `start` to the next `end`.
pub(crate) fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|it| it.1.split_once(end));
    found.unwrap_or_else(|| panic!("no {start} in {text}")).0
}
