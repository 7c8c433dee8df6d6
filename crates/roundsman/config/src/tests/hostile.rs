//! Malicious and accidentally damaged configs.

use std::path::Path;

use base::Rng;
use config_reader::error::ERRORS_MAX;
use config_reader::expand::expand;
use discovery::groups;
use probes::target::parse_target;

use super::*;

#[test]
fn deep_nesting_is_refused_at_the_level_too_deep() {
    for (open, close) in [("[", "]"), ("{a: ", "}")] {
        for depth in [40, 200, 1_000, 100_000] {
            let text = format!("node: {}{}", open.repeat(depth), close.repeat(depth));
            let errors = errors(&text);
            assert!(errors[0].contains("nested deeper than 32"), "{errors:?}");
        }
    }
    let block: String = (0..1_000)
        .map(|n| format!("{}a:\n", " ".repeat(n)))
        .collect();
    assert!(errors(&block)[0].contains("unknown key"), "{block}");
}

#[test]
fn an_alias_bomb_is_refused_without_unfolding() {
    let mut text = String::from("a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n");
    for n in 1..30 {
        let aliases = vec![format!("*a{}", n - 1); 10].join(",");
        text.push_str(&format!("a{n}: &a{n} [{aliases}]\n"));
    }
    let errors = errors(&text);
    assert!(
        errors.iter().any(|f| f.contains("after expanding aliases")),
        "{errors:?}"
    );
}

#[test]
fn a_part_of_too_many_values_is_refused() {
    let text = format!("node: [{}]", "x,".repeat(200_000));
    let errors = errors(&text);
    assert!(
        errors[0].contains("too many values in one section or target (limit: 100000)"),
        "{errors:?}"
    );
}

#[test]
fn a_huge_scalar_is_one_short_message() {
    let huge = "x".repeat(1 << 20);
    for text in [
        format!("{huge}: 1"),
        format!("node: {{ name: {huge} }}"),
        format!("node: {{ weight: {huge} }}"),
        format!("node: {{ weight: {} }}", "9".repeat(1 << 20)),
        format!(
            "targets: [ {{ name: a, tcp: 'a:1', interval: {} }} ]",
            "9".repeat(1 << 20)
        ),
        format!("targets: [ {{ name: a, http: 'http://{huge}/' }} ]"),
        format!("targets: [ {{ name: a, tcp: '{huge}:1' }} ]"),
    ] {
        let Err(errors) = read(&text) else {
            assert!(text.contains("http://"), "{}", &text[..40]);
            continue;
        };
        assert!(
            errors.iter().all(|f| f.message.len() < 400),
            "{}",
            &text[..40]
        );
    }
}

#[test]
fn many_duplicate_keys_are_handled() {
    let text = format!("node: {{{}}}", "a: 1,".repeat(40_000));
    assert_eq!(errors(&text).len(), ERRORS_MAX + 1);
    let many: String = (0..40_000).map(|n| format!("k{n}: v,")).collect();
    let text =
        format!("targets: [{{ name: a, http: {{ url: 'http://a', headers: {{{many}}} }} }}]");
    assert!(errors(&text)[0].contains("'headers' has 40000 entries (limit: 100)"));
    let text: String = (0..100_000).map(|n| format!("k{n}: 1\n")).collect();
    let errors = errors(&text);
    assert_eq!(errors.last().unwrap(), "100:1: … and 99900 more");
}

#[test]
fn syntax_error_is_reported_once_at_its_position() {
    for (text, place) in [
        ("node:\n\tname: a\n", "2:"),
        ("node: { name: a\napi: {}\n", "2:"),
        ("node: \"a\n", "1:"),
        ("a: b: c\n", "1:"),
        ("node: @x\n", "1:7:"),
        ("targets:\n- name: a\n tcp: a:1\n", "3:"),
        ("node: {}\n%", "2:"),
        ("node: *nobody\n", "1:7:"),
    ] {
        let errors = errors(text);
        let broken: Vec<&String> = errors
            .iter()
            .filter(|f| f.contains("invalid YAML"))
            .collect();
        assert_eq!(broken.len(), 1, "{text:?}: {errors:?}");
        assert!(broken[0].starts_with(place), "{text:?}: {errors:?}");
    }
}

#[test]
fn errors_before_a_syntax_error_are_reported() {
    let errors = errors("nod: {}\ntargets:\n- { name: a, tpc: a:1 }\n- {\n");
    assert_eq!(errors[0], "1:1: unknown key 'nod'; did you mean 'node'?");
    assert!(
        errors[1].starts_with("3:3: a target requires a probe"),
        "{errors:?}"
    );
    assert!(
        errors[2].starts_with("3:14: unknown key 'tpc'"),
        "{errors:?}"
    );
    assert!(errors[3].contains("invalid YAML"), "{errors:?}");
}

