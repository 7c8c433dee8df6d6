//! The meaning of CEL conditions, and their limits.

use std::time::Duration;

use super::*;

fn result_within(timeout: Duration, text: &str, body: &str) -> Result<(), String> {
    let rules = [(Arc::new(Condition::compile(text).unwrap()), true)];
    on_large_stack(|| evaluate(&rules, body.as_bytes(), Instant::now() + timeout)).unwrap()
}

fn result(text: &str, body: &str) -> Result<(), String> {
    result_within(Duration::from_secs(600), text, body)
}

#[test]
fn expressions_have_the_meaning_that_they_have_in_go() {
    let body = r#"{"n": 3, "ok": true, "no": null, "s": "a{b}7", "l": [1, 2.5], "m": {"a-b": [{"up": true}]}}"#;
    for text in [
        "body.n == 3 && body.n > 2 && body.n <= 3.0 && 4 > body.n",
        "type(body.n) == double && body.n / 2.0 == 1.5 && int(body.n) + 1 == 4",
        "body.ok && body.no == null && has(body.no) && !has(body.gone) && 'n' in body",
        r"body.s.startsWith('a') && body.s.matches('^a{b}\\d$') && body.s + '!' == 'a{b}7!'",
        "size(body.l) == 2 && 1 in body.l && body.n in [3] && body.l[1] == 2.5",
        "body.m['a-b'].all(x, x.up) && body.m.exists_one(key, key.contains('-'))",
        "body.l.filter(x, x > 1).map(x, {'v': x}) == [{'v': 2.5}]",
        "body.gone == 1 || body.ok",
        "!(0.0 / 0.0 > body.n) && !(0.0 / 0.0 <= body.n)",
        "!(body.no in body.m)",
    ] {
        assert_eq!(result(text, body), Ok(()), "{text}");
    }
    for (text, body, error) in [
        ("body.n == 4", body, "is false"),
        ("body.n", body, "not a boolean"),
        ("body.gone != 1", body, "gone"),
        ("body.n + 1 == 4", body, "cannot evaluate"),
        ("true", "<html>", "JSON"),
        ("true", "{} {}", "JSON"),
        ("true", "", "JSON"),
    ] {
        let found = result(text, body).unwrap_err();
        assert!(found.contains(error), "{text}: {found}");
    }
}

#[test]
fn invalid_and_unsupported_expressions_are_found_at_load() {
    let compile = |text: &str| Condition::compile(text).err();
    let nested = "(".repeat(4_000) + "1" + &")".repeat(4_000);
    for text in [
        "body ==",
        "bdy.a",
        "body.a.lower()",
        "[1].all(x, true) && x",
        &nested,
    ] {
        assert!(
            matches!(compile(text), Some(CompileError::Invalid(_))),
            "{text}"
        );
    }
    for text in [
        "duration(body) > duration('1s')",
        "body.a.matches(body.b)",
        &nested.repeat(2),
    ] {
        assert!(
            matches!(compile(text), Some(CompileError::Unsupported(_))),
            "{text}"
        );
    }
    for chain in ["+1", ".a", "[0]"] {
        assert!(
            compile(&format!("body{}", chain.repeat(300))).is_some(),
            "{chain}"
        );
    }
}

#[test]
fn neither_an_expression_nor_a_body_can_exhaust_the_node() {
    let numbers = format!("[{}0]", "0,".repeat(2_000));
    let endless = "body.all(a, body.all(b, body.all(c, body.all(d, a == d)))) || true";
    let found = result_within(Duration::from_millis(200), endless, &numbers);
    assert!(found.unwrap_err().contains("timed out"));
    let text = format!("[\"{}\"]", "x".repeat(1 << 20));
    let doubling = format!("size(body{}) > 0 || true", ".map(s, s + s)".repeat(20));
    assert!(result(&doubling, &text).unwrap_err().contains("memory"));
    let copies = "[0,1,2,3,4,5,6,7,8,9].map(a, [0,1,2,3,4,5,6,7,8,9].map(b, body)) != []";
    assert!(result(copies, &text).unwrap_err().contains("memory"));
    assert!(
        result("true", &"[".repeat(100_000))
            .unwrap_err()
            .contains("recursion")
    );
    let deep = "[".repeat(120) + &"]".repeat(120);
    assert_eq!(result("[body] == [body]", &deep), Ok(()));
    let budget = Budget::new(Instant::now() + Duration::from_secs(600));
    budget.charge(MEMORY_MAX - 1_000).unwrap();
    assert!(
        budget
            .parse(numbers.as_bytes())
            .unwrap_err()
            .contains("memory")
    );
}
