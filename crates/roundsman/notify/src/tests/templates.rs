//! The limits of templates, and that metering does not change their results.

use super::services::{jobs, sent};
use super::*;
use crate::message::variables::context;

fn rendered(source: &str, items: usize) -> Result<String, String> {
    let context = context(&jobs(items, "job", "line"), &origin(), &TimeZone::UTC);
    let (_, body) = Template::Text(source.into()).render(&context)?;
    Ok(String::from_utf8(body).unwrap())
}

#[test]
fn metered_templates_render_as_unmetered_ones_do() {
    let context = context(&jobs(3, "job", "line"), &origin(), &TimeZone::UTC);
    for source in [
        "{{ 2 * 3 ** 2 * -count }} {{ 7 // 2 * 3 }} {{ 'é-' * 3 }} {{ 2 * 'a*' }} {{ 1.5*2 }}",
        "{% for i in items if i.name != 'job1' %}{{ loop.index }}{{ loop.cycle(1, 2) }}{% endfor %}",
        "{% for i in [] %}a{% else %}b{% endfor %}{{ 1 < count < 5 and 'x' or 'y' }}",
        "{% for k, v in items[0].labels | items %}{{ k }}={{ v | upper }} {% endfor -%} \n",
        "{{ items | map(attribute='name') | map('replace', 'j', 'J') | sort(reverse=true) | join(', ') }}",
        "{% set n = namespace(a=[]) %}{% for i in items %}{% set n.a = n.a + [i.name] %}{% endfor %}{{ n.a[1:] }}",
        "{% for a in [[1, [2]], 3] recursive %}{{ loop(a) if a is sequence else a }}{% endfor %}",
        "{{ range(*[1, 4]) | list }} {{ dict(a=1, **{'b': count}) | tojson(indent=2) }}",
        "{% filter indent(2) %}{{ text }}{% endfilter %}{% set a %}{{ '%5d' | format(count) }}{% endset %}{{ a }}",
        "{% for g in items | groupby('state') %}{{ g.grouper }}{{ g.list | length }}{% endfor %}",
        "{{ nothing | default(1) }}{{ nothing is defined }}{% raw %}{{ * }}{% endraw %}",
        "{{ (1, count) }} {{ (1, 2) + (count,) }} {{ items | join(d=', ', attribute='name') }}",
        "{{ {'a': 1} | chain({'b': 2}) }} {{ items | selectattr('name', 'in', ['job2']) | batch(2) | length }}",
    ] {
        let expected =
            minijinja::Environment::new().render_str(source, minijinja::value::Serde(&context));
        assert_eq!(rendered(source, 3), Ok(expected.unwrap()), "{source}");
    }
}

#[test]
fn templates_that_exceed_a_limit_are_errors() {
    let grown = |start: &str, step: &str| {
        format!(
            "{{% set n = namespace(a={start}) %}}{{% for i in range(99) %}}{{% set n.a = {step} %}}{{% endfor %}}"
        )
    };
    let expressions = [
        "'x' * 99999999 ~ 'x' * 99999999",
        "1 in [0] * 9999999999",
        "'x' * 2000000",
        "['x' * 999999] * 9999",
        "(['x' * 999999] * 9999) | join",
        "range(9999) | join(d='x' * 999999)",
        "('x' * 5000000) | list | length",
        "range(9999) | join('x' * 999999)",
        "('x' * 99999) | replace('', 'x' * 99999)",
        "text | indent(width=99999999999)",
        "[text] | map('indent', 99999999999)",
        "items | tojson(99999999999)",
        "items | batch(99999999999)",
        "items | slice(99999999999)",
        "'%99999999999s' | format(1)",
        &format!("{}1", "- ".repeat(50_000)),
        &format!("title{}", "|e".repeat(50_000)),
    ];
    let statements = [
        "{% for a in range(90000) %}{% for b in range(90000) %}{% endfor %}{% endfor %}".into(),
        "{% for a in [1] recursive %}{{ loop([1, 2]) }}{% endfor %}".into(),
        format!(
            "{{% set a %}}{{% for i in range(99999) %}}{:60000}{{% endfor %}}{{% endset %}}",
            ""
        ),
        format!("{{% if 0 %}}{}{{% endif %}}", "{% elif 0 %}".repeat(20_000)),
        "{% set a = range(99999) %}{% for i in a %}{{ a[99998:] }}{% endfor %}".into(),
        grown("'x'", "n.a ~ n.a"),
        grown("[text]", "n.a + n.a"),
        grown("text", "n.a | tojson"),
        grown("1", "[n.a]"),
        grown("1", "(n.a,)"),
        grown("1", "n"),
        "{% set a = 1 %}".to_owned() + &"{% set a = (a, a) %}".repeat(60) + "{{ a == a }}",
    ];
    let expressions = expressions.map(|expression| format!("{{{{ {expression} }}}}"));
    for source in expressions.iter().chain(&statements) {
        let error = rendered(source, 1).map(drop).expect_err(source);
        let is_limit = ["limit", "more than", "stored"]
            .iter()
            .any(|word| error.contains(word));
        assert!(is_limit, "{source:.100}: {error}");
    }
}

#[test]
fn large_messages_and_the_deepest_allowed_templates_render() {
    let each =
        "{% for i in items %}{{ loop.index }}/{{ items | length }} {{ i | tojson }}{% endfor %}";
    assert!(rendered(each, 3_000).unwrap().contains("3000/3000"));
    let deep = format!(
        "{{% if 0 %}}{}{{% else %}}{{{{ {}1 }}}}{{% endif %}}",
        "{% elif 0 %}".repeat(990),
        "- ".repeat(990)
    );
    assert_eq!(rendered(&deep, 1).as_deref(), Ok("1"));
}

#[test]
fn a_template_that_fails_at_run_time_sends_the_default_body_with_the_error() {
    let body = ", body: { a: '{{ titel if count > 5 else 1 }}' }";
    let body = sent(("webhook", body), &jobs(6, "job", "line"));
    assert_eq!(body["count"], 6);
    assert!(body["template_error"].as_str().unwrap().contains("titel"));
}
