//! Confirms a renewal with the domain's registrar.
//!
//! Many registries add a year to a domain when it expires, whether or not the registrant has paid.
//! Only the registrar's record shows the paid term. That record may lag behind a payment, so it is
//! read only while the registry's date may be unpaid, and it never fails a check.

use base::{Duration, Wall};
use model::alerting::after;
use url::Url;

use super::client::Client;
use super::registration::{Record, Registration};

/// A registrar deletes an unpaid domain within 45 days, so an older date is from a neglected record.
const OVERDUE_MAX: Duration = Duration::from_hours(60 * 24);

/// The end of the paid term of `domain`, or why it is unknown. `record` is the registry's record,
/// which was received from `source` at `received`.
pub(super) async fn paid_until(
    client: &mut Client<'_>,
    domain: &str,
    record: &Record,
    (source, received): (&Url, Wall),
) -> Result<Option<Wall>, String> {
    let Some(expiry) = record.expiry.filter(|_| record.may_be_unpaid(received)) else {
        return Ok(record.expiry);
    };

    let link = record.registrar.as_deref();
    let url = match link.filter(|url| !url.as_str().eq_ignore_ascii_case(source.as_str())) {
        Some(url) => url,
        None if record.is_provisional => return Err("the registry links to no registrar".into()),
        None => return Ok(Some(expiry)),
    };

    let response = match client.registration(url, domain).await {
        Ok((response, None)) => response,
        // An old record may precede a payment that another node has already seen.
        Ok((_, Some(error))) | Err(error) => return Err(error.description()),
    };

    let date = match &response.document {
        Registration::Present(record) => record.registrar_expiry.or(record.expiry),
        Registration::Missing => None,
    };
    let date = date.filter(|at| after(*at, OVERDUE_MAX) > response.wall);
    let date = date.ok_or("the registrar publishes no current expiry date")?;
    Ok(Some(date.min(expiry)))
}
