use proptest::prelude::*;

use super::*;

const CLEAN: &str = "name,address,group,team\n\
    Café,https://example.org/a?b=1,web,\"pay, billing\"\n\
    Website,db.example.org:5432,,\n";

/// The targets without their line numbers.
fn targets(text: &str) -> Vec<Target> {
    let list = read(text, 100, &|_| None).unwrap_or_else(|errors| panic!("{text}: {errors:?}"));
    let targets = list.targets.into_iter();
    targets.map(|it| Target { line: 0, ..it }).collect()
}

fn summary(text: &str) -> Vec<String> {
    let line = |it: Target| format!("{} {} {}", it.name, it.kind, it.address);
    targets(text).into_iter().map(line).collect()
}

#[test]
fn a_spreadsheet_as_people_save_it_gives_the_same_targets_as_a_clean_one() {
    let clean = targets(CLEAN);
    assert_eq!(clean[0].labels, [("team".into(), "pay, billing".into())]);
    assert_eq!(clean[0].group.as_deref(), Some("web"));
    assert_eq!((&*clean[1].name, clean[1].kind), ("Website", "tcp"));
    let semicolons = "NAME;Address;GROUP;Team\r\n;;;\r\nCafé;https://example.org/a?b=1;web;pay, billing\r\n\r\n\
        Website ;\u{a0}db.example.org:5432;;\r\n;;;\r\n";
    let saved = [
        semicolons.to_owned(),
        semicolons.replace(';', "\t"),
        semicolons.replace("\r\n", "\r"),
        format!("\u{feff}{semicolons}"),
        format!("sep=;\r\n{semicolons}"),
        format!("Servers, March 2026;;;\r\n;;;\r\n{semicolons}"),
        format!("Server;;;\r\nExported from https://example.org/cmdb;;;\r\n{semicolons}"),
        format!("https://example.org/cmdb;;;\r\n{semicolons}"),
        format!("inventory.xlsx\n\n{CLEAN}"),
        CLEAN.replace('\n', ",,\n"),
        CLEAN.replace("Website", "name,address,group,team\nWebsite"),
        "\u{feff}\"URL\",\"Labels\",\"Name\",\"Group\"\n\"https://example.org/a?b=1\",,Café,web\ndb.example.org:5432,,Website"
            .replace("\"Labels\"", "\"Label:Team\"")
            .replace("1\",,", "1\",\"pay,\nbilling\","),
    ];
    for text in saved {
        assert_eq!(targets(&text), clean, "{text}");
    }
}

#[test]
fn each_line_of_a_plain_list_becomes_the_check_that_its_address_implies() {
    let text = "# shop\nhttps://example.org/\n\nhttps://example.org/cart?ids=1,2 # busy\nexample.org\n\
        \"db.example.org:5432\",,\n10.0.0.1\n[2001:db8::1]:22\nhttp://server\nhttps://example.org/\n";
    let expected = [
        "example.org http https://example.org/",
        "example.org/cart http https://example.org/cart?ids=1,2",
        "example.org-2 http https://example.org",
        "db.example.org:5432 tcp db.example.org:5432",
        "10.0.0.1 icmp 10.0.0.1",
        "[2001:db8::1]:22 tcp [2001:db8::1]:22",
        "server http http://server",
    ];
    assert_eq!(summary(text), expected);
    assert_eq!(summary(&format!("My sites\nURL\n{text}")), expected);
    let notes = read(text, 100, &|_| None).unwrap().notes;
    assert_eq!(
        notes,
        [Warning::of("line 10 repeats line 2 and is skipped")]
    );
}

