//! Converts the conditions on `[DOMAIN_EXPIRATION]`, which become targets of their own.

use std::time::Duration;

use super::Importer;
use super::condition::{Bound, Condition, Function, Subject};
use super::endpoint::{INTERVAL, Span};
use super::intent;
use super::switch::Switch;
use crate::builder::{Entry, Message, Node};
use crate::domain::{Usage, registered};
use crate::input::Input;

/// The keys that do not affect the expiry, or that a `domain` target has taken over.
const CONSUMED: &str = "name group url method headers body graphql client interval ui";

/// The domain and the validity that `condition` requires of it, if the condition can be converted.
pub(super) fn requirement(
    endpoint: Input<'_>,
    condition: &Condition,
) -> Option<(String, Duration)> {
    let is_expiry = condition.subject == Subject::Domain && condition.function == Function::Value;
    let Bound::AtLeast(millis) = condition.bound().filter(|_| is_expiry)? else {
        return None;
    };
    let domain = registered(endpoint.get("url").peek().as_str()?)?;
    Some((domain, Duration::from_millis(millis.try_into().ok()?)))
}

impl<'a> Importer<'a> {
    /// Collects the domains of an endpoint, or of the steps of a suite. Returns whether `input` is
    /// an endpoint without any other condition, which needs no further target.
    pub(super) fn domains(&mut self, input: Input<'a>) -> bool {
        for step in input.get("endpoints").items() {
            self.domain(input, step);
        }
        if !self.domain(input, input) {
            return false;
        }
        input.irrelevant(&Vec::from_iter(CONSUMED.split(' ')));
        true
    }

    /// `owner` is the endpoint itself, or its suite. Returns whether all conditions were converted.
    fn domain(&mut self, owner: Input<'a>, endpoint: Input<'a>) -> bool {
        let conditions = endpoint.get("conditions").strings();
        let parsed = conditions.iter().filter_map(|text| Condition::parse(text));

        let mut required = Vec::new();
        let mut warnings = Vec::new();
        for condition in parsed {
            if let Some(requirement) = requirement(endpoint, &condition) {
                required.push(requirement);
                warnings.extend(intent::warning(endpoint, &condition));
            }
        }
        let Some((domain, period)) = required.iter().max().cloned() else {
            return false;
        };

        // The key makes the sinks subscribe to warnings. Only the sinks of this entry are kept.
        let mut routed = Entry::default();
        routed.keys.put("domain", Node::text(&*domain));
        routed.group = owner.get("group").text();
        let alerts = endpoint.get("alerts").items();
        let interval = Span::Millis(INTERVAL);
        self.providers.route(&alerts, Some(&interval), &mut routed);

        let is_alone = required.len() == conditions.len();
        for warning in routed.warnings.into_iter().filter(|_| is_alone) {
            let part = Message::words(format!("domain {domain}"));
            self.builder.skip(warning.within(part));
        }

        let enabled = Switch::read(owner.get("enabled"));
        let usage = Usage {
            period,
            sinks: routed.sinks,
            is_paused: enabled == Switch::Off,
            enabled: enabled.variable(),
            warnings,
        };
        self.domains.add(domain, usage);
        is_alone
    }
}
