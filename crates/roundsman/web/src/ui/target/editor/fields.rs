//! The fields of the target form: their texts, their config keys and their order.

use probes::profile::{Address, Profile};

use super::input::{Input, Item, Shape};
use crate::ui::common::document::Control::{Choice, Duration, Flag, List, Pairs, Text};
use crate::ui::common::form::Field;
use crate::ui::common::labels::Labels;

/// The kinds that an API target may use, with their labels.
pub(super) fn kinds() -> impl Iterator<Item = (&'static str, &'static str)> {
    Profile::all()
        .into_iter()
        .filter_map(|kind| Some((kind.name, kind.label?)))
}

pub(super) fn known_kind(text: &str) -> Option<&'static str> {
    kinds().map(|(name, _)| name).find(|name| *name == text)
}

/// Selects the kinds to which a part of the form applies.
pub(super) type Filter = fn(&Profile) -> bool;

pub(super) const ADDRESSED: Filter = |kind| kind.address.is_some();
pub(super) const CHECKED: Filter = |kind| kind.is_checked;
pub(super) const CONTAINER: Filter = |kind| kind.address == Some(Address::Container);
const ZONED: Filter = |kind| kind.is_checked && !kind.needs_node;
const TIMED: Filter = |kind| kind.is_timed;
const SECURED: Filter = |kind| kind.has_certificate;
const DOMAIN: Filter = |kind| kind.name == "domain";

pub(super) const ADDRESS: Field = Field::new(
    "address",
    "Address",
    "example.org",
    "A URL, a domain name, host:port or an IP address.",
);
pub(super) const KIND: Field = Field::new("kind", "Kind", "", "");
pub(super) const NAME: Field = Field::new("name", "Name", "Automatic", "");
pub(super) const SETTINGS: Field = Field::new(
    "settings",
    "Other keys of the target",
    "http:\n  max_redirects: 3",
    "As in the config file, but without variables and files.",
);

/// Inputs that are shown together. A section with a title can be collapsed.
pub(super) struct Section {
    pub(super) title: &'static str,
    pub(super) inputs: &'static [Input],
}

pub(super) fn all() -> impl Iterator<Item = &'static Input> {
    SECTIONS.iter().flat_map(|section| section.inputs)
}

/// The fields of one kind, for the messages that name their keys.
pub(super) fn labels(kind: &str) -> Labels {
    let inputs = all().filter(|it| !matches!(it.shape, Shape::Part(_)));
    let inputs = inputs.filter_map(|it| Some(it.setting(it.keys(kind)?, it.control())));
    let mut labels = Labels::from_iter(inputs);
    labels.name(ADDRESS, &["url"]);
    labels.name(ADDRESS, &["address"]);
    labels.name(ADDRESS, &["container"]);
    labels
}

/// One row of [`SECTIONS`]: name, label, example, hint, shape, and the keys for each kind that has the field.
macro_rules! input {
    ($name:literal, $label:literal, $example:literal, $hint:literal, $shape:expr, $($($key:ident).+),+ $(; $only:expr)?) => {
        Input {
            field: Field::new($name, $label, $example, $hint),
            shape: $shape,
            places: &[$(&[$(stringify!($key)),+]),+],
            only: [$(Some($only),)? None][0],
        }
    };
}

const TEXT: Shape = Shape::Plain(Text);
/// Not for warnings, where a number is more likely to mean days or milliseconds.
const DURATION: Shape = Shape::Plain(Duration);
const LIST: Shape = Shape::Plain(List);

