//! In a webhook's body, the template's own text stays as written and only data is escaped.

use super::*;
use crate::template::Escape;

/// The harmless value of the variable `x`.
const HARMLESS: &str = "0007";
/// Other values, some of which repeat the strings of the templates.
const SPECIAL: [&str; 7] = [
    "&",
    "&b=",
    "1+1=2",
    "%26%20%",
    "é &c=1",
    r#"","b":"\"#,
    "<b>&amp;'",
];

/// Templates of forms, each with the body that 0.2.0 sends.
#[rustfmt::skip]
const FORMS: &[(&str, &str)] = &[
    ("{{ ['a=1', 'b=' ~ state] | join('&') }}", "a=1&b=down"),
    ("{{ ['a=1', 'b=' ~ x] | join('&') }}", "a=1&b=0007"),
    ("b={{ [x, x] | join('&b=') }}", "b=0007&b=0007"),
    ("a={{ [x, x] | join(', ') }}", "a=0007, 0007"),
    ("a={{ [x, x] | join('%20') }}", "a=0007%200007"),
    ("a={{ [x, x] | join('+') }}", "a=0007+0007"),
    ("{{ 'a[]' ~ '=' ~ x ~ '&' ~ 'b=is+' ~ state }}", "a[]=0007&b=is+down"),
    ("{{ 'a=' + x + '&b=' + x }}", "a=0007&b=0007"),
    ("{{ ('a=' ~ x ~ '&') * 2 }}", "a=0007&a=0007&"),
    ("{{ 'a=%s&b=%02d%%20%#x' | format(x, 1, 255) }}", "a=0007&b=01%200xff"),
    ("{{ 'a=%(a)s%(b)s' | format({'a': x, 'b': '&b=1'}) }}", "a=0007&b=1"),
    ("{{ 'a=@&b=1' | replace('@', x) }}", "a=0007&b=1"),
    ("{{ ('a=1|b=' ~ x) | replace('|', '&') }}", "a=1&b=0007"),
    ("a={{ x | replace('%', '%25') | replace('&', '%26') | replace(' ', '+') }}", "a=0007"),
    ("a={{ x | replace('+', '+') | replace('=', '=') }}", "a=0007"),
    ("{{ items[0].labels.none | default('a=1&b=' ~ x) }}", "a=1&b=0007"),
    ("a={{ ['why?', x] | join('&b=') }}", "a=why?&b=0007"),
    ("a={{ 'is&b=' ~ x }}&c={{ 'HTTP+500' | safe | replace('+', '%20') }}", "a=is&b=0007&c=HTTP%20500"),
    ("a={{ ('R+D+' | safe) ~ state }}", "a=R+D+down"),
    ("{{ '' or 'a=1&' }}b={{ x | default('&') }}", "a=1&b=0007"),
    ("{{ 'a=1&b=' ~ x if state == 'down' else 'a=0' }}", "a=1&b=0007"),
    ("{{ {'down': 'a=1&b=2'}[state] }}", "a=1&b=2"),
    ("{{ {'R&D 1': 'a=1'}[team] }}&{{ {'R&D 1': 'b=' ~ x}['R&D 1'] }}", "a=1&b=0007"),
    ("{{ 'a=1' if team == 'R&D 1' and '&' in team and team in ['R&D 1'] }}", "a=1"),
    ("{{ 'a=1' if team is startingwith('R&') and 'R%' < team < 'R(' }}", "a=1"),
    ("a={{ [team] | select('==', 'R&D 1') | length }}{{ team | split('&') | first }}", "a=1R"),
    ("a={{ '+5' | int }}{{ 'a&b' | length }}", "a=53"),
    ("{% for i in [x, x] %}a={{ i }}{{ '&' if not loop.last }}{% endfor %}", "a=0007&a=0007"),
    ("{% for i in [x, x] %}{{ loop.cycle('a=', '&b=') ~ i }}{% endfor %}", "a=0007&b=0007"),
    ("{% set s = '&' %}{% with e = '=' %}a=1{{ s }}b{{ e ~ x }}{% endwith %}", "a=1&b=0007"),
    ("{% set n = namespace(a='a=1') %}{% set n.a = n.a ~ '&b=' ~ x %}{{ n.a }}", "a=1&b=0007"),
    ("{% set a %} a=1, 2&b={{ x }}\n{% endset %}{{ a | trim }}", "a=1, 2&b=0007"),
    ("{% set a %}a=1\nb={{ x }}{% endset %}{{ a | lines | join('&') }}", "a=1&b=0007"),
    ("{% filter replace('\n', '&') %}a=1\nb={{ x }}{% endfilter %}", "a=1&b=0007"),
    ("{{ {'a': x, 'b': 1} | items | map('join', '=') | join('&') }}", "a=0007&b=1"),
    ("{{ items[0].labels | dictsort | map('join', '=') | join('&') }}", "site=0007"),
    ("{{ ['a', 'b'] | zip([x, x]) | map('join', '=') | join('&') }}", "a=0007&b=0007"),
    ("{{ items | map(attribute='none', default='a=1') | join }}", "a=1"),
    ("{{ ['ab=1', '', 'a=' ~ x, 'ab=1'] | select | unique | sort | join('&') }}", "a=0007&ab=1"),
    ("{{ ['ab=1', 'a=' ~ x] | min }}", "a=0007"),
    ("{{ ('a=1||b=' ~ x) | split('|') | reverse | join('&') }}", "b=0007&&a=1"),
    ("{{ ' a=1  b=2' | split | join('&') }}", "a=1&b=2"),
    ("{{ ('&a=' ~ x ~ '&b=1&') | trim('&') }}", "a=0007&b=1"),
    ("{{ ('&A=' ~ x)[1:] | lower | string }}", "a=0007"),
    ("{{ 'a=b c&d=e' | title }}{{ '&f=g' | upper }}", "A=B C&D=E&F=G"),
    ("{{ ['a=1', 'b=' ~ state] | join('&') | safe }}", "a=1&b=down"),
];

