//! What `{{ }}` inserts is escaped, unless it has the content type's filter or `safe`.

use super::*;
use crate::template::Escape::{self, Form, Json, Xml};

/// The value of the variable `x`.
const X: &str = "<&\"\u{1}";

fn template(escape: Escape, source: &str) -> Template {
    Template::from_text(source).escaped(Some(escape))
}

fn render(escape: Escape, source: &str) -> Result<String, String> {
    let variables = json!({ "x": X, "n": 1, "items": [{ "labels": {} }] });
    let (_, body) = template(escape, source).render(&variables)?;
    Ok(String::from_utf8(body).unwrap())
}

/// The body, with `X` for the value of `x` if it was escaped exactly once.
fn body(escape: Escape, source: &str) -> String {
    let once = match escape {
        Json => r#"<&\"\u0001"#,
        Form => "%3C%26%22%01",
        Xml => "&lt;&amp;&quot;\u{FFFD}",
    };
    render(escape, source).expect(source).replace(once, "X")
}

#[test]
fn quoted_syntax_is_escaped_and_named() {
    #[rustfmt::skip]
    let cases = [
        (Form, "{{ ['a=1', 'b=' ~ x] | join('&') }}", "a%3D1%26b%3DX"),
        (Form, "a={{ 'R&D' ~ x | urlencode }}", "a=R%26DX"),
        (Form, "a={{ 'b c' | replace(' ', '+') }}", "a=b%2Bc"),
        (Form, "a={{ [x, x] | join('%20') }}", "a=X%2520X"),
        (Form, "a=1{{ '&b=2' if n > 5 }}", "a=1"),
        (Form, "{% set s = '&' %}a=1{{ s }}", "a=1%26"),
        (Form, "{% set all %}a={{ x }}{% endset %}{{ all }}", "a%3DX"),
        (Form, "{% filter replace('|', '&') %}a|b{% endfilter %}", "a%26b"),
        (Xml, "{{ '<b>%s</b>' | format(x) }}", "&lt;b&gt;X&lt;/b&gt;"),
        (Xml, "{% filter trim %} <b/>{% endfilter %}", "&lt;b/&gt;"),
        (Xml, r#"<b {{ 'a="1"' }}/>"#, "<b a=&quot;1&quot;/>"),
        (Json, r#"{{ '{"a":"' ~ x ~ '"}' }}"#, r#""{\"a\":\"X\"}""#),
        (Json, r#"[{{ n }}, "{{ [x, x] | join('\\n') }}"]"#, r#"[1, "X\\nX"]"#),
        (Json, "[{{ x }}{{ ',' if n > 5 }}]", r#"["X"]"#),
    ];
    for (escape, source, expected) in cases {
        assert_eq!(body(escape, source), expected, "{source}");
        let warning = template(escape, source).quoted_syntax();
        assert!(warning.expect(source).contains("| safe"));
    }
}

#[test]
fn other_templates_send_their_syntax_and_get_no_warning() {
    #[rustfmt::skip]
    let cases = [
        (Form, "{{ ['a=1' | safe, 'b=' | safe ~ x] | join('&' | safe) }}", "a=1&b=X"),
        (Form, "{{ 'a=%s&b=%02d' | safe | format(x, n) }}", "a=X&b=01"),
        (Form, "a={{ ('R&D' ~ x) | urlencode }}&b={{ '%02d' | format(n) }}", "a=R%26DX&b=01"),
        (Form, "a={{ [x, x] | map('urlencode') | join(',') }}", "a=X%2CX"),
        (Form, "a={{ x | urlencode | upper | trim + '.' }}", "a=X."),
        (Form, "a={{ (x | urlencode)[0:] }}&b={{ x[0:] }}", "a=X&b=X"),
        (Form, "a={{ x | urlencode | string | default('') | replace('z', '') }}", "a=X"),
        (Form, "a={{ 'b<' | e }}", "a=b%26lt%3B"),
        (Form, "a={{ 1 if x == '&' or '&' in x }}{% if x > '=' %}{% endif %}", "a=1"),
        (Form, "a={{ 'b' | replace('&', '') }}", "a=b"),
        (Form, "a={% filter urlencode %}R&D{{ x }}{% endfilter %}", "a=R%26DX"),
        (Form, "{% set t %}R&D{{ x }}{% endset %}a={{ t | urlencode }}", "a=R%26DX"),
        (Form, "{% set t %}a={{ x | urlencode }}&b={{ x }}{% endset %}{{ t }}", "a=X&b=X"),
        (Form, "{% autoescape false %}a={{ x }}{% endautoescape %}", "a=X"),
        (Form, "a={% for i in [[x]] recursive %}{{ i if i is string else loop(i) }}{% endfor %}", "a=X"),
        (Xml, "{{ [x, x] | join('<br>' | safe) }}", "X<br>X"),
        (Xml, "{{ (x ~ '\n') | replace('\n', '<br>' | safe) }}", "X<br>"),
        (Xml, "<a b='{{ \"it's\" }}'/>", "<a b='it&#39;s'/>"),
        (Json, "[{% for i in [x, n] %}{{ i }}{{ ',' | safe if not loop.last }}{% endfor %}]", r#"["X",1]"#),
        (Json, "[{% for i in [x, n] %}{{ ',' | safe if not loop.first }}{{ i }}{% endfor %}]", r#"["X",1]"#),
        (Json, r#"[{{ x ~ ', "b"' }}, "{{ n }}{{ ', ' if n }}"]"#, r#"["X, \"b\"", "1, "]"#),
        (Json, "[{{ ['a', 'b'] | map('tojson') | join(',') }}]", r#"["a","b"]"#),
        (Json, r#"[{{ [n] }}, "{{ ['a'] | tojson }}"]"#, r#"[[1], "[\"a\"]"]"#),
        (Json, r#"{"a": {{ items[0].labels.site }}}"#, r#"{"a": null}"#),
        (Json, r#"{% set t %}{{ x }}: {{ n }}{% endset %}[{{ t }}, "{{ t }}"]"#, r#"["X: 1", "X: 1"]"#),
    ];
    for (escape, source, expected) in cases {
        assert_eq!(body(escape, source), expected, "{source}");
        assert_eq!(template(escape, source).quoted_syntax(), None, "{source}");
    }
}

#[test]
fn broken_json_is_an_error_that_names_the_quoted_syntax() {
    let list = "[{% for i in [1, 2] %}{{ i }}{{ ',' if not loop.last }}{% endfor %}]";
    for source in [list.to_owned(), format!("{{# #}}{list}")] {
        let error = render(Json, &source).unwrap_err();
        assert!(error.contains("{% if not loop.last %},"), "{error}");
    }
}

#[test]
fn a_stored_sink_with_quoted_syntax_loads_and_is_named() {
    let sink = "{ name: s, webhook: { url: 'http://a', body: \"[{{ 1 }}{{ ',' }}2]\" } }";
    let mut decoder = Decoder::new(&|_| None);
    let mut reader = Reader::open(sink).ok().flatten().unwrap();
    let node = reader.node(&mut decoder.errors).ok().unwrap();
    let sink = config::sink(&mut decoder, node, config::Source::Store).unwrap();
    let warning = sink.quoted_syntax().unwrap();
    assert!(
        warning.ends_with("in the body of the sink 's'"),
        "{warning}"
    );
    assert_eq!(sink.warnings(), [warning]);
}

#[test]
fn the_limits_apply_to_escaped_bodies() {
    for source in [
        "{{ '%99999999999s' | format(1) }}",
        "{{ (x * 9999) | replace('&', ('x' * 99999) | safe) }}",
        "{{ ('a\n' * 9999) | indent(99999) }}",
    ] {
        let error = render(Form, source).unwrap_err();
        assert!(error.contains("too expensive"), "{source}: {error}");
    }
}

#[test]
fn a_filter_that_encodes_takes_keyword_arguments() {
    assert_eq!(body(Json, "{{ [n] | tojson(indent=1) }}"), "[\n 1\n]");
}