#[rustfmt::skip]
const METHODS: Shape = Shape::Plain(Choice(&[
    ("", "GET"), ("HEAD", "HEAD"), ("POST", "POST"), ("PUT", "PUT"), ("PATCH", "PATCH"), ("DELETE", "DELETE"), ("OPTIONS", "OPTIONS"),
]));
#[rustfmt::skip]
const RECORDS: Shape = Shape::Plain(Choice(&[
    ("", "A"), ("AAAA", "AAAA"), ("CAA", "CAA"), ("CNAME", "CNAME"), ("MX", "MX"), ("NS", "NS"), ("PTR", "PTR"), ("SOA", "SOA"),
    ("SRV", "SRV"), ("TXT", "TXT"),
]));
#[rustfmt::skip]
const STARTTLS: Shape = Shape::Plain(Choice(&[
    ("", "None"), ("smtp", "SMTP"), ("imap", "IMAP"), ("pop3", "POP3"), ("ftp", "FTP"), ("postgres", "PostgreSQL"),
]));
#[rustfmt::skip]
const COMPARISONS: Shape = Shape::Part(Choice(&[
    ("", "equals"), ("not_equals", "does not equal"), ("less", "is less than"), ("at_most", "is at most"),
    ("greater", "is greater than"), ("at_least", "is at least"), ("matches", "matches the regex"), ("exists", "exists"),
    ("absent", "is absent"),
]));
#[rustfmt::skip]
const DOWN_IF: Shape = Shape::Plain(Choice(&[("", "Most zones fail"), ("any", "Any zone fails"), ("all", "All zones fail")]));

