//! The notifications that a target's form ticks.

use agent::handle::NodeHandle;

use super::{Filled, admin};
use crate::browser::{browser, runtime, serve};
use crate::user::{User, between};

async fn add_sink(user: &User, name: &str, fields: &[(&str, &str)]) {
    let form = Filled::open(user, "/notifications/new?kind=slack", "slack").await;
    let form = form.with(&[("name", name), ("url", "http://127.0.0.1:9/")]);
    assert_eq!(form.with(fields).send(user).await.status, 303);
}

async fn add_target(user: &User, path: &str, fields: &[(&str, &str)]) {
    let form = Filled::open(user, path, "/new-target").await;
    let form = form.with(&[("address", "127.0.0.1:9")]);
    assert_eq!(form.with(fields).send(user).await.status, 303);
}

fn ticks(handle: &NodeHandle, target: &str) -> String {
    let view = handle.view();
    let row = view.get(target).expect("the target exists");
    row.definition().notify().join(" ")
}

#[tokio::test]
async fn new_targets_get_the_default_and_clones_keep_their_own_ticks() {
    let (handle, user) = admin().await;
    add_sink(&user, "phone", &[("scope", "only"), ("default", "on")]).await;
    add_sink(&user, "<chat>", &[("scope", "only")]).await;
    add_target(
        &user,
        "/new-target",
        &[("name", "wiki"), ("notify:<chat>", "on")],
    )
    .await;
    assert_eq!(ticks(&handle, "wiki"), "<chat> phone");

    let mut edit = Filled::open(&user, "/targets/wiki/edit", "/edit").await;
    edit.values.remove("notify:phone");
    assert_eq!(edit.send(&user).await.status, 303);
    add_target(&user, "/new-target?clone=wiki", &[("name", "copy")]).await;
    assert_eq!(ticks(&handle, "copy"), "<chat>");

    let pasted = [
        ("list", "name,address\npasted,127.0.0.1:8"),
        ("action", "add"),
    ];
    user.post("/new-targets", &pasted).await;
    assert_eq!(ticks(&handle, "pasted"), "phone");
}

#[tokio::test]
async fn a_filter_shows_as_a_tick_with_its_rule_and_the_list_marks_what_nobody_hears_of() {
    let (_, user) = admin().await;
    add_target(
        &user,
        "/new-target",
        &[("name", "primary"), ("group", "db")],
    )
    .await;
    add_sink(&user, "dba", &[("scope", "only"), ("group:db", "on")]).await;
    add_target(&user, "/new-target", &[("name", "printer")]).await;
    let form = user.get("/targets/primary/edit").await.text;
    let tick = between(&form, "name=\"notify:dba\"", "</label>");
    assert!(
        tick.contains("checked disabled") && tick.contains("group=db"),
        "{tick}"
    );

    let is_marked = async |name: &str| {
        let list = user.get(&format!("/?q={name}")).await.text;
        between(&list, &format!("data-key=\"{name}\""), "</tr>").contains("notifies nobody")
    };
    assert!(is_marked("printer").await);
    assert!(!is_marked("primary").await);

    let page = user
        .post("/selection/change", &[("target:printer", "on")])
        .await;
    let change = Filled::of(&page.text, "/change").with(&[("tick:dba", "on")]);
    assert_eq!(change.send(&user).await.status, 303);
    assert!(!is_marked("printer").await);
}

#[tokio::test]
async fn a_target_that_is_restored_before_its_sink_keeps_the_tick() {
    let (handle, user) = admin().await;
    add_sink(&user, "phone", &[("scope", "only"), ("default", "on")]).await;
    add_target(&user, "/new-target", &[("name", "wiki")]).await;
    for path in ["/notifications/phone/delete", "/targets/wiki/delete"] {
        let form = Filled::open(&user, path, "/delete").await;
        assert_eq!(form.send(&user).await.status, 303);
    }
    let list = user.get("/").await.text;
    let id = between(between(&list, "id=\"undo\"", ">"), "value=\"", "\"");
    user.post("/-/changes/undo", &[("id", id)]).await;
    assert_eq!(ticks(&handle, "wiki"), "phone");
}

#[test]
fn saving_in_a_browser_does_not_turn_a_rule_into_a_tick() {
    let Some(mut browser) = browser() else { return };
    let handle = runtime().block_on(async {
        let (handle, user) = admin().await;
        add_sink(&user, "everything", &[]).await;
        add_target(
            &user,
            "/new-target",
            &[("name", "primary"), ("group", "db")],
        )
        .await;
        add_sink(&user, "dba", &[("scope", "only"), ("group:db", "on")]).await;
        handle
    });
    browser.open(&format!(
        "http://{}/sign-in",
        serve(std::sync::Arc::clone(&handle))
    ));
    browser.fill("#token", "ada-token");
    browser.follow("#use-token");
    browser.follow("#add");
    browser.fill("#address", "127.0.0.1:9");
    browser.until_text("#kind", "Automatic: ");
    browser.fill("#name", "wiki");
    browser.follow("#save");
    assert_eq!(ticks(&handle, "wiki"), "");

    // A target that leaves the group can keep its notification in the same edit.
    browser.eval("location = '/targets/primary/edit'");
    browser.until("location.pathname.endsWith('/edit') && document.readyState === 'complete'");
    browser.fill("#group", "web");
    browser.click("[name='notify:dba']");
    browser.follow("#save");
    assert_eq!(ticks(&handle, "primary"), "dba");
}
