//! What an outage leads to: acknowledgement, notice and internal note.

use base::Wall;
use health::{ApiItem, ItemId, OpenRow, Reason, Source, State, Status};
use serde_json::json;

use crate::fake;
use crate::maintenance::submit;
use crate::schema::{assert_text, call, put, visit};
use crate::user::{User, between, node, page_for};

const DOWN: &str = "/targets/login-eu-0001";

#[tokio::test]
async fn a_down_target_offers_acknowledge_first_and_a_notice_if_it_is_public() {
    let (handle, router) = node(|_| {});
    let ada = User::sign_in(&router, "ada-token").await;
    let page = ada.get(DOWN).await.text;
    let actions = between(&page, "aria-label=\"Actions\"", "</section>");
    assert_text(
        between(actions, "<button", ">"),
        &["primary", "acknowledge"],
        &[],
    );
    assert_text(
        between(actions, ">More<", "</details>"),
        &[">Clone</a>"],
        &[],
    );
    assert_text(&page, &[], &["Tell customers"]);

    fake::label(&handle, "login-eu-0001", "status_page", "Sign-in");
    fake::label(&handle, "shop-eu-0000", "status_page", "Shop");
    let link = "/notices?target=login-eu-0001";
    let page = ada.get(DOWN).await.text;
    let above_chart = between(&page, "aria-label=\"Actions\"", "id=\"response\"");
    assert_text(above_chart, &[link, ">Tell customers<"], &[]);
    submit(
        &ada,
        link,
        &[("text", "We know."), ("state", "investigating")],
    )
    .await;
    let notices = call(&router, "GET", "/v1/notices", "").await.json();
    assert_eq!(notices["items"][0]["services"], json!(["Sign-in"]));
    let page = ada.get("/incidents").await.text;
    assert_text(
        between(&page, "id=\"ongoing\"", "</section>"),
        &["Sign-in is unavailable", "href=\"/notices/"],
        &[],
    );
}

#[tokio::test]
async fn a_note_is_shown_only_to_signed_in_users_and_is_not_overwritten_unseen() {
    let router = node(|_| {}).1;
    let otto = User::sign_in(&router, "otto-token").await;
    let page = otto.get(DOWN).await.text;
    let link = between(&page, "class=\"button note\" href=\"", "\"");
    let reply = submit(&otto, link, &[("text", "<b>disk full")]).await;
    assert!(reply.header("location").starts_with(DOWN));
    for path in [DOWN, "/incidents"] {
        let page = page_for(&router, "rita-token", path).await;
        assert_text(&page, &["&lt;b&gt;disk full", "by otto"], &["Edit note"]);
    }
    for path in [DOWN, "/incidents", "/v1/incidents", "/"] {
        assert_text(&visit(&router, path).await.text, &[], &["disk full"]);
    }
    let stale = submit(&otto, link, &[("text", "mine"), ("revision", "")]).await;
    assert_eq!(stale.status, 409);
    assert_text(&stale.text, &["disk full", "mine</textarea>"], &[]);

    let list = async || call(&router, "GET", "/v1/incidents", "").await.json()["items"].take();
    let items = list().await;
    assert!(
        items[0]["note"]["text"] == "<b>disk full" && items[1]["note"].is_null(),
        "{items}"
    );
    let path = format!("/v1/incidents/{}/note", items[0]["id"].as_str().unwrap());
    let long = json!({ "text": "ä".repeat(2_001) });
    put(&router, &path, &long)
        .await
        .assert_is(422, "limit: 2,000");
    assert_eq!(
        put(&router, &path, &json!({ "text": "" })).await.status,
        204
    );
    assert!(list().await[0]["note"].is_null());
    // The second is the ID of an incident that never happened.
    for id in ["x", "WzEsImEiLG51bGxd"] {
        let path = format!("/v1/incidents/{id}/note");
        assert_eq!(
            put(&router, &path, &json!({ "text": "a" })).await.status,
            404
        );
    }
}