fn variables(x: &str) -> Value {
    json!({ "x": x, "state": "down", "team": "R&D 1", "items": [{ "labels": { "site": x } }] })
}

/// Without `escape`, a text is rendered as 0.2.0 renders it for every content type.
fn render(source: &str, escape: Option<Escape>, x: &str) -> String {
    let template = Template::from_text(source).escaped(escape);
    let (_, body) = template.render(&variables(x)).expect(source);
    String::from_utf8(body).expect("a body is text")
}

#[test]
fn a_form_is_sent_as_written_and_data_changes_no_field() {
    let fields =
        |body: &str| Vec::from_iter(url::form_urlencoded::parse(body.as_bytes()).into_owned());
    for &(source, released) in FORMS {
        assert_eq!(render(source, None, HARMLESS), released, "{source}");
        assert_eq!(
            render(source, Some(Escape::Form), HARMLESS),
            released,
            "{source}"
        );
        let template = Template::Escaped(source.into(), Escape::Form);
        for x in SPECIAL {
            let mut expected = fields(released);
            for (_, value) in &mut expected {
                *value = value.replace(HARMLESS, x);
            }
            assert_eq!(
                fields(&render(source, Some(Escape::Form), x)),
                expected,
                "{source}"
            );
            assert!(template.caveats(&variables(x)).is_empty(), "{source}: {x}");
        }
    }
}

