//! What all forms share: they take effect once, survive a conflict, and leave no POST in the history.

mod choices;
mod conflicts;
mod defaults;
mod ticks;

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use health::{Reason, State};
use serde_json::json;

use crate::browser::{browser, serve};
use crate::fake;
use crate::schema::{Reply, assert_text, put};
use crate::user::{User, between, configure, node};

const SHOP: &str = "/targets/shop-eu-0000";

/// A form as a browser would submit it.
#[derive(Clone, Debug)]
struct Filled {
    action: String,
    values: BTreeMap<String, String>,
}

fn unescape(html: &str) -> String {
    let text = html.replace("&quot;", "\"").replace("&lt;", "<");
    text.replace("&gt;", ">").replace("&amp;", "&")
}

impl Filled {
    /// The first form in the main part of `page` whose action ends with `end`.
    fn of(page: &str, end: &str) -> Self {
        let mut forms = between(page, "<main", "</main>").split("<form method=\"post\" action=\"");
        let form = forms.find(|it| between(it, "", "\"").ends_with(end) && it.starts_with('/'));
        let form = between(
            form.unwrap_or_else(|| panic!("no form for {end} in {page}")),
            "",
            "</form>",
        );
        let (mut values, mut select) = (BTreeMap::new(), None);
        for element in form.split('<').skip(1) {
            let (tag, text) = element.split_once('>').expect("a tag");
            let attribute = |name| {
                let (_, rest) = tag.split_once(&format!(" {name}=\""))?;
                Some(unescape(between(rest, "", "\"")))
            };
            let is_tick = matches!(attribute("type").as_deref(), Some("checkbox" | "radio"));
            let (name, value) = match tag.split(' ').next() {
                Some("input")
                    if !is_tick || tag.contains(" checked") && !tag.contains(" disabled") =>
                {
                    let value = attribute("value").or_else(|| is_tick.then(|| "on".into()));
                    (attribute("name"), value)
                }
                Some("textarea") => (attribute("name"), text.get(1..).map(unescape)),
                Some("option") if tag.ends_with(" selected") => {
                    (select.clone(), attribute("value"))
                }
                Some("select") => {
                    select = attribute("name");
                    continue;
                }
                _ => continue,
            };
            values.extend(name.zip(value));
        }
        let action = unescape(between(form, "", "\""));
        Self { action, values }
    }

    async fn open(user: &User, path: &str, end: &str) -> Self {
        Self::of(&user.get(path).await.text, end)
    }

    fn with(&self, changes: &[(&str, &str)]) -> Self {
        let mut form = self.clone();
        let changes = changes.iter().map(|it| (it.0.to_owned(), it.1.to_owned()));
        form.values.extend(changes);
        form
    }

    async fn send(&self, user: &User) -> Reply {
        let values = self.values.iter().map(|it| (&**it.0, &**it.1));
        user.post(&self.action, &Vec::from_iter(values)).await
    }
}

async fn admin() -> (Arc<NodeHandle>, User) {
    let (handle, router) =
        node(|it| it.allow_targets = vec!["127.0.0.0/8".parse().expect("valid")]);
    (handle, User::sign_in(&router, "ada-token").await)
}

/// The same browser at a node that has the same store, but remembers nothing itself.
fn elsewhere(handle: &Arc<NodeHandle>, user: &User) -> User {
    User {
        router: roundsman_web::router(Arc::clone(handle)),
        ..user.clone()
    }
}

async fn notice(user: &User) -> Filled {
    let form = Filled::open(user, "/notices", "/notices").await;
    form.with(&[
        ("title", "Checkout fails"),
        ("text", "Soon."),
        ("state", "investigating"),
    ])
}

#[tokio::test]
async fn duplicates_get_the_first_outcome_on_any_node() {
    let (handle, user) = admin().await;
    let target = Filled::open(&user, "/new-target", "/new-target").await;
    let sink = Filled::open(&user, "/notifications/new?kind=slack", "slack").await;
    let silence = Filled::open(&user, SHOP, "/silence").await;
    for form in [
        target.with(&[("address", "127.0.0.1")]),
        sink.with(&[("url", "http://127.0.0.1:9/")]),
        silence.with(&[("duration", "1h")]),
        Filled::open(&user, "/maintenance/new", "/new").await,
        Filled::open(&user, &format!("{SHOP}/delete"), "/delete").await,
        notice(&user).await,
    ] {
        let (first, second) = tokio::join!(form.send(&user), form.send(&user));
        assert_eq!(first.status, 303, "{}", first.text);
        let other = form.send(&elsewhere(&handle, &user)).await;
        for reply in [second, form.send(&user).await, other] {
            assert_eq!(
                reply.header("location"),
                first.header("location"),
                "{form:?}"
            );
        }
    }
    let view = handle.view();
    assert_eq!((view.notices.len(), view.len()), (1, 3));
    assert_eq!(handle.alert_status().quiet.silences.len(), 1);
}

