//! The names of people, and their list on the Access page.

use config::Token;
use serde_json::json;

use super::{ANNA, ANNAS_TOKEN, FIRST, accepts, create_shared_person, create_token, invite, join};
use crate::schema::{assert_text, call, read};
use crate::user::{User, between, node, private};

#[tokio::test]
async fn a_person_signs_in_with_any_spelling_of_the_name_or_with_the_tokens_name() {
    let (_, router) = node(private);
    join(&router, ANNA).await;

    for name in [ANNA, " anna  MÜLLER ", "Anna Mu\u{308}ller", ANNAS_TOKEN] {
        assert!(accepts(&router, name, FIRST).await, "{name}");
    }
    assert!(!accepts(&router, "Anna", FIRST).await);
}

#[tokio::test]
async fn names_are_unique_and_their_tokens_stay_within_the_released_alphabet() {
    let (_, router) = node(private);
    create_token(&router, ANNAS_TOKEN).await;
    let longest = format!("{} x", "İ".repeat(62));

    for name in [
        ANNA,
        "Anna, Müller",
        "Seán O'Brien",
        "山田 太郎",
        "Ben",
        &longest,
    ] {
        assert_eq!(invite(&router, name).await.status, 200, "{name}");
    }
    for taken in [
        "ANNA mu\u{308}ller",
        "Anna-Müller",
        "ben",
        "Ada",
        "Owner",
        "Admin",
    ] {
        invite(&router, taken)
            .await
            .assert_is(409, "already in use");
    }
    for invalid in [
        "",
        "...",
        "sso:ann",
        "ada (ann)",
        "a\u{202e}b",
        &"a".repeat(65),
    ] {
        assert_eq!(invite(&router, invalid).await.status, 422, "{invalid}");
    }

    let namesake = json!({ "name": "BEN", "role": "read" }).to_string();
    assert_eq!(
        call(&router, "POST", "/v1/tokens", &namesake).await.status,
        409
    );

    let tokens = read(&router, "/v1/tokens").await;
    assert_text(
        &tokens.to_string(),
        &["\"anna-müller-2\"", "\"anna-müller-3\""],
        &[],
    );
    for token in tokens["items"].as_array().unwrap() {
        assert_eq!(Token::check_name(token["name"].as_str().unwrap()), Ok(()));
    }
}

#[tokio::test]
async fn access_lists_people_apart_from_api_tokens() {
    let (_, router) = node(private);
    let admin = User::sign_in(&router, "ada-token").await;

    let invitation = invite(&router, ANNA).await.text;
    assert_text(
        &invitation,
        &["Invitation for Anna Müller", "Copy link"],
        &["Copy token"],
    );
    let fields = [("name", "grafana")];
    assert_text(
        &admin.post("/access", &fields).await.text,
        &["Copy token"],
        &["Copy link"],
    );

    create_shared_person(&router, "ben").await;

    let page = admin.get("/access").await.text;
    let people = ["<b>Anna Müller</b>", "<b>ben</b>", "id=\"invite\""];
    let programs = ["<b>grafana</b>", "<b>otto</b>", "id=\"create-token\""];
    assert_text(
        between(&page, "<h2>People", "</section>"),
        &people,
        &programs,
    );
    assert_text(
        between(&page, "<h2>API tokens", "</section>"),
        &programs,
        &people,
    );
}

#[tokio::test]
async fn the_name_is_in_the_header_and_is_an_author_that_nobody_else_can_claim() {
    let (_, router) = node(private);
    let anna = join(&router, ANNA).await;
    let page = anna.get("/").await.text;
    assert_text(between(&page, "<header", "</header>"), &[ANNA], &[]);

    anna.post("/access", &[("name", "grafana")]).await;
    let changes = read(&router, "/v1/changes?search=grafana").await;
    assert_eq!(changes["items"][0]["by"], ANNA);

    let claim = json!({ "by": ANNA }).to_string();
    call(&router, "POST", "/v1/targets/login-eu-0001/ack", &claim).await;
    let silences = read(&router, "/api/v2/silences").await;
    assert_eq!(silences[0]["createdBy"], "admin (Anna Müller)");
}

#[tokio::test]
async fn a_name_with_an_invisible_character_is_refused() {
    let (_, router) = node(private);

    for name in ["Ben\u{34f}", "Ben\u{fe0f}", "\u{3164}"] {
        assert_eq!(invite(&router, name).await.status, 422, "{name:?}");
    }
}
