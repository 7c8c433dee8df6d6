//! The retry interval in the forms, and the sentence that explains a target's timing.

use base::Duration;
use serde_json::json;

use super::{add, admin, errors, open, put, save, stored, submit};
use crate::user::{between, configure};

const RETRIED: [(&str, &str); 2] = [("interval", "60"), ("retry_interval", "5s")];
const SUMMARY: &str = "Alerts after about 40 s; ignores failures shorter than 10 s.";

#[tokio::test]
async fn the_summary_follows_the_timing_of_an_incomplete_form() {
    let (_handle, user) = admin().await;
    let cases: [(&[(&str, &str)], &str); 8] = [
        (&RETRIED, SUMMARY),
        (
            &[("settings", "{ tcp: x, interval: 1m, retry_interval: 5s }")],
            SUMMARY,
        ),
        (
            &[],
            "Alerts after about 25 s; ignores failures shorter than 20 s.",
        ),
        (
            &[("interval", "5m")],
            "Alerts after about 12.5 min; ignores failures shorter than 10 min.",
        ),
        (
            &[("fall", "1")],
            "Alerts after about 5 s, at the first failed check.",
        ),
        (
            &[("fall", "3 of 5")],
            "Alerts after about 25 s; ignores a single failure shorter than 20 s.",
        ),
        (&[("retry_interval", "1m")], ""),
        (&[("interval", "often")], ""),
    ];

    for (fields, expected) in cases {
        let fields = [fields, &[("action", "timing")]].concat();
        let reply = user.post("/new-target", &fields).await;
        assert_eq!(reply.json()["summary"], expected, "{fields:?}");
    }
}

#[tokio::test]
async fn a_retry_interval_is_saved_explained_shown_and_copied() {
    let (handle, user) = admin().await;
    let refused = add(&user, &[RETRIED[0], RETRIED[1], ("rise", "often")]).await;
    assert!(refused.text.contains(SUMMARY));

    add(&user, &RETRIED).await;
    let saved = stored(&handle).unwrap();
    assert_eq!(saved.retry_interval, Some(Duration::from_secs(5)));
    assert!(
        user.get("/targets/t")
            .await
            .text
            .contains("every 1m, retry after 5s")
    );
    assert!(user.get("/targets/t/edit").await.text.contains(SUMMARY));
    assert_eq!(
        open(&user, "/new-target?clone=t").await["retry_interval"],
        "5s"
    );

    let form = open(&user, "/targets/t/edit").await;
    let refused = save(&user, &form, &[("interval", "2s")]).await;
    assert_eq!(errors(&refused.text)[0].0, "retry_interval");

    save(&user, &form, &[("group", "web")]).await;
    assert_eq!(
        stored(&handle).unwrap().retry_interval,
        saved.retry_interval
    );
}

#[tokio::test]
async fn the_default_retry_interval_is_prefilled_and_does_not_hinder_a_heartbeat() {
    let (handle, user) = admin().await;
    let config = config::parse("config", "defaults: { retry_interval: 5s }", &|_| None).unwrap();
    configure(&handle, |settings| settings.defaults = config.defaults);
    let form = open(&user, "/new-target").await;
    assert_eq!(form["retry_interval"], "5s");

    let heartbeat = [("kind", "push"), ("every", "1d")];
    let saved = submit(&user, "/new-target", &form, &heartbeat).await;
    assert_eq!(saved.status, 303, "{:?}", errors(&saved.text));
}

#[tokio::test]
async fn changing_the_interval_of_a_selection_keeps_or_shortens_the_retry_interval() {
    let (handle, user) = admin().await;
    let target = json!({ "tcp": "192.0.2.1:1", "interval": "1m", "retry_interval": "5s" });
    put(&user, &target).await;

    for (interval, expected) in [("30s", 5), ("3s", 3)] {
        let tick = ("target:t", "on");
        let form = user.post("/selection/change", &[tick]).await.text;
        let confirmed = between(&form, "name=\"confirmed\" value=\"", "\"");
        let fields = [tick, ("confirmed", confirmed), ("interval", interval)];
        user.post("/selection/change", &fields).await;

        let changed = stored(&handle).unwrap();
        assert_eq!(changed.retry_interval, Some(Duration::from_secs(expected)));
    }
}
