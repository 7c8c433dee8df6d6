//! Translates the cells of a row that change its check.
//!
//! A cell that cannot be applied is a warning and not an error, because an inventory can use a
//! header such as "Type" for something else. For the same reason, no warning quotes a cell.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use config_reader::{Decoder, duration_text};
use serde_json::Value;

use super::columns::{Column, Role, fold, unit};
use super::table::Row;
use super::{Effect, Warning};
use crate::address::{self, split_scheme};

/// The default interval, which is also the timeout of a list's targets on a running node.
const USUAL: Duration = Duration::from_secs(10);
/// A longer timeout is probably a number of milliseconds.
const TIMEOUT_MAX: Duration = Duration::from_mins(5);
const SHORTEST: Duration = Duration::from_millis(100);

/// The scheme for each kind of check. `web` stands for either HTTP or HTTPS.
const KINDS: [(&str, &str); 8] = [
    ("http", "http"),
    ("web", "https httphttps keyword"),
    ("icmp", "ping icmp"),
    ("tcp", "port tcp tcpport"),
    ("tls", "tls ssl certificate"),
    ("dns", "dns"),
    ("domain", "domain"),
    ("push", "heartbeat push cronjob"),
];
/// UptimeRobot's types name the condition for an alert, so `not exists` requires the keyword.
const RULES: [(&str, &str); 2] = [
    (
        "matches",
        "notexists notexist doesnotexist alertnotexists keywordnotexists 2 contains mustcontain",
    ),
    (
        "not_matches",
        "exists exist alertexists keywordexists 1 notcontains doesnotcontain mustnotcontain",
    ),
];
/// The regex flag for each of UptimeRobot's case types.
const CASES: [(&str, &str); 2] = [
    ("", "casesensitive sensitive 0"),
    (ANY_CASE, "caseinsensitive insensitive 1"),
];
const ANY_CASE: &str = "(?i)";
const FLAGS: [(bool, &str); 2] = [(true, "true yes y on 1 x"), (false, "false no n off 0")];
/// Whether each state is a pause.
const STATES: [(bool, &str); 2] = [
    (true, "paused disabled"),
    (
        false,
        "up down seemsdown looksdown notcheckedyet started active enabled",
    ),
];

/// A cell that is not empty.
pub(super) type Cell<'a> = (&'a Column, String);
/// The cells that have not been applied yet.
pub(super) type Cells<'a> = BTreeMap<Role, Cell<'a>>;

pub(super) fn apply(row: &mut Row, mut cells: Cells<'_>) -> Result<(), String> {
    cells.retain(|_, cell| !["-", "n/a"].contains(&&*cell.1.to_lowercase()));
    // pandas writes the integers of a column with gaps as 443.0.
    for role in [
        Role::Port,
        Role::Status,
        Role::ExpectedStatus,
        Role::KeywordType,
        Role::KeywordCase,
    ] {
        if let Some((_, text)) = cells.get_mut(&role) {
            text.truncate(text.trim_end_matches(".0").len());
        }
    }

    let kind = cells.get(&Role::Kind).and_then(|it| meaning(&KINDS, &it.1));
    // Requesting the URL of another service's heartbeat would report the job as alive.
    row.is_heartbeat = kind == Some("push")
        || split_scheme(&row.address)
            .1
            .starts_with("heartbeat.uptimerobot.com/");
    if row.is_heartbeat || row.address.is_empty() {
        return Ok(());
    }

    let needs_keyword = cells
        .get(&Role::Kind)
        .is_some_and(|it| fold(&it.1) == "keyword");
    if needs_keyword && !cells.contains_key(&Role::Keyword) && !cells.contains_key(&Role::Forbidden)
    {
        row.warnings.push(Warning {
            text: "its keyword is missing; put it in a column 'keyword'".to_owned(),
            effect: Effect::WeakerCheck,
        });
    }

    pause(row, &mut cells);
    schedule(row, &mut cells);

    // Exports have the port 0 for monitors without one.
    cells.retain(|role, cell| *role != Role::Port || cell.1 != "0");
    if kind != Some("icmp")
        && let Some((_, port)) = cells.remove(&Role::Port)
    {
        row.address = with_port(&row.address, &port)?;
    }
    choose_kind(row, &mut cells);

    match address::kind(&row.address) {
        Some("http") => {
            keywords(row, &mut cells);
            request(row, &mut cells);
        }
        Some("domain") => {
            let date = |text: &str| text.parse::<jiff::civil::Date>().ok();
            if let Some(date) = take(
                row,
                &mut cells,
                Role::Expires,
                "write it as YYYY-MM-DD",
                date,
            ) {
                row.probe["expires"] = date.to_string().into();
            }
        }
        Some("icmp") if kind == Some("tcp") => row.warnings.push(Warning {
            text: "its port is missing, so it is only pinged; put the port in a column 'port'"
                .to_owned(),
            effect: Effect::WeakerCheck,
        }),
        Some("dns") if kind == Some("dns") => row.warnings.push(Warning {
            text:
                "it only checks that the name resolves; set 'server' or 'expect' in its 'dns' probe"
                    .to_owned(),
            effect: Effect::WeakerCheck,
        }),
        _ => {}
    }

    for (column, _) in cells.into_values() {
        reject(row, column, "this check has no such setting");
    }
    Ok(())
}

