//! Finds what two failing targets must share to have one cause.

use std::sync::Arc;

use model::alerting::{AlertReason, Kind, LostPath, Subject};
use model::{Network, Reason, Scope, Zones};

use crate::alerts::subjects::Subjects;

/// The failures that can affect all names of a domain, wherever they are served.
const DOMAIN_FAILURES: [Reason; 3] = [
    Reason::NameNotFound,
    Reason::NameServer,
    Reason::CertExpired,
];

/// A possible cause of a target's failure. A target has several, and two outages are *related* if
/// they have any in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CorrelationKey {
    /// The target itself, or a dependency.
    Target(Arc<str>),
    /// The host in the probe's address, if the check has not resolved it.
    Host(Box<str>, Option<Zones>),
    /// Two sites may use the same private addresses, so a private subnet includes the target's
    /// `from`.
    Subnet(Network, Option<Zones>),
    /// A domain, and one of the [`DOMAIN_FAILURES`].
    Domain(Box<str>, Reason),
    /// The reason of a gap, and its detail unless that is about the target's own host.
    Gap(AlertReason, Option<Arc<str>>),
    /// The gaps of one site whose targets are in networks that do not respond at all. The detail is
    /// left out, because it differs between the networks behind one lost VPN.
    SilentNetworks(Option<Zones>),
}

impl CorrelationKey {
    /// Whether the key can explain a failure now. A dependency explains nothing unless it is down,
    /// because all targets may depend on one router.
    pub(super) fn may_be_cause(&self, subjects: &Subjects) -> bool {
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
    if subject.is_unchecked {
        return vec![gap_key(subject)];
    }

    // Leave room for the dependencies, the target, its address and its domain.
    let mut keys = Vec::with_capacity(subject.depends_on.len() + 3);

    // The target itself is a key, so that it matches the targets that depend on it.
    keys.push(CorrelationKey::Target(Arc::clone(&subject.name)));
    let dependencies = subject.depends_on.iter().cloned();
    keys.extend(dependencies.map(CorrelationKey::Target));
    keys.extend(address_key(subject));

    if let AlertReason::Status(failure) = subject.typed_reason
        && DOMAIN_FAILURES.contains(&failure)
        && let Some(host) = subject.host()
    {
        keys.push(CorrelationKey::Domain(domain(host).into(), failure));
    }
    keys
}

/// The key of a gap, which is the reason why no node can check the target.
fn gap_key(subject: &Subject) -> CorrelationKey {
    if subject.typed_reason == AlertReason::LostPath(LostPath::Network) {
        return CorrelationKey::SilentNetworks(subject.zones.clone());
    }

    // A detail that names the target's own host would set it apart from all others with this
    // reason.
    let names_target = |detail: &str| subject.host().is_some_and(|host| detail.contains(host));
    let detail = subject
        .detail
        .clone()
        .filter(|detail| !names_target(detail));
    CorrelationKey::Gap(subject.typed_reason.clone(), detail)
}

/// The key for where a target is: the subnet of the IP address at which its check has failed, or
/// else the host in its configured address.
fn address_key(subject: &Subject) -> Option<CorrelationKey> {
    if let Some(address) = subject.onset.and_then(|onset| onset.address) {
        // A private subnet may exist at several sites, which the zones tell apart.
        let is_public = Scope::of(address) == Scope::Public;
        let zones = if is_public {
            None
        } else {
            subject.zones.clone()
        };
        return Some(CorrelationKey::Subnet(Network::of(address), zones));
    }

    let host = subject.host()?;
    // Use the host only if the address has a scheme or a port. A bare name may instead be a plugin
    // that checks many hosts.
    let has_scheme_or_port = subject.address.contains(':');
    has_scheme_or_port.then(|| CorrelationKey::Host(host.into(), subject.zones.clone()))
}

/// A name without its first label, unless the rest may be a public suffix such as `org` or `co.uk`.
fn domain(host: &str) -> &str {
    match host.split_once('.') {
        Some((_, parent)) if parent.contains('.') && parent.len() > "com.au".len() => parent,
        _ => host,
    }
}