#[test]
fn json_is_sent_as_written_and_data_changes_no_field() {
    let parsed = |body: &str| serde_json::from_str::<Value>(body).expect(body);
    for source in [
        r#"{{ '{"a":"' ~ x ~ '"}' }}"#,
        r#"{{ '{"a": "%s", "b": %d}' | format(x, 1) }}"#,
        r#"{{ '{"a":' ~ x | tojson ~ '}' }}"#,
        r#"{{ '{' }}"a": {{ '"' ~ x ~ '"' }}{{ '}' }}"#,
        r#"{# #}{"a":"{{ [x, x] | join('","b":"') }}"}"#,
        r#"{# #}{"a":"{{ [x, x] | join('\\n') }}"}"#,
        r#"{% set a %}{"a": ["{{ x }}", 1, true]}{% endset %}{{ a }}"#,
        r#"{{ {'a:': '"a", [b]: ' ~ x} | tojson }}"#,
    ] {
        let released = render(source, None, HARMLESS);
        assert_eq!(
            render(source, Some(Escape::Json), HARMLESS),
            released,
            "{source}"
        );
        for x in SPECIAL {
            let quoted = json!(x).to_string();
            let expected = released.replace(HARMLESS, &quoted[1..quoted.len() - 1]);
            assert_eq!(
                parsed(&render(source, Some(Escape::Json), x)),
                parsed(&expected),
                "{source}"
            );
        }
    }
}

#[test]
fn xml_is_sent_as_written_and_data_adds_no_tag() {
    for source in [
        "{{ '<b>' ~ x ~ '</b>&amp;' }}",
        "{{ '<b a=\"' ~ x ~ '\"/>' }}",
        "{{ '<b>%s</b>' | format(x) }}",
        "<b>{{ [x, x] | join('</b><b>') }}</b>",
        "{{ '  <b_' ~ state ~ '>' ~ x ~ '.</b_' ~ state ~ '>' }}",
        "{{ '<b ' }}a='{{ x }}'/>{{ '<!-- ' ~ x ~ ' -->' }}",
        "{% autoescape true %}{{ [x, x] | join('<b>' | safe) }}{% endautoescape %}",
    ] {
        let expected = render(source, None, HARMLESS).replace(HARMLESS, "&lt;b&gt;&amp;amp;");
        assert_eq!(
            render(source, Some(Escape::Xml), "<b>&amp;"),
            expected,
            "{source}"
        );
    }
}

