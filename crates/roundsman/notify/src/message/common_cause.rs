//! Finds what all targets of a message have in common. Start reading at [`shared`].
//!
//! People act on the title, so it states only observations that hold for every target.

use std::net::{IpAddr, SocketAddr};

use model::Detail;
use model::alerting::{Item, Kind, Subject};
use model::{Network, Reason, Scope};

use crate::message::text::is_link;
use crate::message::wording::{first_detail, has_reason};

const REJECTIONS: [Reason; 2] = [Reason::Refused, Reason::Reset];
const NAME_FAILURES: [Reason; 2] = [Reason::NameNotFound, Reason::NameServer];

/// The most specific property that several targets share, such as `10.0.0.5:443 refuses connections`.
pub(crate) fn shared(items: &[&Item]) -> Option<String> {
    if items.len() < 2 {
        return None;
    }

    let subjects: Vec<&Subject> = items.iter().map(|item| &*item.subject).collect();
    // Without a current failure, only the definitions can be compared.
    if !items.iter().all(|item| has_reason(item)) {
        return dependency(&subjects)
            .or_else(|| host(&subjects))
            .or_else(|| label(&subjects))
            .or_else(|| group(&subjects));
    }

    let is_gap = |item: &&Item| item.kind == Kind::Outage && item.subject.is_unchecked;
    if items.iter().all(is_gap) {
        return gap(&subjects);
    }

    let cannot_connect = subjects.iter().all(|it| is_connection_failure(it));
    address(&subjects)
        .or_else(|| host(&subjects).filter(|_| cannot_connect))
        .or_else(|| certificate(&subjects))
        .or_else(|| dns_zone(&subjects))
        .or_else(|| dependency(&subjects))
        .or_else(|| subnet(&subjects))
        .or_else(|| label(&subjects))
        .or_else(|| group(&subjects))
        .or_else(|| server(&subjects))
        .or_else(|| common_reason(&subjects).map(str::to_owned))
}

/// The value that `property` has for every element.
pub(crate) fn common<'a, T, V: PartialEq>(
    all: &[&'a T],
    property: impl Fn(&'a T) -> Option<V>,
) -> Option<V> {
    let (first, others) = all.split_first()?;
    let value = property(first)?;
    let is_common = others
        .iter()
        .all(|it| property(it).as_ref() == Some(&value));
    is_common.then_some(value)
}

fn gap(subjects: &[&Subject]) -> Option<String> {
    let reason = common_reason(subjects)?;
    let phrase = match common(subjects, first_detail) {
        Some(detail) => format!("{reason}, {detail}"),
        None => reason.to_owned(),
    };
    Some(phrase)
}

fn address(subjects: &[&Subject]) -> Option<String> {
    let address = common(subjects, failed_address).filter(|it| is_one_network(subjects, *it))?;
    let place = match common(subjects, failed_socket) {
        Some(socket) => socket.to_string(),
        None => address.to_string(),
    };
    let phrase = if all_fail_with(subjects, &[Reason::Refused]) {
        format!("{place} refuses connections")
    } else if subjects.iter().all(|it| it.is_silent()) {
        format!("{place} does not respond")
    } else {
        format!("connections to {place} fail")
    };
    Some(phrase)
}

fn host(subjects: &[&Subject]) -> Option<String> {
    // Without a scheme or a port, the address may be a program or a DNS question.
    let host = common(subjects, |it| {
        it.host().filter(|host| **host != *it.address)
    })?;
    common(subjects, |it| Some(&it.zones))?;
    Some(property(subjects, &format!("are on {host}")))
}

fn certificate(subjects: &[&Subject]) -> Option<String> {
    if !all_fail_with(subjects, &Reason::CERTIFICATE_FAILURES) {
        return None;
    }
    let reason = common_reason(subjects)?;
    // The detail identifies the certificate or its issuer. Advice follows after a semicolon.
    let finding = common(subjects, |it| {
        Some(Detail::split_advice(first_detail(it)?).0)
    })?;
    Some(format!("{reason}, {}", finding.trim()))
}

fn dns_zone(subjects: &[&Subject]) -> Option<String> {
    if !all_fail_with(subjects, &NAME_FAILURES) {
        return None;
    }
    let mut zone = unresolved_name(subjects[0])?;
    for subject in subjects {
        let name = unresolved_name(subject)?;
        while name != zone && !name.strip_suffix(zone).is_some_and(|it| it.ends_with('.')) {
            let (_, parent) = zone.split_once('.')?;
            zone = parent;
        }
    }
    // Names that share only a public suffix, such as `co.uk`, are unrelated.
    psl::domain_str(zone)?;
    let phrase = match common(subjects, unresolved_name) {
        Some(name) => format!("{name} does not resolve"),
        None => format!("their names in {zone} do not resolve"),
    };
    Some(phrase)
}

fn dependency(subjects: &[&Subject]) -> Option<String> {
    let mut candidates = subjects[0].dependencies();
    let name = candidates.find(|name| {
        subjects
            .iter()
            .all(|it| it.dependencies().any(|own| own == *name))
    })?;
    Some(property(subjects, &format!("depend on {name}")))
}

fn subnet(subjects: &[&Subject]) -> Option<String> {
    // A host that refuses a connection proves that its network works.
    if !subjects.iter().all(|it| it.is_silent()) {
        return None;
    }
    let network = common(subjects, |it| failed_address(it).map(Network::of))?;
    is_one_network(subjects, failed_address(subjects[0])?)
        .then(|| property(subjects, &format!("are in {network}")))
}

/// The server that returns errors for all targets. The cause may lie behind it.
fn server(subjects: &[&Subject]) -> Option<String> {
    let address = common(subjects, |it| it.host().and(it.onset)?.address)?;
    is_one_network(subjects, address).then(|| property(subjects, &format!("are on {address}")))
}

fn label(subjects: &[&Subject]) -> Option<String> {
    // Links and the labels of status pages do not describe the target.
    let (key, value) = subjects[0]
        .labels
        .iter()
        .filter(|(key, value)| !key.starts_with("status_page") && !is_link(value))
        .find(|label| subjects.iter().all(|it| it.labels.contains(label)))?;
    Some(property(subjects, &format!("have {key}={value}")))
}

fn group(subjects: &[&Subject]) -> Option<String> {
    let group = common(subjects, |it| it.group.as_deref())?;
    Some(property(subjects, &format!("are in group {group}")))
}

/// A property that does not say how the targets fail, so its phrase adds their common reason.
fn property(subjects: &[&Subject], predicate: &str) -> String {
    match common_reason(subjects) {
        Some(reason) => format!("{reason}, all {predicate}"),
        None => format!("all {predicate}"),
    }
}

fn common_reason<'a>(subjects: &[&'a Subject]) -> Option<&'a str> {
    common(subjects, |it| Some(&*it.reason)).filter(|reason| !reason.is_empty())
}

