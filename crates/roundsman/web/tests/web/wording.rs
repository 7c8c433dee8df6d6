//! The plain words for failures, and the search for them.

use health::{Phase, Reason, State};
use roundsman_web as web;
use service::targets::wording::describe;

use crate::fake;
use crate::schema::{assert_text, get};

#[tokio::test]
async fn a_search_finds_the_shown_words_and_the_stored_error() {
    let handle = fake::handle(vec![fake::row(0, "shop"), fake::row(2, "blog")]);
    fake::change(&handle, "shop", State::Down, Reason::Status(502));
    let router = web::router(handle);

    for text in ["bad+gateway", "%22502+Bad+Gateway%22", "%22status+502%22"] {
        let page = get(&router, &format!("/?q={text}")).await.text;
        assert_text(&page, &["data-key=\"shop\""], &["data-key=\"blog\""]);
    }
}

#[test]
fn a_timeout_blames_no_server_because_a_command_has_the_same_reason() {
    let words = describe(Reason::Timeout(Phase::Processing), None);
    assert_eq!(words.as_deref(), Some("No response in time"));
}
