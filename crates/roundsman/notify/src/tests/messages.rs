//! Time zones, message templates and the durations in recoveries.

use super::services::{SERVICES, jobs};
use super::*;

/// The services with `message`, and where their payloads have the text.
const TEXTS: [(&str, &str); 9] = [
    ("slack", "/text"),
    ("discord", "/content"),
    ("teams", "/attachments/0/content/body/1/text"),
    ("ntfy", "/message"),
    ("gotify", "/message"),
    ("pushover", "/message"),
    ("telegram", "/text"),
    ("pagerduty", "/payload/custom_details/text"),
    ("apprise", "/body"),
];

fn keys(kind: &str, server: &Server, more: &str) -> String {
    let (_, own) = SERVICES.iter().find(|it| it.0 == kind).unwrap();
    let address = server.address;
    format!("{kind}: {{ url: 'http://{address}/'{own} }}, {more}")
}

/// The payload that a sink with the further keys `more` sends.
fn payload(kind: &str, more: &str, message: &Message) -> Value {
    let server = Server::accepting();
    let answer = deliver(&keys(kind, &server, more), message);
    assert_eq!(answer, Answer::Delivered, "{kind}");
    received(&server)
}

/// The text that a service receives from a body template, without the title.
fn rendered(kind: &str, template: &str, message: &Message) -> String {
    let more = format!("message: {}", json!({ "title": "T", "body": template }));
    let (_, field) = TEXTS.iter().find(|it| it.0 == kind).unwrap();
    let payload = payload(kind, &more, message);
    let text = payload.pointer(field).unwrap().as_str().unwrap();
    text.strip_prefix("T\n").unwrap_or(text).to_owned()
}

#[test]
fn every_service_shows_times_in_the_sinks_zone() {
    for (kind, _) in SERVICES {
        let body = payload(kind, "zone: Asia/Tokyo", &outage()).to_string();
        assert!(body.contains("since 1970-01-01 09:01:00 JST"), "{body}");
        assert!(!body.contains("UTC"), "{body}");
    }
    let body = payload("webhook", "zone: Asia/Dubai", &recovery_of(&outage()));
    let item = &body["items"][0];
    assert_eq!(item["since"], "1970-01-01T00:01:00.000Z");
    assert_eq!(item["local_since"], "1970-01-01 04:01:00 +04");
    assert_eq!(item["local_until"], item["local_since"]);
    assert_eq!(body["local_time"], "1970-01-01 05:02:00 +04");
}