#[tokio::test]
async fn a_cancelled_request_takes_effect_once() {
    let (handle, user) = admin().await;
    let form = Filled::open(&user, "/new-target", "/new-target").await;
    let form = form.with(&[("address", "127.0.0.1")]);
    tokio::select! {
        biased;
        _ = form.send(&user) => panic!("the request was not cancelled"),
        () = std::future::ready(()) => {}
    }
    let saved = async {
        while handle.view().len() < 4 {
            tokio::task::yield_now().await;
        }
    };
    let limit = std::time::Duration::from_secs(60);
    tokio::time::timeout(limit, saved).await.unwrap();
    assert_eq!(
        form.send(&user).await.header("location"),
        "/targets/127.0.0.1"
    );
    assert_eq!(handle.view().len(), 4);
}

#[tokio::test]
async fn duplicates_on_separated_nodes_create_the_same_ids() {
    let ((one, user), (two, other)) = (admin().await, admin().await);
    let other = User {
        router: other.router,
        ..user.clone()
    };
    let both = async |form: Filled| {
        form.send(&other).await;
        form.send(&user).await.header("location").to_owned()
    };
    let path = both(notice(&user).await).await;
    both(
        Filled::open(&user, &path, &path)
            .await
            .with(&[("text", "Found.")]),
    )
    .await;
    both(
        Filled::open(&user, SHOP, "/silence")
            .await
            .with(&[("duration", "1h")]),
    )
    .await;
    let mut bulk = Filled::open(&user, "/", "/selection/pause").await;
    bulk.action = "/selection/silence".into();
    both(bulk.with(&[("all", "on"), ("duration", "1h")])).await;
    let ids = |handle: &NodeHandle| {
        let (view, alert_status) = (handle.view(), handle.alert_status());
        let notice = &view.notices[0];
        let updates = notice
            .updates()
            .iter()
            .map(|it| format!("{} {}", notice.id, it.id));
        Vec::from_iter(updates.chain(alert_status.quiet.silences.keys().map(ToString::to_string)))
    };
    assert_eq!((ids(&one).len(), ids(&one)), (4, ids(&two)));
}

#[tokio::test]
async fn a_secret_is_shown_again_only_by_its_node() {
    let (handle, user) = admin().await;
    let form = Filled::open(&user, "/access", "/access").await;
    let form = form.with(&[("person", "bob")]);
    let (first, second) = tokio::join!(form.send(&user), form.send(&user));
    first.assert_is(200, "Copy link");
    assert_eq!(first.text, second.text);
    let other = form.send(&elsewhere(&handle, &user)).await;
    other.assert_is(409, "already submitted");

    let (guest, code) = (
        User::anonymous(&user.router),
        between(&first.text, "?code=", "<"),
    );
    let accept = Filled::open(&guest, &format!("/invitation?code={code}"), "/invitation").await;
    let (first, second) = tokio::join!(accept.send(&guest), accept.send(&guest));
    assert!(first.status == 303 && first.header("set-cookie") == second.header("set-cookie"));
    let guest = elsewhere(&handle, &guest);
    assert_eq!(accept.send(&guest).await.status, 303);
    let stranger = accept.with(&[("form_id", "other")]);
    stranger
        .send(&guest)
        .await
        .assert_is(410, "already been used");
}

#[tokio::test]
async fn scripts_and_failures_can_be_repeated() {
    let (handle, user) = admin().await;
    let mut script = notice(&user).await;
    script.values.remove("form_id");
    script.send(&user).await;
    script.send(&user).await;
    assert_eq!(handle.view().notices.len(), 2);

    let form = Filled::open(&user, "/new-target", "/new-target").await;
    let child = form.with(&[("address", "127.0.0.1"), ("depends_on", "gate")]);
    assert_eq!(child.send(&user).await.status, 422);
    put(&user.router, "/v1/targets/gate", &json!({ "push": "1h" })).await;
    assert_eq!(child.send(&user).await.status, 303);
}

