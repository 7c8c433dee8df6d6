//! Correlation keys: what two failing targets must share to have one cause.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Network, Reason, Scope, Zones};

use crate::alerts::{AlertReason, Kind, LostPath, Subject};

/// The failures that can affect all names of a domain, wherever they are served.
const DOMAIN_FAILURES: [Reason; 3] = [
    Reason::NameNotFound,
    Reason::NameServer,
    Reason::CertExpired,
];

/// A possible cause of a target's failure.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CorrelationKey {
    /// The target itself, or a dependency.
    Target(Arc<str>),
    /// The host in the probe's address, if the check has not resolved it.
    Host(Box<str>, Option<Zones>),
    /// Two sites may use the same private addresses, so a private subnet includes the target's `from`.
    Subnet(Network, Option<Zones>),
    /// A domain, and one of the [`DOMAIN_FAILURES`].
    Domain(Box<str>, Reason),
    /// The reason of a gap, and its detail unless that is about the target's own host.
    Gap(AlertReason, Option<Arc<str>>),
    /// The silent networks of one site. Those behind one lost VPN each have their own detail.
    SilentNetworks(Option<Zones>),
}

impl CorrelationKey {
    /// Whether the key can explain a failure now. A dependency explains nothing unless it is down,
    /// because all targets may depend on one router.
    pub(super) fn may_be_cause(&self, subjects: &BTreeMap<Arc<str>, Arc<Subject>>) -> bool {
        let Self::Target(name) = self else {
            return true;
        };
        subjects
            .get(name)
            .is_some_and(|target| target.incident(Kind::Outage).is_some() && !target.is_unchecked)
    }
}

/// The possible causes of a target's outage or gap. Nodes and jobs have none.
pub(super) fn correlation_keys(subject: &Subject) -> Vec<CorrelationKey> {
    if subject.is_node || subject.is_job {
        return Vec::new();
    }

    if subject.is_unchecked && subject.typed_reason == AlertReason::LostPath(LostPath::Network) {
        return vec![CorrelationKey::SilentNetworks(subject.zones.clone())];
    }
    if subject.is_unchecked {
        // A detail that names the target's own host would set it apart from all others with this reason.
        let names_target = |detail: &str| subject.host().is_some_and(|host| detail.contains(host));
        let detail = subject
            .detail
            .clone()
            .filter(|detail| !names_target(detail));
        return vec![CorrelationKey::Gap(subject.typed_reason.clone(), detail)];
    }

    // The target itself is a key, so that it matches the targets that depend on it.
    let mut keys = Vec::with_capacity(subject.depends_on.len() + 3);
    keys.push(CorrelationKey::Target(Arc::clone(&subject.name)));
    keys.extend(
        subject
            .depends_on
            .iter()
            .cloned()
            .map(CorrelationKey::Target),
    );

    if let Some(address) = subject.onset.and_then(|onset| onset.address) {
        let is_public = Scope::of(address) == Scope::Public;
        let zones = if is_public {
            None
        } else {
            subject.zones.clone()
        };
        keys.push(CorrelationKey::Subnet(Network::of(address), zones));
    } else if let Some(host) = subject.host()
        && subject.address.contains(':')
    {
        // The colon requires a scheme or a port. An address without either may be a plugin that checks many
        // hosts.
        keys.push(CorrelationKey::Host(host.into(), subject.zones.clone()));
    }

    if let AlertReason::Status(failure) = subject.typed_reason
        && DOMAIN_FAILURES.contains(&failure)
        && let Some(host) = subject.host()
    {
        keys.push(CorrelationKey::Domain(domain(host).into(), failure));
    }
    keys
}

/// A name without its first label, unless the rest may be a public suffix such as `org` or `co.uk`.
fn domain(host: &str) -> &str {
    match host.split_once('.') {
        Some((_, parent)) if parent.contains('.') && parent.len() > "com.au".len() => parent,
        _ => host,
    }
}
