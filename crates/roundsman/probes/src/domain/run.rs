//! The `domain` check: finds the registry, and evaluates its record of the domain.

use std::time::{Duration, Instant};

use base::Wall;
use model::{CheckResult, Detail, InconclusiveReason, Reason};
use net::text::rfc3339;
use net::{Close, ConnectOptions, ProbeError};
use ring::digest::{SHA256, digest};
use url::Url;

use super::client::{Client, Route};
use super::name::Name;
use super::registrar::paid_until;
use super::registration::{Record, Registration};
use super::{Domain, manual};
use crate::{Preparer, Run};

const DNS_TIMEOUT: Duration = Duration::from_secs(5);
const REMEDY: &str = "set 'expires' to its expiry date, or 'server' to its RDAP server";

pub(crate) struct PreparedDomain {
    name: Name,
    /// The URL of the RDAP server if `has_server`, otherwise that of the bootstrap file.
    url: Url,
    has_server: bool,
    route: Route,
    expires: Option<Wall>,
}

pub(super) fn prepare(
    domain: &Domain,
    preparer: &mut Preparer<'_>,
) -> Option<(ConnectOptions, PreparedDomain)> {
    let name = Name::parse(&preparer.expanded(&domain.name)?);
    let name = preparer.value(name)?;

    let request = &domain.request;
    let (mut options, _) = preparer.http(request)?;
    // Servers log a connection that ends with a reset as an error.
    options.close = Close::Fin;

    let proxy = request.proxy.as_deref().map(preparer.expander());
    let settings = format!("{:?}", (&options.guard, &request.tls, proxy));
    let mut route = Route::default();
    route.copy_from_slice(digest(&SHA256, settings.as_bytes()).as_ref());

    let mut expires = None;
    if let Some(date) = &domain.expires {
        let date = manual::parse_date(&preparer.expanded(date)?);
        expires = Some(preparer.value(date)?);
    }

    let prepared = PreparedDomain {
        name,
        url: preparer.url(&request.url)?,
        has_server: domain.has_server,
        route,
        expires,
    };
    Some((options, prepared))
}

/// Waits and requests have their own limits. The target's timeout must not end them, because it
/// would turn a slow registry into a failure of the domain.
pub(super) async fn run(run: &Run<'_>, domain: &PreparedDomain) -> Result<(), ProbeError> {
    run.trace.record_cached();
    match domain.expires {
        Some(at) => manual::check(run, domain.name.registered(""), at),
        None => run.trace.untimed(check(run, domain)).await,
    }
}

async fn check(run: &Run<'_>, domain: &PreparedDomain) -> Result<(), ProbeError> {
    let mut client = Client::new(run, domain.route);
    let file = if domain.has_server {
        None
    } else {
        let file = client.bootstrap(&domain.url).await;
        Some(file.map_err(|it| about(domain.name.registered(""), it))?.0)
    };

    let (zone, server) = match &file {
        Some(file) => (file.document.find(&domain.name)).ok_or_else(|| no_server(&domain.name))?,
        None => ("", &domain.url),
    };
    let name = domain.name.registered(zone);
    let mut url = server.clone();
    let path = server.path().trim_end_matches('/');
    url.set_path(&format!("{path}/domain/{name}"));

    let private = domain
        .name
        .private_suffix(zone)
        .filter(|_| !domain.has_server);
    let lookup = match private {
        Some(_) => client.private_registration(&url, name).await,
        None => client.registration(&url, name).await,
    };
    let (received, refresh_error) = lookup.map_err(|error| {
        // Any other error may also mean that the registry does not serve such names.
        let unavailable = CheckResult::Inconclusive(InconclusiveReason::RegistryUnavailable);
        if let Some(suffix) = private.filter(|_| error.result == unavailable) {
            run.trace.note(&below_private(name, suffix));
        }
        about(name, error)
    })?;

    let result = match (&received.document, private) {
        (Registration::Present(record), _) => evaluate(run, name, record, received.wall),
        (Registration::Missing, Some(suffix)) => Err(no_date(below_private(name, suffix))),
        (Registration::Missing, None) => Err(missing(run, name).await),
    };
    if result.is_ok() {
        let note = Detail::Registered {
            domain: name,
            rest: "",
        };
        run.trace.note(&note.to_string());
    }
    if let Some(error) = refresh_error {
        let at = rfc3339(received.wall);
        let why = error.description();
        run.trace.note(&format!("as of {at} ({why})"));
    }

    let Registration::Present(record) = &received.document else {
        return result;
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
    result
}

/// A registry also returns 404 for a live domain that another registry runs, so the DNS must agree.
async fn missing(run: &Run<'_>, name: &str) -> ProbeError {
    let until = Instant::now() + DNS_TIMEOUT;
    let doubt = match run.names().is_nonexistent(name, until).await {
        Some(true) => {
            let detail = format!("{name} is unknown to its registry and to the DNS");
            return ProbeError::new(Reason::DomainNotRegistered, detail);
        }
        Some(false) => "exists in the DNS",
        None => "the DNS query to confirm that failed",
    };
    no_date(format!(
        "{name} is unknown to the RDAP server, but {doubt}; {REMEDY}"
    ))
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
            "is registered, but its registry publishes no expiry date; set 'expires' to that date",
        ),
    }
}

fn no_server(name: &Name) -> ProbeError {
    let name = name.registered("");
    no_date(format!(
        "the bootstrap file lists no RDAP server for {name}; {REMEDY}"
    ))
}

fn below_private(name: &str, suffix: &str) -> String {
    format!(
        "{name} is assigned by the owner of {suffix}; {REMEDY}, or check {suffix} if it is yours"
    )
}

fn no_date(detail: String) -> ProbeError {
    ProbeError::local(InconclusiveReason::NoExpiryDate, detail)
}

/// Adds the domain to the error of a server.
fn about(name: &str, mut error: ProbeError) -> ProbeError {
    error.detail = error
        .detail
        .map(|it| format!("lookup of {name}: {it}").into());
    error
}
