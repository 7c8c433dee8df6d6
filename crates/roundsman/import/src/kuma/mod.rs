//! Imports Uptime Kuma 1.x and 2.x.
//!
//! [`source`] turns each supported input into a mapping of tables. [`convert`] makes a target of
//! each monitor, and then applies the tables that refer to monitors.

mod database;
mod dns;
mod docker;
mod domain;
mod http;
mod intent;
mod json;
mod keyword;
mod maintenance;
mod monitor;
mod mysql;
mod notifications;
mod pages;
mod probes;
mod servers;
mod source;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use config_reader::error::ConfigError;

use crate::Options;
use crate::builder::{Builder, Entry, Keys, Message, Node, Taken, Warning};
use crate::domain::Domains;
use crate::input::{Document, Input};
use crate::summary::Noun;
pub(crate) use database::{MAGIC, is_database, may_lack_log, read_untrusted};
use monitor::Monitor;
pub(crate) use source::{document, documents};

/// Settings of Kuma's own web server, accounts and storage.
const IRRELEVANT_SETTINGS: &str = "apiKeysEnabled checkBeta checkUpdate chromeExecutable \
    cloudflaredTunnelToken databasePatchedFiles database_version description disableAuth dnsCache \
    domainExpiryNotifyDays entryPage globalpingApiToken icon initServerTimezone jwtSecret \
    keepDataPeriodDays migrateAggregateTableState nscd primaryBaseURL rdapDnsData \
    searchEngineIndex serverTimezone statusPagePublished statusPageTags statusPageTheme \
    steamAPIKey title trustProxy webpushPrivateVapidKey webpushPublicVapidKey";

/// The differences by which a check tolerates more than Kuma in rare cases, each with the keys of the targets
/// that it concerns.
const LENIENT: [(&[&str], &str); 3] = [
    (
        &["http"],
        "HTTP checks have their own User-Agent, keep the cookies of a redirect also without HTTPS, \
         send no credentials along a redirect to a subdomain, and do not wait for the end of a \
         stream or of a large body that they do not match",
    ),
    (
        &["expect", "body"],
        "a body is matched in its declared charset and only up to 'max_body', and JSON keeps its \
         notation of numbers and its unusual escapes, which Uptime Kuma normalizes",
    ),
    (&["icmp"], crate::PING_NOTE),
];

pub(crate) fn import(
    documents: &[Document],
    options: Options<'_>,
) -> Result<Builder, Vec<ConfigError>> {
    crate::convert(documents, |documents| Ok(convert(documents, options)))
}

fn convert(documents: &[Document], options: Options<'_>) -> Builder {
    let mut builder = Builder::default();
    builder.noun = Noun::Monitor;
    builder.has_routing = true;

    let mut defaults = Keys::default();
    defaults.put("interval", Node::plain("60s"));
    defaults.put("timeout", Node::plain("48s"));
    // Kuma changes state after one result, unless the monitor has retries.
    defaults.put("fall", Node::plain(1));
    defaults.put("rise", Node::plain(1));
    builder.section("defaults", defaults.map());

    let mut target_names = Names::new(150);
    let mut sink_names = Names::new(100);
    let mut domains = Domains::default();
    for document in documents {
        let tables = document.root();
        tables.irrelevant(&["version"]);
        ignore(tables.get("setting"), IRRELEVANT_SETTINGS);
        for table in tables.get(database::OTHER_TABLES).strings() {
            builder.skip(Message::new(
                "the table {} is not imported",
                [Message::quoted(table)],
            ));
        }

        let mut monitors = Monitors::read(tables, &mut target_names);
        for monitor in &mut monitors.all {
            let server = servers::address_of(monitor);
            if server.is_some() {
                builder.servers.push(monitor.entry.name.clone());
            }
            monitor.convert(tables, server.filter(|_| options.port_checks));
        }

        pages::convert(tables, &mut monitors, &mut builder);
        notifications::convert(tables, &mut monitors, &mut sink_names, &mut builder);
        maintenance::convert(tables, &mut monitors, &mut builder);
        monitors.finish(tables, &mut domains, &mut builder);
    }

    domains.finish(&mut builder);
    for (keys, difference) in LENIENT {
        if builder.uses(keys) {
            builder.warn_general(difference);
        }
    }
    builder
}

/// The rows of the table `monitor`, including groups.
struct Monitors<'a> {
    all: Vec<Monitor<'a>>,
    by_id: HashMap<String, usize>,
    children: HashMap<usize, Vec<usize>>,
}

