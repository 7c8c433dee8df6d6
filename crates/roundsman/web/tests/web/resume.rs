//! Resuming targets that have `paused: true`.

use crate::fake;
use crate::schema::{assert_text, send};
use crate::user::{User, node};

const FROM_API: &str = "shop-eu-0000";
const FROM_FILE: &str = "search-eu-0002";

#[tokio::test]
async fn only_an_admin_clears_the_key_on_the_page_and_in_the_list() {
    let (handle, router) = node(|_| {});
    let is_paused = || handle.view().get(FROM_API).unwrap().definition().paused;
    for (token, may_edit) in [("otto-token", false), ("ada-token", true)] {
        let user = User::sign_in(&router, token).await;
        for path in ["/targets/shop-eu-0000/resume", "/selection/resume"] {
            fake::redefine(&handle, FROM_API, |it| it.paused = true);
            let page = user.get("/targets/shop-eu-0000").await.text;
            assert_eq!(page.contains("id=\"resume\""), may_edit);
            let reply = user.post(path, &[("target:shop-eu-0000", "on")]).await;
            assert_eq!(is_paused(), !may_edit, "{path}: {}", reply.text);
            for text in [page, reply.text] {
                assert_eq!(text.contains("only the role admin"), !may_edit, "{path}");
            }
        }
    }
}

#[tokio::test]
async fn the_api_keeps_the_key_and_says_why() {
    let (handle, router) = node(|_| {});
    for name in [FROM_API, FROM_FILE] {
        fake::redefine(&handle, name, |it| it.paused = true);
    }
    for (body, why) in [
        (r#"{"targets": ["search-eu-0002"]}"#, "from the config file"),
        (r#"{"labels": {"group": "web"}}"#, "Resume on its page"),
        (r#"{"targets": ["shop-eu-0000"]}"#, "remove 'paused: true'"),
    ] {
        let reply = send(&router, "POST", "/v1/resume", body).await;
        assert_eq!(reply.status, 409);
        assert_text(&reply.text, &[why], &[]);
    }
}
