//! Lists of resources, lost resources, backups and the deletion of groups.

use std::fs::File;

use serde_json::json;

use super::*;

impl TestGroup {
    /// Runs a subcommand in the test's folder without `--group`, and returns its exit code and output.
    fn operate(&self, arguments: &[&str], input: &str) -> (i32, String) {
        let path = self.folder.path().join("input");
        fs::write(&path, input).expect("a file");
        let mut command = program();
        command.args(arguments).args(["--registry", &self.registry]);
        command
            .env("REBALANSER_GROUP", "orders")
            .current_dir(self.folder.path());
        let output = command.stdin(File::open(path).expect("the file")).output();
        let Output {
            status,
            stdout,
            stderr,
        } = output.expect("the program");
        let text = String::from_utf8([stdout, stderr].concat()).expect("text");
        (status.code().expect("an exit code"), text)
    }

    #[track_caller]
    fn prints(&self, arguments: &[&str], input: &str, code: i32, part: &str) {
        let (actual, text) = self.operate(arguments, input);
        assert_eq!(actual, code, "{arguments:?}: {text}");
        assert_contains(&text, part);
    }

    fn weights(&self) -> Value {
        let status = self.status();
        let resources = status["resources"].as_array().expect("resources").iter();
        let weight = |it: &Value| {
            (
                it["name"].as_str().expect("a name").to_owned(),
                it["weight"].clone(),
            )
        };
        Value::Object(resources.map(weight).collect())
    }
}

#[test]
fn a_piped_list_may_have_comments_and_weights_but_no_columns() {
    let group = TestGroup::unopened();
    let list = "\u{feff}# queues\r\na\r\n\r\nb weight=3 # busy\r\nhost=c,port=1\r\n";
    group.prints(&["add", "-"], list, 0, "added 2 of 2");
    group.prints(
        &["add", "-"],
        "name,weight\nd,1\n",
        2,
        "line 1 (`name,weight`)",
    );
    assert_eq!(
        group.weights(),
        json!({ "a": 1, "b": 3, "host=c,port=1": 1 })
    );
    let list = "# queues\na\nname=\"b\" weight=3 # busy\nhost=c,port=1\n";
    group.prints(&["remove", "-"], list, 0, "removed 3 of 3");
    group.prints(&["remove", "-"], list, 0, "skipped 1 comment lines");
    group.succeeds(&["add", "# e", "f,1"]);
    group.prints(&["remove", "-"], "# e\nf,1\n", 0, "removed 2 of 2");
}

#[test]
fn a_repeated_removal_never_removes_another_resource() {
    let group = TestGroup::unopened();
    group.succeeds(&["add", "orders"]);
    for (name, code, part) in [
        ("orders #old", 0, "removed 0 of 1"),
        ("orders # old", 2, "write only the name"),
        ("orders weight=2", 2, "write only the name"),
    ] {
        group.succeeds(&["add", name]);
        group.prints(&["remove", "-"], name, 0, "removed 1 of 1");
        group.prints(&["remove", "-"], name, code, part);
        assert_eq!(group.weights(), json!({ "orders": 1 }));
    }
}

#[test]
fn lost_resources_are_shown_until_they_are_added_or_dismissed() {
    let mut group = TestGroup::new();
    group.add_list("a weight=3\nb\n");
    let _ann = group.worker("ann");
    group.wait_for_status("2 of them served");
    group.wipe_registry();
    group.wait_for_status("LOST");
    let status = group.status();
    let lost = json!([{ "name": "a", "weight": 3 }, { "name": "b", "weight": 1 }]);
    assert_eq!(
        (&status["lost"], &status["declared"]),
        (&lost, &json!(false))
    );
    assert_contains(&status["warnings"].to_string(), "add --lost");
    group.succeeds(&["remove", "b"]);
    assert_eq!(
        group.succeeds(&["add", "--lost"]),
        "added 1 lost resources\n"
    );
    assert_eq!(group.weights(), json!({ "a": 3 }));
    assert_eq!(group.status()["lost"], json!([]));

    group.wait_for_status("1 of them served");
    fs::rename(
        group.folder.path().join("empty"),
        group.folder.path().join("used"),
    )
    .unwrap();
    group.wipe_registry();
    group.wait_for_status("LOST");
    let warning = "includes 1 resources that the registry has lost";
    group.prints(&["backup", "file"], "", 0, warning);
    assert_eq!(
        group.succeeds(&["remove", "--lost"]),
        "dismissed 1 lost resources\n"
    );
    assert!(!group.succeeds(&["status"]).contains("--lost"));
    assert_eq!(group.weights(), json!({}));
    group.prints(&["restore", "file"], "", 0, "added 1 resources");
    assert_eq!(group.weights(), json!({ "a": 3 }));
}