impl<'a> Monitors<'a> {
    fn read(tables: Input<'a>, names: &mut Names) -> Self {
        let rows = tables.get("monitor").items().into_iter();
        let mut all: Vec<Monitor<'a>> = rows.map(Monitor::new).collect();

        let ids = all.iter().enumerate();
        let ids = ids.filter_map(|(at, monitor)| Some((monitor.get("id").text()?, at)));
        let by_id: HashMap<String, usize> = ids.collect();

        let mut children: HashMap<usize, Vec<usize>> = HashMap::new();
        for at in 0..all.len() {
            if let Some(parent) = all[at].get("parent").parse(|id| by_id.get(id).copied()) {
                children.entry(parent).or_default().push(at);
                all[at].entry.group = all[parent].get("name").text();
            }

            let is_group = all[at].is_group();
            let entry = &mut all[at].entry;
            if is_group {
                entry.name.insert_str(0, "group ");
            }
            entry.name = names.unique(&entry.name, entry.group.as_deref());
        }

        Self {
            all,
            by_id,
            children,
        }
    }

    /// The monitor that a row of a link table refers to. Kuma ignores links to deleted rows.
    fn linked(&self, link: Input<'_>) -> Option<usize> {
        link.irrelevant(&["id"]);
        self.by_id.get(&link.get("monitor_id").text()?).copied()
    }

    /// The monitor at `root`, or all monitors below it if it is a group.
    fn members(&self, root: usize) -> Vec<usize> {
        let mut found = vec![root];
        let mut next = 0;
        while let Some(at) = found.get(next) {
            // Each monitor has one parent, so only the root can close a cycle.
            let children = self.children.get(at).into_iter().flatten();
            found.extend(children.filter(|child| **child != root));
            next += 1;
        }
        found.retain(|&at| !self.all[at].is_group());
        found
    }

    fn finish(mut self, tables: Input<'_>, domains: &mut Domains, builder: &mut Builder) {
        for at in 0..self.all.len() {
            if self.all[at].get("active").flag() == Some(false) {
                for member in self.members(at) {
                    self.all[member].is_paused = true;
                }
            }
        }

        domain::collect(tables, &self.all, domains);

        let mut tags = HashMap::new();
        for tag in tables.get("tag").items() {
            ignore(tag, "color created_date");
            tags.insert(tag.get("id").text(), tag.get("name").text());
        }
        for link in tables.get("monitor_tag").items() {
            let name = tags.get(&link.get("tag_id").text());
            let value = link.get("value").text();
            if let (Some(at), Some(Some(name))) = (self.linked(link), name) {
                self.all[at].tag(name, value);
            }
        }

        docker::ignore_hosts(tables);
        // A proxy without monitors has no effect, and each monitor has reported on its own.
        for proxy in tables.get("proxy").items() {
            ignore(proxy, http::PROXY_COLUMNS);
        }

        for monitor in &self.all {
            for note in &monitor.notes {
                builder.warn_about(&monitor.entry.name, *note);
            }
        }

        for monitor in self.all {
            let is_group = monitor.is_group();
            let entry = monitor.finish();
            if !is_group {
                builder.targets.push(entry);
                continue;
            }
            for warning in entry.warnings {
                builder.warn_about(&entry.name, warning);
            }
        }
    }
}

/// Assigns final names early, because sinks, windows and push URLs refer to them.
struct Names {
    taken: Taken,
    bytes_max: usize,
}

impl Names {
    fn new(bytes_max: usize) -> Self {
        let taken = Taken::default();
        Self { taken, bytes_max }
    }

    /// `name`, with `qualifier` or a number appended if it is taken.
    fn unique(&mut self, name: &str, qualifier: Option<&str>) -> String {
        let clean = |text: &str, limit: usize| {
            let text = text.replace(char::is_control, " ");
            let text = text.trim();
            text[..text.floor_char_boundary(limit)].trim().to_owned()
        };
        let name = match clean(name, self.bytes_max - 8) {
            name if name.is_empty() => "unnamed".to_owned(),
            name => name,
        };
        let qualified = qualifier.map(|it| clean(&format!("{name} ({it})"), self.bytes_max));
        self.taken.claim(&name, qualified)
    }
}

fn is_listed(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// A column of the database. A backup has some of them in camel case.
fn column<'a>(row: Input<'a>, name: &str) -> Input<'a> {
    if row.peek().get(name).is_some() {
        return row.get(name);
    }
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel.extend(letters);
    }
    row.get(&camel)
}

/// Declares the space-separated `columns` irrelevant.
fn ignore(row: Input<'_>, columns: &str) {
    for name in columns.split(' ') {
        column(row, name).skip_all();
    }
}

/// Drops an entry's keys, and reports it as a whole.
fn skip(entry: &mut Entry, row: Input<'_>, reason: impl Into<Message>) {
    row.skip_all();
    entry.keys = Keys::default();
    let message = Message::new("is skipped because {}", [reason.into()]);
    entry.warn(Warning::predicate(message));
}

fn seconds(count: impl std::fmt::Display) -> Node {
    Node::plain(format!("{count}s"))
}

/// `HOST:PORT`, with an IPv6 address in brackets.
fn address(host: &str, port: u64) -> String {
    match host.trim() {
        host if host.parse::<std::net::Ipv6Addr>().is_ok() => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    }
}