#[tokio::test]
async fn each_page_sends_one_test_notification() {
    let (_, user) = admin().await;
    let server = testkit::http::Server::start(|_| testkit::http::empty(200));
    let sink = Filled::open(&user, "/notifications/new?kind=slack", "slack").await;
    let sink = sink.with(&[("url", &server.url), ("action", "test")]);
    sink.send(&user).await;
    let page = sink.send(&user).await;
    page.assert_is(200, "was delivered");
    assert_eq!(server.requests().len(), 1);
    let again = Filled::of(&page.text, "slack").with(&[("action", "test")]);
    again.send(&user).await;
    assert_eq!(server.requests().len(), 2);
}

#[tokio::test]
async fn the_records_of_submissions_are_bounded() {
    let (handle, user) = admin().await;
    let form = Filled::open(&user, SHOP, "/silence").await;
    for number in 0..210 {
        let comment = format!("reason {number}");
        form.with(&[("duration", "1h"), ("comment", &comment)])
            .send(&user)
            .await;
    }
    assert_eq!(handle.items().section("submitted_forms").count(), 200);
}

#[tokio::test]
async fn the_response_to_a_form_names_a_page_that_exists() {
    let (_, user) = admin().await;
    for (path, page) in [
        ("/new-target", "/new-target"),
        (
            "/notifications/new?kind=mail",
            "/notifications/new?kind=mail",
        ),
        ("/notifications/gone/delete", "/notifications"),
        ("/targets/shop-eu-0000/silence", SHOP),
        ("/targets/gone/edit", "/"),
        ("/selection/delete", "/"),
        ("/maintenance/edit", "/maintenance/new"),
        ("/maintenance/delete", "/maintenance"),
        ("/notices/gone", "/notices"),
        ("/access/revoke", "/access"),
        ("/page", "/page"),
        ("/sign-in", "/sign-in"),
    ] {
        let reply = user.post(path, &[]).await;
        assert_eq!(
            between(&reply.text, "id=\"own-address\" href=\"", "\""),
            page,
            "{path}"
        );
        let shown = user.get(page).await;
        assert_eq!(shown.status, 200, "{page}");
        assert_text(&shown.text, &[], &["own-address"]);
    }
}

#[test]
fn a_browser_keeps_the_id_through_updates_and_never_resubmits() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(3);
    configure(&handle, |_| {});
    let url = format!("http://{}", serve(Arc::clone(&handle)));
    browser.set_screen(1400, 900, "light");
    browser.open(&format!("{url}/sign-in"));
    browser.fill("#token", "ada-token");
    browser.follow("#use-token");
    browser.open(&format!("{url}{SHOP}"));
    let ids = "[...new Set([...document.querySelectorAll('[name=form_id]')].map(it => it.value))]";
    let before = browser.eval(ids);
    fake::change(&handle, "shop-eu-0000", State::Down, Reason::Refused);
    browser.until("document.querySelector('#acknowledge')");
    assert_eq!(browser.eval(ids), before);

    // The response to a POST would show its error again, or a request to resubmit.
    let is_fresh = "!window.isOld && document.querySelector('#address') && !document.querySelector('.invalid')";
    browser.open(&format!("{url}/new-target"));
    browser.follow("#save");
    browser.until_text(".invalid", "Enter the address");
    browser.eval("window.isOld = true; setTimeout(() => location.reload())");
    browser.until(&format!("{is_fresh} && document.readyState === 'complete'"));
    browser.follow("#save");
    browser.fill("#address", "192.0.2.1");
    browser.follow("#save");
    browser.eval("setTimeout(() => history.back())");
    browser.until("location.pathname === '/new-target' && document.querySelector('#address')");
    assert_eq!(handle.view().len(), 4);

    // Back may restore the page with the ID of the first deletion.
    browser.open(&format!("{url}/targets/192.0.2.1/delete"));
    browser.follow("main button.danger");
    browser.follow("#undo");
    assert_eq!(handle.view().len(), 4);
    browser.eval("setTimeout(() => history.go(-2))");
    browser.until("location.pathname.endsWith('/delete') && document.readyState === 'complete'");
    browser.follow("main button.danger");
    assert_eq!(handle.view().len(), 3);
}