#[test]
fn ports_and_labels_can_have_columns_of_their_own() {
    let text = "Hostname;IP address;Port;Labels\ndb;10.0.0.1;5432;team=pay env=prod\n\
        web;http://10.0.0.2/up;81;\"team=web shop; env = test\"\nv6;2001:db8::1;22;\n";
    let expected = [
        "db tcp 10.0.0.1:5432",
        "web http http://10.0.0.2:81/up",
        "v6 tcp [2001:db8::1]:22",
    ];
    assert_eq!(summary(text), expected);
    let labels = |it: &Target| format!("{:?}", it.labels);
    let targets = targets(text);
    assert_eq!(labels(&targets[0]), r#"[("team", "pay"), ("env", "prod")]"#);
    assert_eq!(
        labels(&targets[1]),
        r#"[("team", "web shop"), ("env", "test")]"#
    );
}

#[test]
fn words_in_a_title_or_a_row_are_not_taken_for_the_header() {
    let headerless = "Shop,shop.example\nWebsite,www.example\nBlog,blog.example";
    assert_eq!(read(headerless, 100, &|_| None).unwrap_err().len(), 3);
    for text in [
        "Server,Inventory,2026\nNom,URL\nx,a.example",
        "Address,Website\nBerlin,a.example",
        "#,URL\n1, a.example",
    ] {
        assert_eq!(summary(text), ["a.example http https://a.example"]);
        let notes = read(text, 100, &|_| None).unwrap().notes;
        assert!(notes[0].text.contains("is dropped"), "{notes:?}");
    }
}

#[test]
fn an_invalid_row_fails_the_list_with_its_line_and_cause() {
    let cases = [
        ("a.example\n\n\nshop,b.example", 4, "header such as"),
        ("a.example\nftp://b.example", 2, "scheme 'ftp'"),
        ("a.example\nb.example:99999", 2, "port"),
        ("name,url\n\n\na,a.example\n\nTotal,", 6, "no address"),
        ("name,url\n\"a\nb\",a.example\nc,c.example,d", 4, "column 3"),
        ("url,x\na.example,\"open\nb.example,b", 2, "never closed"),
        ("url,name\na.example, \"Shop\"", 2, "follows a space"),
        ("url, \"name\"\na.example,Shop", 1, "follows a space"),
        ("url,url\na.example,b.example", 2, "two values for 'url'"),
        ("url,port\na.example:1,2", 2, "another port"),
        (
            "url,x\na.example,\"19 inch\nb.example,x\nc.example,\"ok\"",
            2,
            "never closed",
        ),
        ("https://a.example/,Shop,web", 1, "header such as"),
        ("name,url\na,a.example\nb,TBD", 3, "not a full host name"),
        ("10.0.0.0/24", 1, "a range"),
        ("127.000.000.010", 1, "leading zeros"),
        ("a.example\nserver\nb.example", 2, "not a full host name"),
        ("name,url\n", 1, "no address"),
        (&"a.example\n".repeat(101), 101, "limited to 100"),
    ];
    for (text, line, cause) in cases {
        let errors = read(text, 100, &|_| None).unwrap_err();
        let is_expected = matches!(&errors[..], [(at, why)] if *at == line && why.contains(cause));
        assert!(is_expected, "{text}: {errors:?}");
    }
}

proptest! {
    #[test]
    fn every_distinct_row_gets_its_own_name_and_a_second_import_adds_nothing(
        rows in prop::collection::btree_set(("(|a|a-2|a[.]example)", "[ab]\\.example(|/x|/y|:1)", "(|g)"), 1..12),
    ) {
        let lines = rows.iter().map(|(name, address, group)| format!("{name},{address},{group}\n"));
        let text = format!("name,address,group\n{}", String::from_iter(lines));
        let defined = |it: Target| (it.name.clone(), Arc::new(it.definition(&json!({})).unwrap()));
        let added: HashMap<_, _> = targets(&text).into_iter().map(defined).collect();
        prop_assert_eq!(added.len(), rows.len());
        let again = read(&text, 100, &|name| added.get(name).cloned()).unwrap();
        prop_assert_eq!((again.targets.len(), again.existing.len()), (0, rows.len()));
    }
}

#[test]
fn a_default_retry_interval_gives_way_to_the_shorter_interval_of_a_row() {
    let defaults = json!({ "interval": "1m", "retry_interval": "5s" });
    let rows = targets("address,interval\na.example:1,30s\nb.example:1,2s");
    let retry_interval = |row: &Target| row.definition(&defaults).unwrap().retry_interval;

    assert_eq!(retry_interval(&rows[0]), Some(base::Duration::from_secs(5)));
    assert_eq!(retry_interval(&rows[1]), None);
}

#[test]
fn an_inferred_name_lacks_the_key_in_a_path() {
    let list = targets("https://a.example/\nhttps://a.example/v3/q7ZtLw2KpXv9RbN4mYc8/health\n");
    assert_eq!(list[1].name, "a.example/v3/health");
}