#[test]
fn a_templates_markup_is_kept_and_a_values_is_escaped() {
    let message = named("<b> & *c* \"d\"");
    for (kind, expected) in [
        ("slack", "<i>*&lt;b&gt; &amp; ∗c∗ \"d\"*</i>"),
        ("discord", r#"<i>*\<b\> \& \*c\* "d"*</i>"#),
        ("teams", r#"<i>*\<b\> \& \*c\* "d"*</i>"#),
        ("telegram", "<i>*&lt;b&gt; &amp; *c* &quot;d&quot;*</i>"),
        ("apprise", "<i>*‹b› & *c* \"d\"*</i>"),
        ("ntfy", "<i>*<b> & *c* \"d\"*</i>"),
    ] {
        let text = rendered(kind, "<i>*{{ items[0].name }}*</i>", &message);
        assert_eq!(text, expected, "{kind}");
    }
    let custom = |kind| payload(kind, "message: { title: '<@&1> a' }", &outage());
    assert_eq!(custom("slack")["mrkdwn"], true);
    assert_eq!(custom("telegram")["parse_mode"], "HTML");
    assert_eq!(custom("discord")["allowed_mentions"]["parse"][1], "roles");
    let text = custom("slack")["text"].to_string();
    assert!(text.starts_with("\"<@&1> a\\nweb is down: "), "{text}");
}

#[test]
fn no_expression_avoids_the_escaping() {
    let message = named("\u{1}<x>");
    for template in [
        "{{ N | safe }}",
        "{{ ('' | safe) ~ N | lower }}",
        "{{ [N, ''] | join | trim | safe }}",
        "{{ '%s' | format(N) | safe }}",
        "{{ items | map(attribute='name') | list }}",
        "{% autoescape false %}{{ N }}{% endautoescape %}",
        "{% autoescape 'json' %}{{ N }}{% endautoescape %}",
        "{% set a %}{{ N }}{% endset %}{{ a | safe }}",
        "{% filter trim %}{{ N }}{% endfilter %}",
        "{% for a in [[N]] recursive %}{{ a if a is string else loop(a) }}{% endfor %}",
        "\u{1}{{ N }}",
    ] {
        let text = rendered("slack", &template.replace('N', "items[0].name"), &message);
        let is_escaped = text.contains("&lt;x") && !text.contains(['<', '\u{1}']);
        assert!(is_escaped && !text.contains("down"), "{template}: {text}");
    }
}

#[test]
fn a_targets_text_causes_no_mention_and_no_labelled_link() {
    let name = "<!here> @all a@everyone <@12345> [ok](http://b) <http://b|ok>";
    let live = ["<!here", "@all", "@everyone", "@12345", "](", "<http"];
    for kind in ["slack", "discord", "teams", "telegram", "apprise"] {
        let default = payload(kind, "zone: UTC", &named(name)).to_string();
        for text in [default, rendered(kind, "{{ title }}", &named(name))] {
            let text = text.replace("\\<", "");
            // Without a parse mode, Telegram has no tags.
            let mut live = live
                .iter()
                .filter(|it| kind != "telegram" || !it.starts_with('<'));
            assert!(!live.any(|it| text.contains(it)), "{kind}: {text}");
        }
    }
    for (kind, template, name, live) in [
        ("slack", "<N>", "!channel", "<!"),
        ("slack", "<N>", "http://b|ok", "|"),
        ("discord", "<@&N>", "12345", "&1"),
        ("telegram", "@N", "admin", "@a"),
        ("apprise", "[down]N", "(http://b)", "]("),
        ("apprise", "N(http://b)", "[ok]", "]("),
        ("apprise", "N -> down", "!channel|", "!c"),
    ] {
        let template = template.replace('N', "{{ items[0].name }}");
        let text = rendered(kind, &template, &named(name));
        assert!(!text.contains(live) && text.len() < 30, "{kind}: {text}");
    }
    let link = rendered("slack", "<{{ url }}|{{ count }}> a@b", &outage());
    assert_eq!(link, "<https://status.example/targets/web|1> a@b");
}

#[test]
fn addresses_in_default_messages_can_be_copied_and_clicked() {
    let with_address = |address: &str| {
        let mut message = outage();
        Arc::make_mut(&mut message.items[0].subject).address = address.into();
        message
    };
    let exact = [
        "https://social.example/@ops?by=@me#!top",
        "https://a.example/?ids[]",
        "http://[::1]",
        "https://***@a.example/",
        "ops@example.org",
    ];
    for kind in ["slack", "discord", "teams", "telegram", "apprise"] {
        let mail = (kind != "apprise").then_some("ops@hereford.example");
        for address in exact.into_iter().chain(mail) {
            let text = payload(kind, "zone: UTC", &with_address(address)).to_string();
            let text = text.replace("\\\\", "").replace("&amp;", "&");
            let is_whole = text.contains(address) && !text.contains('\u{200b}');
            assert!(is_whole, "{kind}: {text}");
        }
    }
    let message = with_address("https://a.example/@everyone?q=a|b!here");
    let text = payload("apprise", "zone: UTC", &message).to_string();
    assert!(text.contains("/%40everyone?q=a%7Cb%21here"), "{text}");
}

#[test]
fn a_value_is_unchanged_in_a_templates_link_or_code_and_cannot_end_it() {
    for (kind, template, name, expected) in [
        (
            "discord",
            "https://a.example/N",
            "my_db",
            "https://a.example/my_db",
        ),
        (
            "teams",
            "[a](https://a.example/N)",
            "my_db",
            "[a](https://a.example/my_db)",
        ),
        (
            "slack",
            "<https://a.example/N|a>",
            "_b|c",
            "<https://a.example/_b%7Cc|a>",
        ),
        (
            "slack",
            "<https://a.example/|N>",
            "*b*",
            "<https://a.example/|∗b∗>",
        ),
        (
            "telegram",
            "https://a.example/@N",
            "ops",
            "https://a.example/@ops",
        ),
        (
            "discord",
            "http://a/N",
            "@here *b*",
            r"http://a/%40here \*b\*",
        ),
        ("discord", "http://a/@N", "here", "http://a/@\u{200b}here"),
        ("discord", "`N` N", "a_`b", r"`a_ˋb` a\_ˋb"),
        ("discord", "```\nN\n```", "{a}", "```\n{a}\n```"),
        (
            "telegram",
            "<a href='N'>b</a>",
            "a'",
            "<a href='a&#39;'>b</a>",
        ),
    ] {
        let template = template.replace('N', "{{ items[0].name }}");
        assert_eq!(rendered(kind, &template, &named(name)), expected);
    }
}

#[test]
fn a_long_message_fits_without_a_cut_in_an_escape_or_in_the_templates_markup() {
    let each = "{% for i in items %}<b>{{ i.name }}</b>\n{% endfor %}<i>{{ text }}</i>";
    for count in [1, 60] {
        let message = jobs(count, &"&".repeat(100), &"&".repeat(3_000));
        for (kind, most) in [("slack", 4_000), ("telegram", 4_096)] {
            let text = rendered(kind, each, &message);
            assert!((3_000..=most).contains(&text.chars().count()), "{text}");
            assert!(!text.replace("&amp;", "").contains('&'), "{text}");
            let shown = text.matches("<b>").count();
            assert_eq!(text.matches("</b>").count(), shown);
            let end = match count - shown {
                0 => "</i>".to_owned(),
                others => format!("</i>\nand {others} more"),
            };
            assert!(text.ends_with(&end), "{text}");
        }
        let text = rendered("discord", each, &message);
        assert!(text.chars().count() <= 1_998 && text.contains("</i>"));
        assert!(!text.replace("\\&", "").contains('&'), "{text}");
    }
    let title = "message: { title: '{{ text }}' }";
    let title = &payload("ntfy", title, &jobs(9, "job", "line"))["title"];
    let title = title.as_str().unwrap();
    assert!(title.len() <= 250 && !title.contains('\n'), "{title}");
}

#[test]
fn a_template_that_fails_or_is_empty_sends_the_default_message() {
    let message = jobs(6, "job", "line");
    for (kind, _) in TEXTS {
        let default = payload(kind, "zone: UTC", &message);
        for templates in [
            "title: a, body: '{{ titel if count > 5 else 1 }}'",
            "title: ' {{ items[0].labels.none }} '",
            "body: '{% for i in range(70000 if count > 5 else 1) %}a{% endfor %}'",
        ] {
            if kind == "slack" || !templates.contains("range") {
                let more = format!("message: {{ {templates} }}");
                assert_eq!(payload(kind, &more, &message), default, "{templates}");
            }
        }
    }
}

#[test]
fn markup_that_the_service_rejects_is_replaced_with_the_default_message() {
    let server = Server::start(|request| {
        if request.contains("parse_mode") {
            response(400, "", r#"{"ok":false,"error_code":400}"#)
        } else {
            response(200, "", r#"{"ok":true}"#)
        }
    });
    let keys = keys("telegram", &server, "message: { body: '<b>{{ text }}' }");
    assert_eq!(deliver(&keys, &outage()), Answer::Delivered);
    let text = received(&server)["text"].to_string();
    assert!(text.contains("web is down") && !text.contains("<b>"));
}

#[test]
fn invalid_and_useless_message_settings_are_errors() {
    let slack = "slack: 'http://x/'";
    let long = format!("message: {{ title: {} }}", "a".repeat(251));
    for (kind, keys, expected) in [
        (slack, "zone: Mars/Base", "unknown time zone"),
        (slack, "message: { title: '{{ titel }}' }", "message.title"),
        (slack, "message: { body: '{% if %}' }", "message.body"),
        (
            slack,
            "message: { title: '{{ cause }}', body: \"{{ x if event == 'recovery' }}\" }",
            "undefined",
        ),
        (slack, "message: { body: ' ' }", "is empty"),
        (slack, "message: { text: a }", "unknown key 'text'"),
        (slack, &long, "size limit"),
        ("webhook: 'http://x/'", "message: {}", "'webhook.body'"),
        ("alertmanager: 'http://x/'", "message: {}", "not support"),
        ("exec: 'true'", "message: { title: a }", "not support"),
        ("alive: 'http://x/'", "message: { title: a }", "not support"),
        ("alive: 'http://x/'", "zone: UTC", "remove 'zone'"),
    ] {
        let errors = parse(&format!("{kind}, {keys}")).unwrap_err();
        assert!(errors[0].message.contains(expected), "{keys}: {errors:?}");
    }
}

#[test]
fn every_service_is_told_how_long_single_and_grouped_outages_lasted() {
    let recovery = |count, end| {
        let mut message = recovery_of(&jobs(count, "job", ""));
        for (item, minutes) in message.items.iter_mut().zip(5..) {
            item.ended = Some((Wall(item.began.0 + minutes * 60_000), end));
        }
        message
    };
    for (kind, _) in SERVICES {
        let grouped = match kind {
            "alertmanager" => "job29 is up again after 34m",
            _ => "30 targets are up again after 5m to 34m: job0",
        };
        for (message, expected) in [
            (recovery(1, End::Well), "job0 is up again after 5m"),
            (recovery(30, End::Well), grouped),
            (recovery(1, End::Paused), "and lasted 5m"),
        ] {
            let body = payload(kind, "zone: UTC", &message).to_string();
            assert!(body.contains(expected), "{kind}: {body}");
        }
    }
}

#[test]
fn every_service_reports_the_end_of_a_gap_without_claiming_an_outage() {
    for (kind, _) in SERVICES {
        for (count, end) in [(1, End::Well), (3, End::Well), (1, End::Paused)] {
            let mut message = recovery_of(&jobs(count, "job", ""));
            for item in &mut message.items {
                (item.is_gap, item.ended) = (true, Some((Wall(item.since.0 + 300_000), end)));
            }
            let body = payload(kind, "zone: UTC", &message).to_string();
            let is_closed = end == End::Paused || body.contains("can be checked again after 5m");
            assert!(is_closed, "{kind}: {body}");
            assert!(
                !body.contains("up again") && !body.contains("outage began"),
                "{body}"
            );
        }
    }
}

#[test]
fn templates_get_the_kind_of_incident_and_an_outage_has_its_own_start() {
    let mut message = recovery_of(&jobs(2, "job", ""));
    let key = message.items[1].key();
    message.items[0].is_gap = true;
    (message.items[1].since, message.items[1].ended) =
        (Wall(120_000), Some((Wall(180_000), End::Well)));
    let body = payload("webhook", "zone: UTC", &message);
    let (gap, outage) = (&body["items"][0], &body["items"][1]);
    assert_eq!(
        [&body["incident"], &gap["incident"], &outage["incident"]],
        ["mixed", "gap", "outage"]
    );
    assert_eq!([&gap["kind"], &outage["key"]], ["outage", &key]);
    assert_eq!(
        [&outage["since"], &outage["duration"]],
        ["1970-01-01T00:02:00.000Z", "1m"]
    );
}
