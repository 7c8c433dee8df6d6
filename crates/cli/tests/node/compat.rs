//! A cluster refuses the settings that one of its members could not read.

use testkit::free_address;

use crate::cluster::member;
use crate::support::assert_has;
use crate::support::client::{TOKEN, list};

#[test]
fn a_sink_with_hours_is_refused_until_the_older_member_is_gone() {
    let addresses = [free_address(), free_address()];
    let mut old = member(
        &[],
        &["--wire-version", "5"],
        "old",
        addresses[1],
        &addresses,
        "",
    );
    let mut new = member(&[], &[], "new", addresses[0], &addresses, "");
    old.spawn();
    new.spawn();
    new.wait_ready();
    new.wait("both are alive", || new.members_in("alive").len() == 2);
    let refusal = "'hours' of sink 'chat' is not supported by node 'old'";

    let with_hours = r#"{"webhook": "http://127.0.0.1:1/", "hours": "mon-fri 09:00-17:00"}"#;
    let problem = new.send("PUT", "/v1/sinks/chat", with_hours);
    assert!(
        problem.status == 409 && problem.text.contains(refusal),
        "{problem:?}"
    );

    let with_filter =
        r#"{"webhook": {"url": "http://127.0.0.1:1/", "body": {"a": "{{ title | urlencode }}"}}}"#;
    let problem = new.send("PUT", "/v1/sinks/chat", with_filter);
    assert!(
        problem.status == 409 && problem.text.contains("'urlencode' of sink 'chat'"),
        "{problem:?}"
    );

    new.write_config(
        "alerts: [{ name: chat, webhook: 'http://127.0.0.1:1/', hours: 'mon-fri 09:00-17:00' }]",
    );
    let problem = new.send("POST", "/-/reload", "");
    assert!(
        problem.status == 422 && problem.text.contains(refusal),
        "{problem:?}"
    );

    old.kill();
    new.wait("the member is forgotten", || {
        new.post("/v1/members/old/forget") == Some(202)
    });
    new.wait("the file is accepted", || {
        new.send("POST", "/-/reload", "").status == 202
    });
}

#[test]
fn choosing_sinks_on_a_target_is_refused_while_a_member_would_ignore_it() {
    let addresses = [free_address(), free_address()];
    let mut old = member(
        &[],
        &["--wire-version", "6"],
        "old",
        addresses[1],
        &addresses,
        "",
    );
    let sink = "alerts: [{ name: chat, webhook: 'http://127.0.0.1:1/' }]";
    let mut new = member(&[], &[], "new", addresses[0], &addresses, sink);
    old.spawn();
    new.boot();
    new.wait("both are alive", || new.members_in("alive").len() == 2);
    new.wait_shows("/v1/sinks", "chat");
    new.write_config("defaults: { notify: [] }\ndiscover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp }]");
    let problem = new.send("POST", "/-/reload", "");
    assert!(
        problem.text.contains("source 'vms' is not supported"),
        "{problem:?}"
    );
    for (path, body) in [
        ("/v1/targets/job", r#"{"push": "1d", "notify": "chat"}"#),
        (
            "/v1/sinks/a",
            r#"{"webhook": "http://127.0.0.1:1/", "match": "none"}"#,
        ),
        (
            "/v1/sinks/b",
            r#"{"webhook": "http://127.0.0.1:1/", "default": true}"#,
        ),
    ] {
        let problem = new.send("PUT", path, body);
        assert!(
            problem.text.contains("not supported by node 'old'"),
            "{problem:?}"
        );
    }
}

#[test]
fn a_retry_interval_is_refused_until_the_older_member_is_upgraded() {
    const TARGET: &str = r#"{"tcp": "127.0.0.1:1", "retry_interval": "1s"}"#;
    const FILE: &str =
        "defaults: { retry_interval: 1s }\ntargets: [{ name: a, tcp: '127.0.0.1:1' }]";
    const SOURCE: &str = "name: vms, file_sd: { files: a.yml }, probe: tcp";

    let addresses = [free_address(), free_address()];
    let flags = ["--wire-version", "7"];
    let mut old = member(&[], &flags, "old", addresses[1], &addresses, "");
    let mut new = member(&[], &[], "new", addresses[0], &addresses, "");
    new.write_api_config(
        &format!("token: {TOKEN}, allow_targets: [127.0.0.1/32]"),
        "",
    );
    old.spawn();
    new.boot();
    new.wait("both are alive", || new.members_in("alive").len() == 2);

    let refusal = "'retry_interval' of target 'a' is not supported by node 'old'";
    assert_has(&new.send("PUT", "/v1/targets/a", TARGET).text, &[refusal]);
    let added = new.cli(&[
        "add",
        "127.0.0.1:1",
        "--name",
        "a",
        "--retry-interval",
        "1s",
    ]);
    assert_has(&added.err, &[refusal]);

    let of_source = "'retry_interval' of the discovery source 'vms' is not supported";
    let own = format!("discover: [{{ {SOURCE}, retry_interval: 1s }}]");
    let inherited = format!("defaults: {{ retry_interval: 1s }}\ndiscover: [{{ {SOURCE} }}]");
    let only_defaults = "defaults: { retry_interval: 1s }";
    for (file, expected) in [
        (FILE, refusal),
        (&own, of_source),
        (&inherited, of_source),
        (
            only_defaults,
            "'retry_interval' of 'defaults' is not supported",
        ),
    ] {
        new.write_config(file);
        assert_has(&new.send("POST", "/-/reload", "").text, &[expected]);
    }

    old.stop();
    let mut upgraded = member(&[], &[], "old", addresses[1], &addresses, "");
    upgraded.boot();
    new.write_config(FILE);
    new.wait("the file is accepted", || {
        new.send("POST", "/-/reload", "").status == 202
    });

    // The release of a member is replicated after it has joined. An acknowledged write then shows
    // that the release is on disk too.
    new.wait("the releases are known", || {
        let members = list(&new.get("/v1/members")["items"]);
        members[0]["version"] == members[1]["version"]
    });
    new.create("b", r#"{"tcp": "127.0.0.1:1"}"#);

    // After this restart, the node only remembers the other member.
    upgraded.kill();
    new.restart();
    new.wait_state("a", "down");
    assert_eq!(new.send("POST", "/-/reload", "").status, 202);
    assert!(!new.log().contains("member_too_old"), "{}", new.log());
}
