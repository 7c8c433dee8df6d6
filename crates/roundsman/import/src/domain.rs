//! Collects the domains whose expiry the input monitors, and makes one target of each.
//!
//! Other checkers attach the expiry to a check of a host, so many checks can share a domain.

use std::collections::BTreeMap;
use std::time::Duration;

use config_reader::duration_text;
use url::Url;

use crate::builder::{Builder, Entry, Harm, Message, Node, Warning};
use crate::summary::Noun;

#[cfg(test)]
mod tests;

const DEFAULT_PERIOD: Duration = Duration::from_hours(30 * 24);
const NOTE: &str = "A 'domain' target sends a warning before the expiry, and is down after it. It \
    stays unknown if its registry publishes no expiry date through RDAP; then set its 'expires'.";

/// The settings with which one or more checks of the input monitor a domain.
pub(crate) struct Usage {
    /// How long before the expiry the first alert is sent.
    pub(crate) period: Duration,
    pub(crate) sinks: Vec<String>,
    pub(crate) is_paused: bool,
    /// The variable that enables all of these checks.
    pub(crate) enabled: Option<String>,
    pub(crate) warnings: Vec<Warning>,
}

/// The usage of each registered domain.
#[derive(Default)]
pub(crate) struct Domains(BTreeMap<String, Usage>);

/// The registered domain of a URL, of `HOST:PORT` or of a host, if it has a public one.
pub(crate) fn registered(address: &str) -> Option<String> {
    let address = address.trim();
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    // Only a well-known scheme makes the parser convert an internationalized name.
    let url = Url::parse(&format!("http://{rest}")).ok()?;
    probes::domain::public_domain(url.host_str()?)
}

impl Domains {
    /// Paused checks count only if the domain has no other.
    pub(crate) fn add(&mut self, domain: String, usage: Usage) {
        match self.0.get_mut(&domain) {
            Some(known) if known.is_paused == usage.is_paused => {
                known.period = known.period.max(usage.period);
                known.sinks.extend(usage.sinks);
                known.warnings.extend(usage.warnings);
                known
                    .enabled
                    .take_if(|it| Some(&*it) != usage.enabled.as_ref());
            }
            Some(_) if usage.is_paused => {}
            _ => drop(self.0.insert(domain, usage)),
        }
    }

    /// Appends the targets.
    pub(crate) fn finish(self, builder: &mut Builder) {
        if !self.0.is_empty() {
            builder.comment(NOTE);
        }

        for (domain, mut usage) in self.0 {
            let mut target = Entry::named(format!("domain {domain}"));
            target.noun = Some(Noun::Domain);
            target.warnings = usage.warnings;
            if let Some(note) = config::address::expiry::manual_date_note(&domain) {
                target.warn(Warning::new(Harm::LostCheck, Message::foreign(&note)));
            }

            target.keys.put("domain", Node::Text(domain));
            let period = Duration::from_hours(usage.period.as_secs() / 3_600);
            if period != DEFAULT_PERIOD {
                let period = Node::plain(duration_text(period.max(Duration::from_hours(1))));
                let warn = Node::single("domain_valid_for", period);
                target.keys.put("warn", warn);
            }

            let paused = usage.is_paused.then_some(true);
            target.keys.put_plain("paused", paused);
            target.keys.put_text("enabled", usage.enabled);

            usage.sinks.sort();
            usage.sinks.dedup();
            target.sinks = usage.sinks;
            builder.targets.push(target);
        }
    }
}
