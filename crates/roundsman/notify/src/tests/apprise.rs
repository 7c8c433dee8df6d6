//! The `apprise` sink, against a server with the rules of Apprise API's notification routes.

use super::*;

/// It stores the configuration `ops`, whose services have the tags `chat` and `broken`.
/// Of the URLs in a request, it ignores those with an unknown scheme, and
/// cannot deliver to `down://`.
fn server() -> Server {
    Server::start(|request| {
        let json: Value = serde_json::from_str(&request.body).unwrap_or_default();
        let field = |name: &str| json[name].as_str().unwrap_or_default();
        let is_valid = header(request, "content-type").contains("/json")
            && !field("body").is_empty()
            && ["info", "success", "warning", "failure"].contains(&field("type"))
            && ["text", "markdown", "html"].contains(&field("format"));
        let has = |scheme: &str| field("urls").contains(scheme);
        let status = match request.split(' ').nth(1).unwrap().trim_end_matches('/') {
            path if !path.starts_with("/notify") => 404,
            _ if !is_valid => 400,
            "/notify/ops" if field("tag") == "chat" => 200,
            "/notify/ops" => 424,
            "/notify" if has("down://") => 424,
            "/notify" if has("json://") => 200,
            _ => 204,
        };
        // A server with one worker also returns the lines of concurrent requests.
        let failure = format!("Failed to send {}", field("urls"));
        let details = [
            ["WARNING", "now", &failure],
            ["INFO", "now", "Sent JSON POST notification."],
        ];
        let error = (status != 200).then_some("One or more notifications could not be sent");
        let body = json!({ "error": error, "details": details }).to_string();
        response(status, "", if status == 204 { "" } else { &body })
    })
}

fn keys(server: &Server, settings: &str) -> String {
    format!("apprise: {}", settings.replace("URL", &server.url))
}

#[test]
fn a_stored_configuration_receives_the_tag_and_the_type_of_each_message() {
    let server = server();
    let keys = keys(&server, "{ url: URL/notify/ops, tag: chat }");
    for message in of_every_state("s") {
        assert_eq!(deliver(&keys, &message), Answer::Delivered);
        let expected = match (message.act, message.items[0].kind) {
            (Act::Ends, _) => "success",
            (_, Kind::Outage) => "failure",
            _ => "warning",
        };
        let body = received(&server);
        assert_eq!([&body["type"], &body["format"]], [expected, "text"]);
    }
}

#[test]
fn only_status_200_is_a_delivery() {
    let server = server();
    for (settings, expected) in [
        ("{ url: URL, urls: 'json://a' }", "Delivered"),
        ("{ url: URL/notify/, urls: 'json://a' }", "Delivered"),
        ("URL/notify/other", "Refused(\"status 204: Apprise sent"),
        ("{ url: URL, urls: 'typo://a' }", "Refused(\"status 204"),
        (
            "{ url: URL/notify/ops, tag: broken }",
            "Doubtful([], \"status 424",
        ),
        ("URL/cfg/ops", "Refused(\"status 404"),
    ] {
        let answer = format!("{:?}", send(&keys(&server, settings)));
        assert!(answer.starts_with(expected), "{settings}: {answer}");
    }
    for (status, body, expected) in [
        (400, "", "Refused"),
        (406, "", "Refused"),
        (431, "", "Rejected"),
        (500, "", "Lost"),
        (504, "", "Doubtful"),
        (200, "<html>Sign in", "Lost"),
    ] {
        let address = respond_with(response(status, "", body));
        let answer = format!("{:?}", send(&format!("apprise: 'http://{address}'")));
        assert!(answer.starts_with(expected), "{status}: {answer}");
    }
}

#[test]
fn a_failing_url_is_reported_without_its_secret_and_retried_alone() {
    let server = server();
    let urls = "['json://a?to=b,c', 'down://k3v9x2m7q1w8, typo://a']";
    let keys = keys(&server, &format!("{{ url: URL, urls: {urls} }}"));
    let mut message = outage();
    for _ in 0..2 {
        let Answer::Doubtful(reached, why) = deliver(&keys, &message) else {
            panic!("two URLs fail")
        };
        assert!(why.starts_with("URL 2: status 424") && why.contains("URL 3: status 204"));
        assert!(!why.contains("k3v9x2"), "{why}");
        message.reached = reached;
    }
    let requests = String::from_iter(server.requests().iter().map(|it| &**it));
    let counts = ["\"json://a?to=b,c\"", "\"down://", "\"typo://a\""];
    assert_eq!(counts.map(|it| requests.matches(it).count()), [1, 2, 2]);
}

#[test]
fn settings_that_the_server_would_ignore_or_reject_are_errors() {
    let many = format!("url: 'http://x/', urls: '{}'", "a://b ".repeat(21));
    for (settings, expected) in [
        ("url: 'http://x/notify/a', urls: 'a://b'", "a key"),
        ("url: 'http://x/', urls: 'a://b', tag: a", "either 'tag'"),
        ("url: 'http://x/notify/a', tag: 'a.b'", "'tag' must be"),
        ("url: 'http://x/', urls: k3v9x2", "Apprise URLs"),
        ("urls: 'a://b'", "needs a 'url'"),
        (&many, "limit: 20"),
    ] {
        let errors = parse(&format!("apprise: {{ {settings} }}")).unwrap_err();
        let error = &errors[0].message;
        assert!(
            error.contains(expected) && !error.contains("k3v9"),
            "{error}"
        );
    }
}