#[test]
fn templates_that_rely_on_the_escaping_of_0_3_0_keep_their_bodies() {
    #[rustfmt::skip]
    let cases = [
        (Escape::Form, "a={{ ('R&D+' ~ x) | urlencode }}", "a=R%26D%2B%26"),
        (Escape::Form, "{{ {'a': '=' ~ x} | urlencode }}", "a=%3D%26"),
        (Escape::Form, "a={{ 100 ~ '%' }}", "a=100%25"),
        (Escape::Form, "a={{ x | replace('&', '%26') | tojson }}", "a=%22%26%22"),
        (Escape::Form, "a={{ ['&'] }}", "a=%5B%22%26%22%5D"),
        (Escape::Form, "a={{ 'a+b' | tojson }}", "a=%22a%2Bb%22"),
        (Escape::Form, "a={{ (x ~ 'amp;b') | replace('&amp;', '&') }}", "a=%26b"),
        (Escape::Xml, "<a>{{ 'Ops <' ~ state }}{{ '<%s' | format(state) }}</a>", "<a>Ops &lt;down&lt;down</a>"),
        (Escape::Json, r#"{# #}["{{ ['C:', 'tmp'] | join('\\') }}"]"#, r#"["C:\\tmp"]"#),
        (Escape::Xml, "<a>{{ 'R&D < ' ~ x }}</a>", "<a>R&amp;D &lt; &amp;</a>"),
        (Escape::Xml, "<a>{{ '<' ~ state ~ '>1</' ~ state ~ '>' }}</a>", "<a>&lt;down>1&lt;/down></a>"),
        (Escape::Xml, "<a>{{ '<%s>1</%s>' | format(state, state) }}</a>", "<a>&lt;down>1&lt;/down></a>"),
        (Escape::Xml, "<a>{{ 'is <limit' }}{{ x }}</a>", "<a>is &lt;limit&amp;</a>"),
        (Escape::Xml, "<a>{{ 'Ops <ops@' ~ state ~ '>' }}</a>", "<a>Ops &lt;ops@down></a>"),
        (Escape::Xml, "<a>{{ 'p95<limit ' ~ x }} -></a>", "<a>p95&lt;limit &amp; -></a>"),
        (Escape::Xml, "<a>{{ 'R&D;' }}</a>", "<a>R&amp;D;</a>"),
        (Escape::Xml, "<a b = '{{ \"it's\" }}'/>", "<a b = 'it&#39;s'/>"),
        (Escape::Xml, "<a b='{{ \"it's\" }}'/>", "<a b='it&#39;s'/>"),
        (Escape::Json, r#"{# #}["{{ '"' ~ x ~ '"\n' }}"]"#, r#"["\"&\"\n"]"#),
        (Escape::Json, "{# #}[{{ '[' ~ state ~ ']: ' ~ x }}]", r#"["[down]: &"]"#),
        (Escape::Json, r#"["{{ x }}", {{ x ~ ' is "down"' }}]"#, r#"["&", "& is \"down\""]"#),
    ];
    for (escape, source, released) in cases {
        assert_eq!(render(source, Some(escape), "&"), released, "{source}");
    }
}

#[test]
fn punctuation_that_is_meant_as_text_arrives_as_it_did_with_0_3_0() {
    for expression in [
        "items[0].labels.none | default('+49')",
        "'alerts+' ~ x ~ '@example.com'",
        "'https://example.com/On+Call'",
        "'dGhp+cyBp/cw=='",
        "'AT&T link: state=%s' | format(state)",
        "'tel:+' ~ x",
        "'UTC+1'",
        "'UTC+%02d:00' | format(1)",
        "'C++ (a + b)'",
        "'ops+alerts@example.com'",
        "'Q&A: ' ~ state",
        "'R&D'",
        "[x, x] | join('; ')",
        "'/?b=1&c=2'",
        "'https://example.com/?kiosk&b=' ~ x",
    ] {
        let text = render(&format!("{{{{ {expression} }}}}"), None, HARMLESS);
        let source = format!("a={{{{ {expression} }}}}&z=1");
        let body = render(&source, Some(Escape::Form), HARMLESS);
        let fields = Vec::from_iter(url::form_urlencoded::parse(body.as_bytes()).into_owned());
        assert_eq!(fields, [("a".into(), text), ("z".into(), "1".into())]);
        assert!(!body.contains(';'), "{body}");
    }
}

#[test]
fn an_ampersand_that_starts_no_field_stays_text() {
    let source = "a={{ [x, x | replace('&', '&amp;')] | join(' & ') }}";
    assert_eq!(render(source, Some(Escape::Form), "&"), "a=%26 %26 %26amp;");
}

#[test]
fn a_plus_or_semicolon_that_is_meant_as_text_is_named() {
    for (expression, remedy) in [
        ("'ops+alerts@example.com'", "%2B"),
        ("'UTC+1'", "%2B"),
        ("'whatsapp:+14155550100'", "%2B"),
        ("'tel:+' ~ x", "%2B"),
        ("[x, x] | join('; ')", "%3B"),
        ("'+' ~ x", "%2B"),
        ("'b=1;2'", "%3B"),
        ("'State:+down' | safe", ""),
        ("'R&D +1;' | urlencode", ""),
        ("'HTTP 500' | replace(' ', '+')", ""),
        ("team ~ ';' | urlencode", ""),
    ] {
        let template = Template::Escaped(format!("a={{{{ {expression} }}}}"), Escape::Form);
        let caveats = template.caveats(&variables(HARMLESS)).concat();
        assert!(caveats.contains(remedy), "{expression}: {caveats}");
        assert_eq!(caveats.is_empty(), remedy.is_empty(), "{expression}");
    }
}

#[test]
fn the_limits_apply_to_the_strings_of_a_form() {
    for source in [
        "{{ '%99999999999s' | format(1) }}",
        "{{ (team * 9999) | replace('&', 'x' * 99999) }}",
        "{{ ('a\n' * 9999) | indent(99999) }}",
    ] {
        let template = Template::Escaped(source.into(), Escape::Form);
        let error = template.render(&variables("")).map(drop).unwrap_err();
        assert!(error.contains("too expensive"), "{source}: {error}");
    }
}
