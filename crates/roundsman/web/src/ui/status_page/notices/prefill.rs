//! Fills in a new notice about outages: the link that names them, and the form that results.

use std::collections::BTreeSet;

use api::Incident;
use config::status_page::DEFAULT;
use health::Row;
use health::notice::{Impact, Progress};
use net::text::parse_rfc3339;
use service::Parameters;
use url::form_urlencoded::Serializer;

use super::{IMPACT, PAGE, PATH, SERVICE, STATE, TEXT, TITLE, places, times};
use crate::ui::{Form, Viewer};

/// The most targets in a link, so that it stays short enough for proxies.
const TARGETS_MAX: usize = 20;

/// The link to a new notice about these outages, if a page shows one of their targets.
pub(in crate::ui) fn link_for(viewer: &Viewer, outages: &[&Incident]) -> Option<String> {
    let handle = &*viewer.app.handle;
    let view = handle.view();
    let is_public = |outage: &&Incident| {
        let row = view.get(&outage.target);
        row.is_some_and(|row| !places(handle, row).is_empty())
    };
    let public = Vec::from_iter(outages.iter().copied().filter(is_public));
    let targets = BTreeSet::from_iter(public.iter().map(|outage| &outage.target));

    // The times have one format and one zone, so they can be compared as text.
    let started = public.iter().map(|outage| &*outage.began_at).min()?;
    let ended = public
        .iter()
        .filter_map(|outage| outage.ended_at.as_deref());

    let mut query = Serializer::new(String::new());
    for target in targets.into_iter().take(TARGETS_MAX) {
        query.append_pair("target", target);
    }
    query.append_pair("started", started);
    if let Some(ended) = ended.max() {
        query.append_pair("ended", ended);
    }
    Some(format!("{PATH}?{}", query.finish()))
}

/// The form for the parameter `page`, or for each `target` and the times `started` and `ended`.
pub(super) fn form(viewer: &Viewer, query: &Parameters) -> Form {
    let handle = &*viewer.app.handle;
    let view = handle.view();
    let names = query.all("target").take(TARGETS_MAX);
    let targets = Vec::from_iter(names.filter_map(|name| view.resolve(name)));

    let down = targets.iter().copied().filter(|row| row.is_outage());
    let started = query.get("started").and_then(parse_rfc3339);
    let started = started.or(down.map(Row::since).min());
    let ended = query.get("ended").and_then(parse_rfc3339);
    let impact = if targets.is_empty() {
        Impact::Degraded
    } else {
        Impact::Outage
    };

    let mut form = Form::default();
    times::fill(&mut form, times::STARTED, started);
    times::fill(&mut form, times::ENDED, ended);
    form.set(IMPACT.name, impact.name());
    if ended.is_some() {
        form.set(STATE.name, Progress::Resolved.name());
    }

    let places = Vec::from_iter(targets.iter().flat_map(|row| places(handle, row)));
    for (page, service) in &places {
        form.set(&format!("{PAGE}{page}"), "on");
        form.set(&format!("{SERVICE}{service}"), "on");
    }
    if places.is_empty() {
        let page = query.get("page").unwrap_or(DEFAULT);
        form.set(&format!("{PAGE}{page}"), "on");
        return form;
    }

    let services = BTreeSet::from_iter(places.iter().map(|(_, service)| service.as_str()));
    form.set(TITLE.name, title(&services, targets.len(), ended.is_some()));
    if ended.is_none() {
        form.set(TEXT.name, "We are investigating the problem.");
    }
    form.focus(TEXT.name);
    form
}

/// The title names a service only if there is just one, so that it cannot reveal the names on another page.
fn title(services: &BTreeSet<&str>, targets: usize, has_ended: bool) -> String {
    let singular = if has_ended { "was" } else { "is" };
    let plural = if has_ended { "were" } else { "are" };
    match services.first() {
        Some(service) if services.len() == 1 => format!("{service} {singular} unavailable"),
        _ if targets == 1 => format!("A service {singular} unavailable"),
        _ => format!("Some services {plural} unavailable"),
    }
}