#[test]
fn invalid_utf_8_is_reported_at_its_position() {
    let errors = load_bytes(b"node:\n  n\xc3\xa4me: \xff\n").unwrap_err();
    assert_eq!((errors[0].line, errors[0].column), (2, 9));
    assert!(errors[0].message.contains("invalid UTF-8"));
}

#[test]
fn unreadable_file_is_one_error() {
    for path in ["/no/such/file.yaml", "/no/such/folder"] {
        let errors = load(Path::new(path)).unwrap_err();
        assert_eq!(errors.len(), 1);
        let text = errors[0].to_string();
        assert!(
            text.starts_with(&format!("{path}:1:1: cannot read the file")),
            "{text}"
        );
    }
}

#[test]
fn no_damage_to_a_valid_file_makes_it_panic() {
    let text = include_str!("whole.yaml");
    valid(text);
    for seed in 0..3_000 {
        let damaged = damage(text, &mut Rng::new(seed));
        if let Err(errors) = read(&damaged) {
            let lines = u32::try_from(damaged.lines().count()).unwrap();
            for error in errors {
                let inside = (1..=lines + 1).contains(&error.line) && error.column > 0;
                assert!(inside, "seed {seed}: {error}\n{damaged}");
            }
        }
        let _ = parse_target("x", &damaged, &env);
        let _ = expand(&damaged, &env);
    }
}

/// `text` after a few random edits.
fn damage(text: &str, rng: &mut Rng) -> String {
    const PIECES: [&str; 24] = [
        "\t", "\n", " ", ":", ": ", "- ", "[", "]", "{", "}", "\"", "'", "#", "&a ", "*a",
        "!!str ", "| ", "$", "${", "}", "\u{0}", "ä", "---\n", "0",
    ];
    let mut chars: Vec<char> = text.chars().collect();
    for _ in 0..=rng.below(4) {
        let length = chars.len() as u64;
        let at = usize::try_from(rng.below(length)).unwrap();
        let end = (at + usize::try_from(rng.below(12)).unwrap()).min(chars.len());
        match rng.below(4) {
            0 => drop(chars.drain(at..end)),
            1 => {
                let copy: Vec<char> = chars[at..end].to_vec();
                let to = usize::try_from(rng.below(length.saturating_sub(12))).unwrap();
                chars.splice(to..to, copy);
            }
            2 => chars.truncate(at.max(20)),
            _ => {
                let piece = PIECES[usize::try_from(rng.below(24)).unwrap()];
                chars.splice(at..at, piece.chars());
            }
        }
    }
    chars.into_iter().collect()
}

#[test]
fn aliases_are_bounded_in_bytes_depth_and_total_work() {
    let many = |value: &str| {
        let uses: String = (0..100).map(|n| format!("x-{n}: *a\n")).collect();
        format!("x-a: &a {value}\n{uses}")
    };
    for value in ["x".repeat(1 << 20), format!("[{}]", "x,".repeat(20_000))] {
        assert!(errors(&many(&value))[0].contains("aliases expand to more than"));
    }
    let chain: String = (1..100)
        .map(|n| format!("x-{n}: &a{n} [*a{}]\n", n - 1))
        .collect();
    assert!(errors(&format!("x-0: &a0 x\n{chain}"))[0].contains("nested deeper"));
}

#[test]
fn the_regexes_of_one_target_are_bounded_together() {
    let patterns = r"'\w{40}',".repeat(100);
    let text = format!(
        "targets: [{{ name: a, http: {{ url: 'http://a', expect: {{ body: {{ matches: [{patterns}] }} }} }} }}]"
    );
    assert!(errors(&text)[0].contains("more than 32 MiB"));
}

#[test]
fn long_discovery_lists_load_and_label_copies_are_bounded() {
    let each: String = (0..8_000)
        .map(|n| format!("- targets: [h{n}]\n  labels: {{ a: b, c: d, e: f, g: h, i: j }}\n"))
        .collect();
    assert_eq!(groups::in_yaml(&each).unwrap().len(), 8_000);
    let hosts: Vec<String> = (0..100_000).map(|n| format!("h{n}")).collect();
    let one = format!("- targets:\n  - {}", hosts.join("\n  - "));
    assert_eq!(groups::in_yaml(&one).unwrap().len(), 100_000);
    let bomb =
        serde_json::json!([{ "targets": hosts[..2_000], "labels": { "a": "x".repeat(100_000) } }]);
    for parse in [groups::in_json, groups::in_yaml] {
        assert!(
            parse(&bomb.to_string())
                .unwrap_err()
                .contains("bytes of labels")
        );
    }
}