fn meaning<T: Copy>(table: &[(T, &str)], text: &str) -> Option<T> {
    let word = fold(text);
    let found = table.iter().find(|it| it.1.split(' ').any(|it| it == word));
    found.map(|it| it.0)
}

/// Removes a cell, and warns unless `parse` accepts it.
fn take<T>(
    row: &mut Row,
    cells: &mut Cells<'_>,
    role: Role,
    remedy: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Option<T> {
    let (column, text) = cells.remove(&role)?;
    let value = parse(&text);
    if value.is_none() {
        reject(row, column, remedy);
    }
    value
}

fn reject(row: &mut Row, column: &Column, remedy: &str) {
    row.warnings.push(Warning {
        text: format!(
            "the value in the column '{}' is not applied; {remedy}",
            column.title
        ),
        effect: match column.role {
            Role::Keyword | Role::Forbidden | Role::Path => Effect::WeakerCheck,
            _ => Effect::Changed,
        },
    });
}

fn pause(row: &mut Row, cells: &mut Cells<'_>) {
    let mut flag = |role| {
        take(row, cells, role, "write true or false", |it| {
            meaning(&FLAGS, it)
        })
    };
    let paused = flag(Role::Paused);
    let enabled = flag(Role::Enabled);
    let mut is_paused = paused == Some(true) || enabled == Some(false);
    if cells
        .get(&Role::Status)
        .is_some_and(|it| codes(&it.1).is_none())
    {
        let remedy = "write paused, active or an HTTP status";
        is_paused |=
            take(row, cells, Role::Status, remedy, |it| meaning(&STATES, it)) == Some(true);
    }
    if is_paused {
        row.keys["paused"] = true.into();
    }
}

fn schedule(row: &mut Row, cells: &mut Cells<'_>) {
    let mut read = |role, longest| {
        let unit = cells.get(&role)?.0.unit;
        let remedy = format!(
            "write a duration with its unit, from 100ms to {}",
            duration_text(longest)
        );
        let parse =
            |text: &str| duration(text, unit).filter(|it| (SHORTEST..=longest).contains(it));
        take(row, cells, role, &remedy, parse)
    };

    let mut interval = read(Role::Interval, Duration::from_hours(24));
    let mut timeout = read(Role::Timeout, TIMEOUT_MAX);
    match (interval, timeout) {
        (Some(every), None) if every < USUAL => timeout = interval,
        (Some(every), Some(limit)) if limit > every => {
            row.warnings
                .push(Warning::of("the timeout is reduced to the interval"));
            timeout = interval;
        }
        (None, Some(limit)) if limit > USUAL => {
            row.warnings.push(Warning::of(
                "the interval is set to the timeout; add a column 'interval' for a longer one",
            ));
            interval = timeout;
        }
        _ => {}
    }

    for (key, span) in [("interval", interval), ("timeout", timeout)] {
        if let Some(span) = span {
            row.keys[key] = duration_text(span).into();
        }
    }
}

/// Reads `300`, `5 minutes` or `1m30s`.
pub(super) fn duration(text: &str, default_unit: &str) -> Option<Duration> {
    let text = text.to_lowercase();
    let text = text.trim_start_matches("every ");
    let (number, word) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let word = if word.is_empty() {
        default_unit
    } else {
        unit(word).unwrap_or(word)
    };
    let node = crate::tree::node_of(&format!("{}{word}", number.trim()).into());
    Decoder::without_files(&|_| None).duration("", &node)
}

/// Gives the address the scheme that the other cells call for.
fn choose_kind(row: &mut Row, cells: &mut Cells<'_>) {
    for role in [Role::Protocol, Role::Kind] {
        let remedy = "the address selects the check, unless you write http, https, ping, tcp with a port, tls, dns or domain, and the address has no part that this check would ignore";
        let given = row.address.clone();
        let convert = |text: &str| match meaning(&KINDS, text) {
            // The protocol of a web server is also TCP.
            Some("tcp" | "tls") if role == Role::Protocol && given.contains("://") => Some(given),
            Some(scheme) => with_scheme(&given, scheme),
            None => (address::kind(&given) == Some(&*fold(text))).then_some(given),
        };
        if let Some(address) = take(row, cells, role, remedy, convert) {
            row.address = address;
        }
    }
    let needs_http = [
        Role::Path,
        Role::Keyword,
        Role::Forbidden,
        Role::ExpectedStatus,
    ];
    if needs_http.iter().any(|it| cells.contains_key(it)) && row.address.contains(['.', ':']) {
        row.address = address::complete("http", &row.address);
    }
}

fn with_scheme(given: &str, scheme: &str) -> Option<String> {
    let (own, rest) = split_scheme(given);
    let authority = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?;
    let (host, port) = match authority.rsplit_once(':') {
        _ if authority.parse::<Ipv6Addr>().is_ok() => (authority, None),
        Some((host, port)) if net::has_port(authority) => (host, Some(port)),
        _ => (authority, None),
    };
    let has_path = rest.trim_end_matches('/').contains(['/', '?']);

    Some(match (scheme, &*own, port) {
        // These are left to the check of the address, which a scheme would satisfy.
        _ if !given.contains(['.', ':']) || given.parse::<ipnet::IpNet>().is_ok() => {
            given.to_owned()
        }
        ("http" | "web", "http" | "https", _) => given.to_owned(),
        ("web", "" | "tcp", _) | ("http", "" | "tcp", Some("443")) => {
            address::complete("http", rest)
        }
        ("http", "" | "tcp", _) => format!(
            "http://{}",
            split_scheme(&address::complete("http", rest)).1
        ),
        _ if own == scheme => given.to_owned(),
        // In an inventory, a type such as "DNS" describes the server, and must not weaken its check.
        _ if has_path || !matches!(&*own, "" | "tcp" | "http" | "https") => return None,
        ("icmp" | "dns" | "domain", _, Some(_)) | ("dns" | "domain", "http" | "https", _) => {
            return None;
        }
        ("tcp", _, Some(_)) | ("tls", ..) => format!("{scheme}://{authority}"),
        ("tcp", "http", None) => format!("tcp://{host}:80"),
        ("tcp", "https", None) => format!("tcp://{host}:443"),
        ("dns" | "domain", ..) if host.parse::<IpAddr>().is_ok() => return None,
        ("icmp" | "dns" | "domain", ..) => format!("{scheme}://{host}"),
        _ => return None,
    })
}

fn keywords(row: &mut Row, cells: &mut Cells<'_>) {
    let rule = cells.remove(&Role::KeywordType);
    let remedy = "write sensitive or insensitive";
    let case = take(row, cells, Role::KeywordCase, remedy, |it| {
        meaning(&CASES, it)
    });
    // UptimeRobot ignores case by default, and its export does not have that setting.
    let case = case.unwrap_or(if rule.is_some() { ANY_CASE } else { "" });
    let rule = rule.map_or(Some("matches"), |it| meaning(&RULES, &it.1));

    for (role, rule) in [
        (Role::Keyword, rule),
        (Role::Forbidden, Some("not_matches")),
    ] {
        let remedy = "write the keyword's type as 'must contain' or 'must not contain'";
        if let Some((rule, regex)) = take(row, cells, role, remedy, |it| {
            Some((rule?, format!("{case}{}", literal(it))))
        }) {
            let slot = &mut row.probe["expect"]["body"][rule];
            *slot = match slot.take() {
                Value::Null => regex.into(),
                first => vec![first, regex.into()].into(),
            };
        }
    }
}

/// The regex that matches `text`.
fn literal(text: &str) -> String {
    let escape = |c: char| r"\.+*?()|[]{}^$".contains(c).then_some('\\');
    text.chars()
        .flat_map(|c| escape(c).into_iter().chain([c]))
        .collect()
}

fn request(row: &mut Row, cells: &mut Cells<'_>) {
    let base = row.address.trim_end_matches('/').to_owned();
    let join = |path: &str| {
        let is_valid = !base.contains(['?', '#'])
            && !path.contains([' ', '\\'])
            && split_scheme(path).0.is_empty();
        let path = format!("/{}", path.trim_start_matches('/'));
        is_valid.then(|| {
            format!(
                "{}{path}",
                base.strip_suffix(&path)
                    .filter(|it| !it.ends_with('/'))
                    .unwrap_or(&base)
            )
        })
    };
    if let Some(url) = take(
        row,
        cells,
        Role::Path,
        "write the whole URL as the address",
        join,
    ) {
        row.address = url;
    }

    // A list of an API's routes must not make a node send DELETE every few seconds.
    let needs_body = row.probe.get("expect").is_some();
    let is_allowed = |it: &String| {
        matches!(
            (&**it, needs_body),
            ("GET" | "POST" | "OPTIONS", _) | ("HEAD", false)
        )
    };
    let remedy = "a list can set GET, POST, OPTIONS, and HEAD without a keyword, so set any other 'method' in the target";
    let method = take(row, cells, Role::Method, remedy, |it| {
        Some(it.to_uppercase()).filter(is_allowed)
    });
    if let Some(method) = method.filter(|it| it != "GET") {
        row.probe["method"] = method.into();
    }

    let expected = take(
        row,
        cells,
        Role::ExpectedStatus,
        "write codes such as 200, 200-299 or 2xx",
        codes,
    );
    // In an export, a plain "Status" can be the last result of a site that is broken.
    let is_healthy = |code: &String| code.starts_with(['2', '3']) || code == "401" || code == "403";
    let plain =
        |text: &str| codes(text).filter(|all| expected.is_none() && all.iter().all(is_healthy));
    let plain = take(
        row,
        cells,
        Role::Status,
        "to expect it, put it in a column 'expected status'",
        plain,
    );
    if let Some(codes) = expected.or(plain) {
        row.probe["expect"]["status"] = codes.into();
    }
}

/// Reads a list of HTTP status codes, ranges and classes.
fn codes(text: &str) -> Option<Vec<String>> {
    let is_code = |it: &str| matches!(it.replace("xx", "00").parse(), Ok(100..600_u16));
    let text = text.to_lowercase().replace(" - ", "-");
    let parts = text
        .trim_end_matches(" ok")
        .split([',', ';', '|', ' '])
        .filter(|it| !it.is_empty());
    let parts = Vec::from_iter(parts.map(str::to_owned));
    (!parts.is_empty() && parts.iter().all(|it| it.splitn(2, '-').all(is_code))).then_some(parts)
}

fn with_port(address: &str, port: &str) -> Result<String, String> {
    let invalid = |_| format!("'{port}' is not a port; enter a number up to 65535");
    let port: u16 = port.parse().map_err(invalid)?;
    if address.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{address}]:{port}"));
    }
    let rest = split_scheme(address).1;
    let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    let (start, path) = address.split_at(address.len() - rest.len() + authority.len());
    if !net::has_port(authority) {
        Ok(format!("{start}:{port}{path}"))
    } else if start.ends_with(&format!(":{port}")) {
        Ok(address.to_owned())
    } else {
        Err(format!(
            "the address has another port than {port}; remove one of them"
        ))
    }
}