/// Never true of a target with several zones, because its reason is that of only one of them.
fn fails_with(subject: &Subject, reasons: &[Reason]) -> bool {
    !subject.is_overall && reasons.iter().any(|reason| subject.fails_with(*reason))
}

fn all_fail_with(subjects: &[&Subject], reasons: &[Reason]) -> bool {
    subjects.iter().all(|it| fails_with(it, reasons))
}

/// Whether the failure is about the address. An error response may come from anything behind it.
fn is_connection_failure(subject: &Subject) -> bool {
    subject.is_silent() || fails_with(subject, &REJECTIONS)
}

/// The address to which the check could not connect, unless a variable supplies the host.
fn failed_address(subject: &Subject) -> Option<IpAddr> {
    subject.host()?;
    let last_tried = subject
        .onset?
        .address
        .filter(|_| is_connection_failure(subject))?;
    let address = socket_in_detail(subject).map_or(last_tried, |it| it.ip());
    Some(address.to_canonical())
}

/// The address with its port, unless the probe has no port or a variable may supply it.
fn failed_socket(subject: &Subject) -> Option<SocketAddr> {
    let may_show_port = *subject.host()? != *subject.address && !subject.address.contains('$');
    socket_in_detail(subject).filter(|_| may_show_port)
}

/// The connection that the reason is about. After a redirect, it differs from the definition.
fn socket_in_detail(subject: &Subject) -> Option<SocketAddr> {
    let (finding, _) = Detail::split_advice(first_detail(subject)?);
    finding
        .split(' ')
        .find_map(|word| word.trim_end_matches(':').parse().ok())
}

/// The target's host, unless the failed lookup was for a redirect or a proxy.
fn unresolved_name(subject: &Subject) -> Option<&str> {
    let host = subject.host()?;
    let mut words = first_detail(subject).unwrap_or_default().split([' ', ':']);
    let is_own = *host == *subject.address || words.any(|word| word == host);
    is_own.then(|| host.trim_end_matches('.'))
}

/// Two sites may use the same private addresses.
fn is_one_network(subjects: &[&Subject], address: IpAddr) -> bool {
    Scope::of(address) == Scope::Public || common(subjects, |it| Some(&it.zones)).is_some()
}
