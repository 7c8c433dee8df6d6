use super::*;

fn from_file(text: &str) -> Result<Vec<(String, u32)>, String> {
    parse_list(text.as_bytes(), "list.txt").map_err(|failure| failure.text)
}

fn from_pipe(bytes: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
    let listed = piped(bytes.as_ref(), |_| false).map_err(|failure| failure.text)?;
    Ok(listed.into_iter().map(|(name, _)| name).collect())
}

#[test]
fn a_list_means_the_same_however_it_was_saved() {
    let text = "# all, of them\r\nqueue 1\r\n\r\n  gr\u{fc}n\t\nlast # one; more";
    let wide = |order: fn(u16) -> [u8; 2]| {
        let units = std::iter::once(0xfeff).chain(text.encode_utf16());
        units.flat_map(order).collect::<Vec<u8>>()
    };
    let names = ["queue 1", "gr\u{fc}n", "last"];
    for saved in [
        text.as_bytes().to_vec(),
        [&[0xef, 0xbb, 0xbf], text.as_bytes()].concat(),
        text.replace("\r\n", "\r").into_bytes(),
        wide(u16::to_le_bytes),
        wide(u16::to_be_bytes),
        text.replace("last", "\u{feff}last").into_bytes(),
    ] {
        assert_eq!(from_pipe(&saved).unwrap(), names);
        let weighted = names.map(|name| (name.to_owned(), 1));
        assert_eq!(parse_list(&saved, "list.txt").unwrap(), weighted);
    }
    let passed_on = ["\u{feff}a\r", "\r", "b\r"].map(str::to_owned);
    let expected = ["a", "b"].map(|name| (name.to_owned(), None));
    assert_eq!(read(&passed_on, |_| false).unwrap(), expected);
    for other in [
        &b"one\0two\0"[..],
        b"gr\xfcn",
        b"q\x001\0",
        b"\0q\x001",
        b"\xff\xfeq\x001",
    ] {
        let error = from_pipe(other).unwrap_err();
        assert!(error.contains("save it as UTF-8"), "{error}");
    }
}

#[test]
fn a_line_has_a_plain_or_quoted_name_and_an_optional_weight() {
    for (line, name, weight) in [
        ("a weight=3", "a", 3),
        ("two words\tweight=2  # heavy, for now", "two words", 2),
        ("a #weight=2", "a", 1),
        ("c#", "c#", 1),
        ("room #5", "room #5", 1),
        ("[::1]:80", "[::1]:80", 1),
        ("{tenant}:jobs", "{tenant}:jobs", 1),
        (r#"name="a, \"b\" # c" weight=4 # d"#, "a, \"b\" # c", 4),
        ("a weight=1\na", "a", 1),
    ] {
        assert_eq!(from_file(line).unwrap(), [(name.to_owned(), weight)]);
    }
}

#[test]
fn an_invalid_line_is_refused_with_its_number() {
    let long = "x".repeat(1025);
    for line in [
        "b weight=0",
        "b weight=1.5",
        "b weight = 2",
        "b Weight=2",
        "b weight: 2",
        "b weight=2 c",
        "b weight=4294967296",
        "weight=2",
        "a weight=2",
        "name=\"b",
        "name=\"b\",2",
        "name=\"\"",
        "name=\"\\u0000\"",
        &long,
    ] {
        let error = from_file(&format!("a\r\n\r\n{line}\r\n")).unwrap_err();
        assert!(error.starts_with("list.txt, line 3 "), "{line}: {error}");
    }
    let error = parse_list(&vec![b'\n'; MAX_BYTES + 1], "list.txt").unwrap_err();
    assert!(error.text.contains("larger than 64 MiB"), "{}", error.text);
}

#[test]
fn other_formats_are_refused_with_the_remedy() {
    for (text, format) in [
        ("name,weight\nq1,1\nq2,2\n", "CSV"),
        ("q1;1\nq2;2\n", "CSV"),
        ("q1\t1\nq2\t2\n", "CSV"),
        ("sep=;\nq1;1\n", "CSV"),
        ("\"q1\"\n\"q2\"\n", "CSV"),
        ("\"name=\"\"a,b\"\"\"\n", "CSV"),
        ("q1\r\nq2\r\n\"Smith, Ann\"\r\n", "CSV"),
        ("Name\r\nq1\r\nq2\r\n", "header"),
        ("q1, q2, q3", "CSV"),
        ("q1,weight=2", "CSV"),
        ("http://a/?x=1,http://b/?x=2", "CSV"),
        ("Queues\n\nq1,1\nq2,2\n", "CSV"),
        (r#"["q1","q2"]"#, "JSON"),
        ("[\n  \"q1\"\n]\n", "JSON"),
        (r#"{"resources": ["q1"]}"#, "JSON"),
        ("resources:\n  - q1\n", "YAML"),
        ("- q1\n- q2\n", "YAML"),
        ("q1: 1\nq2: 2\n", "YAML"),
        ("[q1, q2]", "YAML"),
    ] {
        for error in [from_file(text).unwrap_err(), from_pipe(text).unwrap_err()] {
            let is_helpful = error.contains(format) && error.contains("one name per line");
            assert!(is_helpful, "{text}: {error}");
        }
    }
}

#[test]
fn piped_names_may_contain_commas_if_the_list_is_not_a_table() {
    for text in [
        "host=a,port=1\nhost=b,port=2",
        "cpu,host=a",
        "kafka://a:9092,b:9092/orders",
        "range(1,5)\nrange(5,9)",
        "Smith, Ann\nBob\nEve",
    ] {
        assert_eq!(from_pipe(text).unwrap(), Vec::from_iter(text.lines()));
        assert!(from_file(text).unwrap_err().contains("name=\""), "{text}");
    }
}

#[test]
fn a_line_that_names_an_existing_resource_is_taken_as_it_is() {
    let names = ["# old", "q1,1"];
    let listed = piped(b"# old\nq1,1\n# new\n", |name| names.contains(&name));
    assert_eq!(listed.unwrap(), names.map(|name| (name.to_owned(), None)));
}

#[test]
fn a_piped_comment_needs_whitespace_on_both_sides() {
    let names = from_pipe("team #ops\nroom #5\nkey #\nc# d\nq1 # busy\nq2\t#\tidle").unwrap();
    assert_eq!(names, ["team #ops", "room #5", "key #", "c# d", "q1", "q2"]);
}