#[test]
fn a_declared_resource_cannot_be_changed_and_is_served_once_its_start_is_acknowledged() {
    let group = TestGroup::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (_member, _events, work) = runtime.block_on(async {
        let library = rebalanser::Group::new(registry::open(&group.registry).unwrap(), "orders");
        let library = library.with_resources(rebalanser::ResourceList::new(["a"]).unwrap());
        let (member, mut events) = library.events(library.config()).unwrap();
        events.defer_acknowledgements();
        let Some(rebalanser::Event::Start(work)) = events.next().await else {
            panic!("no start");
        };
        (member, events, work)
    });
    let status = group.status();
    assert_eq!(status["declared"], true);
    assert_eq!(status["resources"][0]["served"], false);
    work.mark_started();
    group.wait_for_status("1 of them served\nthe members declare the list");
    for change in [
        &["add", "b"][..],
        &["add", "a", "--weight", "2"],
        &["remove", "a"],
    ] {
        group.prints(change, "", 2, "run --resources");
    }
}

#[test]
fn groups_are_listed_with_their_members_and_resources() {
    let group = TestGroup::with_resources(&["a", "b"]);
    let _ann = group.worker("ann");
    group.wait_for_status("2 of them served");

    let (_, listed) = group.operate(&["groups", "--json"], "");
    let summary = json!([{ "members": 1, "name": "orders", "resources": 2, "unserved": 0 }]);
    assert_eq!(listed.parse::<Value>().unwrap(), summary);
}

#[test]
fn a_backup_refuses_an_unknown_group_and_a_directory() {
    let group = TestGroup::with_resources(&["a", "b"]);
    group.prints(&["backup", "file"], "", 0, "saved 1 group");
    let backup = group.read("file");

    group.prints(
        &["backup", "file", "--group", "typo"],
        "",
        1,
        "no group typo",
    );
    group.prints(&["backup", "."], "", 1, "not a regular file");
    assert_eq!(group.read("file"), backup);
}

#[test]
fn a_backup_brings_a_group_back_to_members_that_have_rejoined_an_empty_log() {
    let mut group = TestGroup::with_resources(&["a", "b"]);
    let _ann = group.worker("ann");
    group.wait_for_status("2 of them served");
    group.prints(&["add", "--group", "other", "c"], "", 0, "added 1");
    group.prints(
        &["backup", "file"],
        "",
        0,
        "saved 2 groups with 3 resources",
    );
    let backup = group.read("file");

    group.wipe_registry();
    group.wait_for_status("LOST");
    group.prints(
        &["restore", "-"],
        &backup[..backup.len() / 2],
        2,
        "truncated",
    );
    let restore = [
        "restore",
        "file",
        "--group",
        "orders",
        "--min-token",
        "4000000000000000",
    ];
    group.prints(&restore, "", 0, "orders: added 2 resources");

    group.wait_for_lines("starts", 4);
    let starts = group.read("starts");
    assert!(
        starts
            .lines()
            .skip(2)
            .all(|line| line.contains(" 40000000000")),
        "{starts}"
    );
    assert_eq!(group.status()["lost"], json!([]));
    group.assert_no_overlaps();

    // Only the chosen group was restored.
    group.prints(&["delete-group", "other"], "", 1, "no such group");
}

#[test]
fn a_group_can_be_deleted_only_once_its_members_have_stopped() {
    let group = TestGroup::with_resources(&["a", "b"]);
    let mut ann = group.worker("ann");
    group.wait_for_status("2 of them served");

    group.prints(&["delete-group"], "", 2, "<NAME>");
    group.prints(&["delete-group", "orders"], "", 1, "ann is alive");
    assert!(ann.terminate());
    group.prints(
        &["delete-group", "orders"],
        "",
        0,
        "deleted the group orders",
    );
    group.prints(&["delete-group", "orders"], "", 1, "no such group");
    group.prints(&["groups"], "", 0, "no groups");
}

#[test]
fn a_backup_of_an_empty_registry_does_not_overwrite_an_earlier_one() {
    let group = TestGroup::unopened();
    group.succeeds(&["add", "a"]);
    group.prints(&["backup", "file"], "", 0, "saved 1 group");
    let backup = group.read("file");
    group.prints(
        &["delete-group", "orders"],
        "",
        0,
        "deleted the group orders",
    );

    group.prints(&["backup", "file"], "", 1, "no groups");
    assert_eq!(group.read("file"), backup);
}
