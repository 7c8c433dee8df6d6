//! The `domain` check: finds the registry, and evaluates its record of the domain.

use base::Wall;
use config_reader::text::rfc3339;
use model::{InconclusiveReason, Reason};
use net::{Close, ConnectOptions, ProbeError};
use ring::digest::{SHA256, digest};
use url::Url;

use super::Domain;
use super::client::{Client, Route};
use super::name::Name;
use super::registrar::paid_until;
use super::registration::{Record, Registration};
use crate::{Preparer, Run};

pub(crate) struct PreparedDomain {
    name: Name,
    /// The URL of the RDAP server if `has_server`, otherwise that of the bootstrap file.
    url: Url,
    has_server: bool,
    route: Route,
}

pub(super) fn prepare(
    domain: &Domain,
    preparer: &mut Preparer<'_>,
) -> Option<(ConnectOptions, PreparedDomain)> {
    let name = Name::parse(&preparer.expanded(&domain.name)?);
    let (name, request) = (preparer.value(name)?, &domain.request);
    let (mut options, _) = preparer.http(request)?;
    // Servers log a connection that ends with a reset as an error.
    options.close = Close::Fin;
    let proxy = request.proxy.as_deref().map(preparer.expander());
    let settings = format!("{:?}", (&options.guard, &request.tls, proxy));
    let mut route = Route::default();
    route.copy_from_slice(digest(&SHA256, settings.as_bytes()).as_ref());
    let prepared = PreparedDomain {
        name,
        url: preparer.url(&request.url)?,
        has_server: domain.has_server,
        route,
    };
    Some((options, prepared))
}

/// Waits and requests have their own limits. The target's timeout must not end them, because it
/// would turn a slow registry into a failure of the domain.
pub(super) async fn run(run: &Run<'_>, domain: &PreparedDomain) -> Result<(), ProbeError> {
    run.trace.record_cached();
    run.trace.untimed(check(run, domain)).await
}

async fn check(run: &Run<'_>, domain: &PreparedDomain) -> Result<(), ProbeError> {
    let mut client = Client::new(run, domain.route);
    let file = match domain.has_server {
        true => None,
        false => Some(client.bootstrap(&domain.url).await?.0),
    };
    let (zone, server) = match &file {
        Some(file) => (file.document.find(&domain.name)).ok_or_else(|| no_server(&domain.name))?,
        None => ("", &domain.url),
    };
    let name = domain.name.registered(zone);
    let (mut url, path) = (server.clone(), server.path().trim_end_matches('/'));
    url.set_path(&format!("{path}/domain/{name}"));
    let (received, refresh_error) = client.registration(&url, name).await?;
    if let Some(error) = refresh_error {
        let (at, why) = (rfc3339(received.wall), error.description());
        run.trace.note(&format!("as of {at} ({why})"));
    }
    let Registration::Present(record) = &received.document else {
        let detail = format!("{name} is unknown to its registry");
        return Err(ProbeError::new(Reason::DomainNotRegistered, detail));
    };
    match paid_until(&mut client, name, record, (&url, received.wall)).await {
        Ok(expiry) => {
            run.trace.domain_expiry.set(expiry);
            if expiry != record.expiry {
                run.trace.note("the expiry date is the registrar's");
            }
        }
        // A check without an expiry date neither begins nor ends a warning.
        Err(why) => (run.trace).note(&format!("the last renewal may be unpaid ({why})")),
    }
    evaluate(run, name, record, received.wall)
}

/// Only the registry's record decides the result.
fn evaluate(run: &Run<'_>, name: &str, record: &Record, received: Wall) -> Result<(), ProbeError> {
    let fail = |reason, what: &str| Err(ProbeError::new(reason, format!("{name} {what}")));
    let doubt = |reason, what: &str| Err(ProbeError::local(reason, format!("{name} {what}")));
    match (record.expiry, record.suspended) {
        (Some(at), _) if at <= received => fail(
            Reason::DomainExpired,
            &format!("expired at {}", rfc3339(at)),
        ),
        (_, Some(status)) => fail(
            Reason::DomainSuspended,
            &format!("has the status '{status}'"),
        ),
        (Some(at), None) if at <= run.shared.registries.now().1 => doubt(
            InconclusiveReason::RegistryUnavailable,
            "has reached its last known expiry date, but may have been renewed",
        ),
        (Some(_), None) => Ok(()),
        (None, None) => doubt(
            InconclusiveReason::NoExpiryDate,
            "is registered, but its registry publishes no expiry date",
        ),
    }
}

fn no_server(name: &Name) -> ProbeError {
    let detail = format!(
        "the bootstrap file lists no RDAP server for {}; if its registry has one, set 'server'",
        name.registered("")
    );
    ProbeError::local(InconclusiveReason::NoExpiryDate, detail)
}
