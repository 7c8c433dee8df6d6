//! Changing the group, the labels and the interval of the selected targets.

use probes::target::target_with_secrets;
use serde_json::json;

use crate::schema::{assert_text, put};
use crate::user::{User, between, node};

#[tokio::test]
async fn a_change_keeps_secrets_and_other_settings_and_names_the_targets_of_the_file() {
    let (handle, router) = node(|_| {});
    let target = json!({
        "title": "Till", "http": { "url": "https://u:s3cret@example.org/", "headers": { "X-Key": "k3y" } },
        "interval": "1m", "timeout": "20s", "group": "old", "labels": { "a": "1", "b": "2", "c": "3" },
    });
    put(&router, "/v1/targets/till", &target).await;
    let current = || target_with_secrets(&handle.view().get("till").unwrap().definition());
    let (ada, mut expected) = (User::sign_in(&router, "ada-token").await, current());
    let ticks = [("target:till", "on"), ("target:login-eu-0001", "on")];
    let form = ada.post("/selection/change", &ticks).await.text;
    assert_text(
        &form,
        &[
            "Change 1 target?",
            "defined in the config file",
            "login-eu-0001",
        ],
        &[],
    );
    let confirmed = [(
        "confirmed",
        between(&form, "name=\"confirmed\" value=\"", "\""),
    )];
    let change = async |fields: &[(&str, &str)]| {
        let fields = [&ticks[..], &confirmed[..], fields].concat();
        ada.post("/selection/change", &fields).await
    };
    for (fields, error) in [
        (&[][..], "All fields are empty"),
        (
            &[("interval", "often"), ("group", "new")],
            "Invalid duration",
        ),
        (&[("removed_labels", "a=1")], "only the names"),
        (
            &[("group", "new"), ("ungroup", "on")],
            "conflicts with the group",
        ),
    ] {
        change(fields).await.assert_is(422, error);
        assert_eq!(current(), expected);
    }
    let fields = [
        ("group", "new"),
        ("labels", "b=x, d=4"),
        ("removed_labels", "c"),
        ("interval", "15s"),
    ];
    assert_text(
        &change(&fields).await.text,
        &["Changed 1 target", "login-eu-0001"],
        &[],
    );
    (expected["group"], expected["labels"]) =
        (json!("new"), json!({ "a": "1", "b": "x", "d": "4" }));
    (expected["interval"], expected["timeout"]) = (json!("15s"), json!("15s"));
    assert_eq!(current(), expected);
    assert!(expected.to_string().contains("s3cret"));
    change(&[("ungroup", "on")]).await;
    expected.as_object_mut().unwrap().remove("group");
    assert_eq!(current(), expected);
}

#[tokio::test]
async fn a_job_gets_the_new_group_but_keeps_its_interval() {
    let (handle, router) = node(|_| {});
    let job = json!({ "push": { "every": "1d", "token": "t0ken" } });
    put(&router, "/v1/targets/backup", &job).await;
    let current = || target_with_secrets(&handle.view().get("backup").unwrap().definition());
    let mut expected = current();

    let ada = User::sign_in(&router, "ada-token").await;
    let tick = ("target:backup", "on");
    let form = ada.post("/selection/change", &[tick]).await.text;
    let confirmed = between(&form, "name=\"confirmed\" value=\"", "\"");
    let fields = [
        tick,
        ("confirmed", confirmed),
        ("group", "new"),
        ("interval", "10m"),
    ];
    ada.post("/selection/change", &fields).await;

    expected["group"] = json!("new");
    assert_eq!(current(), expected);
}
