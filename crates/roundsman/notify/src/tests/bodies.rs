//! How the values in a webhook's body reach the receiver.

use super::*;

const FORM: &str = "Application/X-WWW-Form-Urlencoded ; charset=UTF-8";

/// The request's body for a target with this name, which is `NAME` in the template.
fn body(content_type: &str, template: impl Into<Value>, name: &str) -> String {
    let server = Server::accepting();
    let keys = json!({ "url": server.url, "headers": { "content-TYPE": content_type }, "body": template.into() });
    let keys = format!("webhook: {keys}").replace("NAME", "items[0].name");
    assert_eq!(deliver(&keys, &named(name)), Answer::Delivered);
    server.last().body
}

#[test]
fn a_value_in_a_form_is_encoded_once() {
    let name = "R&D = 1+1 %26 é";
    for template in [
        json!("a={{ NAME }}&b=1"),
        json!("a={{ NAME | urlencode }}{{ items[0].labels.site | urlencode }}&b=1"),
        json!("{% set a = NAME | urlencode ~ '' %}a={{ a }}{{ '&b=1' | safe if count }}"),
        json!("a={% filter urlencode %}{{ NAME }}{% endfilter %}&b=1"),
        json!("{% set all %}a={{ NAME | urlencode }}&b=1{% endset %}{{ all | trim }}"),
        json!("{{ {'a': NAME, 'b': 1} | urlencode }}"),
        json!({ "a": "{{ NAME }}", "b": 1 }),
        json!({ "a": "{{ NAME | urlencode }}", "b": [1] }),
    ] {
        let body = body(FORM, template.clone(), name);
        let fields = Vec::from_iter(url::form_urlencoded::parse(body.as_bytes()));
        assert_eq!(
            json!(fields),
            json!([["a", name], ["b", "1"]]),
            "{template}"
        );
    }
    assert_eq!(body(FORM, "a={{ NAME | tojson }}", "1+1"), "a=%221%2B1%22");
    assert_eq!(
        body("text/plain", "{{ NAME }} {{ NAME | urlencode }}", "a&/"),
        "a&/ a%26%2F"
    );
}

#[test]
fn a_value_in_xml_or_html_is_escaped_once() {
    for content_type in ["text/XML", "application/soap+xml; a=b/c", "text/html"] {
        for template in [
            "<a>{{ NAME }}</a>",
            "<a>{{ NAME | e | e }}</a>",
            "{{ '<a>' | safe ~ [NAME] | map('escape') | join ~ '</a>' | safe }}",
            "{% autoescape true %}<a>{{ NAME }}</a>{% endautoescape %}",
            "{% filter trim %} <a>{{ NAME | e }}</a>{% endfilter %}",
        ] {
            let body = body(content_type, template, "<\"&amp;\u{1b}");
            assert_eq!(body, "<a>&lt;&quot;&amp;amp;\u{FFFD}</a>", "{template}");
        }
    }
    let section = body("text/xml", "<![CDATA[{{ NAME }}]]>{{ NAME }}", "&]]>");
    assert_eq!(section, "<![CDATA[&]]]]><![CDATA[>]]>&amp;]]&gt;");
    assert_eq!(body("text/html", "{{ NAME | safe }}", "<hr>"), "<hr>");
}

#[test]
fn a_value_in_json_is_escaped_once_inside_and_outside_quotes() {
    let name = "a \"b\" \\n <\n";
    for value in [
        "{{ NAME }}",
        "{{ NAME | tojson }}",
        r#""{{ NAME }}""#,
        r#""{{ (NAME | tojson)[1:-1] }}""#,
        "{{ [NAME] | map('tojson') | join(',') }}",
    ] {
        for start in ["", "{# comment #}"] {
            let template = format!(r#"{start}{{"a": {value}, "n": {{{{ count }}}}}}"#);
            let body = body("application/vnd.api+JSON", &*template, name);
            let parsed = serde_json::from_str::<Value>(&body).ok();
            assert_eq!(parsed, Some(json!({ "a": name, "n": 1 })), "{template}");
        }
    }
    assert_eq!(body("application/json", "Down: {{ NAME }}", "a"), "Down: a");
}

#[test]
fn an_error_names_the_undefined_variable() {
    for (template, name) in [
        ("{{ other | default(1) }} {{ titel }}", "titel"),
        ("a {{ titel | urlencode }}", "titel"),
        ("{{ monitor.name }}", "monitor"),
        ("{% if stat %}a{% endif %}", "stat"),
        ("a {{ items[0].nam }}", "items[0].nam"),
        (
            "{% for i in items %}{{ i.nam ~ i.labels.site }}{% endfor %}",
            "i.nam",
        ),
    ] {
        for keys in [
            "webhook: { url: 'http://a', body: '@' }",
            "webhook: { url: 'http://a', body: { a: '@' } }",
            "webhook: { url: 'http://a', body: '@', headers: { Content-Type: text/xml } }",
            "slack: 'http://a', message: { body: '@' }",
        ] {
            let error = &parse(&keys.replace('@', template)).expect_err(template)[0].message;
            assert!(error.contains(&format!("'{name}'")), "{template}: {error}");
        }
    }
}