#[rustfmt::skip]
pub(super) static SECTIONS: [Section; 8] = [
    Section { title: "", inputs: &[
        input!("keyword", "Page must contain", "Any text", "", Shape::Item(Item::Keyword), http.expect.body.matches),
        input!("status", "Expected status", "200-299", "", LIST, http.expect.status),
        input!("send", "Send", "Nothing", r"Write a line break as \r\n.", Shape::Item(Item::Send), tcp.dialogue, udp.dialogue),
        input!("expect", "Expected response", "Anything", "A regex.", Shape::Item(Item::Expect), tcp.dialogue, udp.dialogue),
        input!("message", "Send", "Nothing", "", TEXT, websocket.send),
        input!("reply", "Expected message", "Anything", "A regex.", TEXT, websocket.expect),
        input!("starttls", "STARTTLS", "", "For a port that starts without TLS, such as 587.", STARTTLS, tls.starttls),
        input!("service", "Service", "The whole server", "", TEXT, grpc.service),
        input!("tls", "Connect with TLS", "", "", Shape::Plain(Flag(true)), tcp.tls, grpc.tls),
        input!("packets", "Packets per check", "1", "", TEXT, icmp.packets),
        input!("max_loss", "Accepted loss in percent", "0", "", TEXT, icmp.max_loss),
        input!("dns_type", "Record type", "", "", RECORDS, dns.type),
        input!("dns_server", "Name server", "The system's", "", TEXT, dns.server),
        input!("dns_records", "Expected answer", "Any record", "All records, separated by commas, as dig +short prints them.", LIST, dns.expect.records),
        input!("domain_expires", "Expiry date", "From the registry", "As YYYY-MM-DD, if the registry publishes none. Update it after each renewal.", TEXT, domain.expires),
        input!("warn_domain", "Warn before it expires", "30d", "", TEXT, warn.domain_valid_for; DOMAIN),
        input!("db_user", "User", "From the URL", "", TEXT, postgres.user, mysql.user),
        input!("db_password", "Password", "From the URL", "", TEXT, postgres.password, mysql.password),
        input!("db_name", "Database", "From the URL", "", TEXT, postgres.database, mysql.database),
        input!("db_query", "Query", "SELECT 1", "", TEXT, postgres.query, mysql.query),
        input!("db_value", "Expected first value", "Any value", "", TEXT, postgres.expect.value, mysql.expect.value),
        input!("daemon", "Daemon", "docker", "A name in node.docker.", TEXT, docker.daemon),
        input!("docker_grace", "Time to become healthy", "2m", "For a new container.", DURATION, docker.grace),
        input!("every", "Expected every", "", "Such as 5m or 1d.", DURATION, push.every),
        input!("cron", "Or on a cron schedule", "", "For 03:00 every night: 0 3 * * *", TEXT, push.cron),
        input!("zone", "Time zone of the job's machine", "UTC", "Such as Europe/Berlin. If this is empty, the cron schedule is in UTC.", TEXT, push.zone),
        input!("grace", "Grace time", "Automatic", "How late a heartbeat may be.", DURATION, push.grace),
    ] },
    Section { title: "", inputs: &[
        input!("interval", "Check every", "10s", "", DURATION, interval),
        input!("retry_interval", "Retry after", "No faster retries", "Such as 5s. Confirms a failure or a recovery sooner.", DURATION, retry_interval; CHECKED),
        input!("group", "Group", "None", "", TEXT, group),
        input!("labels", "Labels", "team=pay, critical", "", Shape::Labels, labels),
        input!("public", "Label status_page", "Not shown", "This label publishes the target under this name.", TEXT, labels.status_page),
    ] },
    Section { title: "Request", inputs: &[
        input!("method", "Method", "", "", METHODS, http.method),
        input!("headers", "Headers", "Content-Type: application/json", "One per line.", Shape::Plain(Pairs), http.headers, websocket.headers),
        input!("request_body", "Body", "", "", Shape::Lines, http.body),
        input!("no_redirects", "Do not follow redirects", "", "", Shape::Plain(Flag(false)), http.follow_redirects),
        input!("ping_source", "Source address", "Automatic", "An IP address of the node.", TEXT, icmp.source),
        input!("ping_ttl", "TTL", "The system's", "The maximum number of hops.", TEXT, icmp.ttl),
    ] },
    Section { title: "Authentication", inputs: &[
        input!("username", "User name", "", "", TEXT, http.auth.basic.username, websocket.auth.basic.username),
        input!("password", "Password", "", "", TEXT, http.auth.basic.password, websocket.auth.basic.password),
        input!("bearer", "Or a bearer token", "", "", TEXT, http.auth.bearer.token, websocket.auth.bearer.token),
        input!("push_token", "Token", "Generated", "Part of the URL that the job calls.", TEXT, push.token),
    ] },
    Section { title: "JSON and text rules", inputs: &[
        input!("json_path", "JSON path", "$.status", "", Shape::Item(Item::Rule), http.expect.body.json),
        input!("json_comparison", "Comparison", "", "", COMPARISONS, http.expect.body.json),
        input!("json_value", "Value", "ok", "", Shape::Part(Text), http.expect.body.json),
        input!("absent_keyword", "Page must not contain", "", "", Shape::Item(Item::Keyword), http.expect.body.not_matches),
        input!("body", "Page must match the regex", "", "", Shape::Item(Item::Regex), http.expect.body.matches),
    ] },
    Section { title: "Certificate", inputs: &[
        input!("warn_certificate", "Warn before it expires", "Automatic", "Such as 30d, or off. By default, a quarter of its lifetime, at most 21 days.", TEXT, warn.cert_valid_for; SECURED),
        input!("insecure", "Accept any certificate, such as a self-signed one", "", "", Shape::Plain(Flag(false)), http.tls.verify, websocket.tls.verify, tls.verify),
    ] },
    Section { title: "Timing and dependencies", inputs: &[
        input!("timeout", "Timeout", "10s", "", DURATION, timeout; CHECKED),
        input!("fall", "Failures until down", "3", "", TEXT, fall),
        input!("rise", "Successes until up", "2", "", TEXT, rise),
        input!("warn_latency", "Warn if slower than", "Never", "Such as 500ms.", TEXT, warn.latency; TIMED),
        input!("depends_on", "Depends on", "No other target", "No notifications while one of these is down.", LIST, depends_on),
    ] },
    Section { title: "Zones", inputs: &[
        input!("from", "Check from one of these zones", "Any zone", "", LIST, from; ZONED),
        input!("from_each", "Or from each of these zones", "", "Zone names, or the word all.", LIST, from.each; ZONED),
        input!("down_if", "With each zone, down if", "", "", DOWN_IF, from.down_if; ZONED),
        input!("from_node", "Only on node", "", "A container belongs to the node on which you add it, unless you name another.", TEXT, from.node; CHECKED),
        input!("confirm", "Other nodes that confirm", "2", "", TEXT, confirm; ZONED),
    ] },
];