#[tokio::test]
async fn the_oldest_note_gives_way_at_the_limit() {
    let (handle, router) = node(|_| {});
    for number in 0..1_000 {
        let (section, name) = ("notes".into(), format!("n{number}").into());
        let item = ApiItem {
            at: Wall(1_000 - number),
            ..ApiItem::default()
        };
        let items = handle.items().with(ItemId { section, name }, Some(&item));
        handle.publish_items(items.into());
    }
    // Only the target's status knows of the second incident, as if an older release had declared it.
    let list = call(&router, "GET", "/v1/incidents?target=login-eu-0001", "")
        .await
        .json();
    let path = format!(
        "/v1/incidents/{}/note",
        list["items"][1]["id"].as_str().unwrap()
    );
    assert_eq!(
        put(&router, &path, &json!({ "text": "a" })).await.status,
        204
    );
    let items = handle.items();
    assert!(items.section("notes").count() == 1_000 && items.get("notes", "n999").is_none());
}

#[tokio::test]
async fn a_note_stays_with_an_incident_whose_start_moves_back_and_not_with_the_next() {
    let now = fake::handle(Vec::new()).clock().wall();
    let down_for = |seconds: i64| {
        let (row, at) = (fake::row(0, "shop"), Wall(now.0 - seconds * 1_000));
        let status = Status::new(Wall(0)).changed(State::Down, at, Reason::Refused, None, 1);
        let row = OpenRow::new(row.slot, row.definition, (Source::Api, false), status, None);
        let handle = fake::handle(vec![row]);
        (roundsman_web::router(handle.clone()), handle)
    };
    let newest = async |router: &axum::Router| {
        call(router, "GET", "/v1/incidents", "").await.json()["items"][0].take()
    };
    let write = async |router: &axum::Router, text: &str| {
        let path = format!(
            "/v1/incidents/{}/note",
            newest(router).await["id"].as_str().unwrap()
        );
        assert_eq!(
            put(router, &path, &json!({ "text": text })).await.status,
            204
        );
    };
    let (router, first) = down_for(60);
    write(&router, "disk full").await;
    for (seconds, note) in [(90, json!("disk full")), (30, json!(null))] {
        let (router, handle) = down_for(seconds);
        handle.publish_items(first.items_owned());
        assert_eq!(newest(&router).await["note"]["text"], note);
        write(&router, "").await;
        assert!(newest(&router).await["note"].is_null());
    }
}

#[tokio::test]
async fn a_mistyped_target_links_to_the_nearest_name() {
    let router = node(|_| {}).1;
    for path in ["/targets/", "/incidents?target="] {
        let page = visit(&router, &format!("{path}lgoin-eu-0001")).await.text;
        let link = between(&page, "Did you mean <a href=\"", "\"");
        assert_eq!(link, format!("{path}login-eu-0001"));
    }
}

#[tokio::test]
async fn the_link_in_a_message_acknowledges_exactly_the_listed_targets() {
    let (handle, router) = node(|_| {});
    let link = format!("/incidents?key={:016x}", fake::KEY);
    let sign_in = format!("/sign-in?next={}", net::text::encode_segment(&link));
    assert_text(&visit(&router, &link).await.text, &[&sign_in], &[]);
    let otto = User::sign_in(&router, "otto-token").await;
    let page = otto.get(&link).await.text;
    assert!(handle.alert_status().quiet.silences.is_empty());

    fake::change(&handle, "shop-eu-0000", State::Down, Reason::Refused);
    let listed = page.split('"').filter(|it| it.starts_with("alert:"));
    let fields = Vec::from_iter(listed.map(|it| (it, "on")));
    assert_eq!(
        otto.post("/incidents/acknowledge", &fields).await.status,
        303
    );
    assert_eq!(handle.alert_status().quiet.silences.len(), fields.len());
    otto.assert_sees(DOWN, "Acknowledged by <b>otto").await;
    otto.assert_sees("/targets/shop-eu-0000", "id=\"acknowledge\"")
        .await;
    for key in ["0000000000000001", "cut-off"] {
        otto.assert_sees(
            &format!("/incidents?key={key}"),
            "No open alert has the key",
        )
        .await;
    }
}

#[tokio::test]
async fn a_refused_acknowledgement_changes_nothing() {
    let (handle, router) = node(|_| {});
    for (body, status) in [
        (json!({}), 400),
        (json!({ "key": "abc" }), 400),
        (json!({ "key": "roundsman-0000000000000001" }), 404),
        (json!({ "names": ["login-eu-0001", "misspelt"] }), 404),
        (json!({ "names": ["shop-eu-0000"] }), 409),
    ] {
        let reply = call(&router, "POST", "/v1/ack", &body.to_string()).await;
        assert_eq!(reply.status, status, "{body}");
    }
    assert!(handle.alert_status().quiet.silences.is_empty());
}
