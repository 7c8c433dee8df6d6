//! Renders the Markdown of public texts as HTML.

mod urls;

use maud::{Html, html};
use pulldown_cmark::{Event, Tag, TagEnd};
use service::status_pages::markdown::parse;

/// The text as block elements. It has no character that XML cannot represent.
pub(crate) fn html(text: &str) -> Html {
    let mut out = String::new();
    let mut is_literal = false;
    for event in parse(text) {
        let markup = match event {
            Event::Text(text) if is_literal => html! { (&*text) }.into_string(),
            Event::Text(text) => urls::linked(&text).into_string(),
            Event::Code(text) => html! { code { (&*text) } }.into_string(),
            Event::Start(Tag::Link { dest_url, .. }) => {
                is_literal = true;
                let url = html! { (&*dest_url) }.into_string();
                format!("<a href=\"{url}\" rel=\"{}\">", urls::REL)
            }
            Event::End(TagEnd::Link) => {
                is_literal = false;
                "</a>".to_owned()
            }
            Event::Start(Tag::List(Some(first))) if first != 1 => format!("<ol start=\"{first}\">"),
            Event::Start(tag) => element(tag.to_end())[0].to_owned(),
            Event::End(tag) => element(tag)[1].to_owned(),
            Event::SoftBreak | Event::HardBreak => "<br>".to_owned(),
            Event::Rule => "<hr>".to_owned(),
            _ => continue,
        };
        out.push_str(&markup);
    }
    Html::from_already_escaped(out)
}

const fn element(tag: TagEnd) -> [&'static str; 2] {
    match tag {
        TagEnd::Paragraph => ["<p>", "</p>"],
        // The levels of headings belong to the surrounding page.
        TagEnd::Heading(_) => ["<p><strong>", "</strong></p>"],
        TagEnd::CodeBlock => ["<pre>", "</pre>"],
        TagEnd::List(true) => ["<ol>", "</ol>"],
        TagEnd::List(false) => ["<ul>", "</ul>"],
        TagEnd::Item => ["<li>", "</li>"],
        TagEnd::Emphasis => ["<em>", "</em>"],
        TagEnd::Strong => ["<strong>", "</strong>"],
        _ => ["", ""],
    }
}

#[cfg(test)]
mod tests {
    use service::status_pages::markdown::plain;

    use super::*;

    #[test]
    fn the_supported_syntax_becomes_elements() {
        let text = "# Cause\n\na\n**b** *c* `<d>`\n\n- e\n- [f](mailto:g@h.example)\n\n3. i";
        assert_eq!(
            html(text).into_string(),
            "<p><strong>Cause</strong></p><p>a<br><strong>b</strong> <em>c</em> <code>&lt;d&gt;</code></p>\
             <ul><li>e</li><li><a href=\"mailto:g@h.example\" rel=\"nofollow noopener\">f</a></li></ul>\
             <ol start=\"3\"><li>i</li></ol>"
        );
        assert_eq!(
            plain(text),
            "Cause\n\na\nb c <d>\n\n- e\n- f (g@h.example)\n\n3. i"
        );
    }

    #[test]
    fn everything_else_stays_text() {
        for text in [
            "<script>alert(1)</script>",
            "<!-- a --> &amp; &#0;",
            "> 5% of requests",
            "[EU]: restored",
            r"\\files\share and C:\Users\.old",
            "2*4 nodes with 3*8 disks",
            "/v1/*/users and /v2/*/orders",
            "*.a.example, *.b.example and max_open_files",
            "![a](b.png)",
            "[a](javascript:b) [c](/d) [e](data:f) [](mailto:g)",
        ] {
            assert_eq!(
                html(text).into_string(),
                html! { p { (text) } }.into_string()
            );
            assert_eq!(plain(text), text);
        }
    }

    #[test]
    fn a_backslash_escapes_a_delimiter() {
        assert_eq!(html(r"\*a\* \[b\]").into_string(), "<p>*a* [b]</p>");
    }

    #[test]
    fn a_list_keeps_its_numbers() {
        assert_eq!(
            html("24. Dezember\n25. Dezember\n31. Dezember").into_string(),
            "<ol start=\"24\"><li>Dezember</li><li>Dezember</li></ol>\
             <ol start=\"31\"><li>Dezember</li></ol>"
        );
        assert_eq!(plain("24. a\n31. b"), "24. a\n\n31. b");
        assert_eq!(plain("1. a\n1. b"), "1. a\n2. b");
    }

    #[test]
    fn a_bare_url_keeps_its_underscores_and_can_be_bold() {
        let url = "https://a.example/__init__.py?b=_c_&d";
        let link = html! { a href=(url) rel="nofollow noopener" { (url) } };
        assert_eq!(
            html(url).into_string(),
            html! { p { (link) } }.into_string()
        );
        assert_eq!(
            html(&format!("**{url}**")).into_string(),
            html! { p { strong { (link) } } }.into_string()
        );
    }
}
