//! The check of a domain whose expiry date is in the config. It makes no request.

use base::Wall;
use jiff::civil::Date;
use jiff::tz::Offset;
use model::{Detail, Reason};
use net::ProbeError;
use net::text::rfc3339;

use crate::Run;

/// The end of the day `text` in UTC. The error does not quote `text`, which may come from a variable.
pub(super) fn parse_date(text: &str) -> Result<Wall, String> {
    let date = Date::strptime("%Y-%m-%d", text).ok();
    let date = date.filter(|it| it.year() >= 1970);
    let end = date.and_then(|it| Offset::UTC.to_timestamp(it.at(23, 59, 59, 0)).ok());
    let end = end.ok_or("expected a date in the form YYYY-MM-DD, such as 2027-03-01")?;
    Ok(Wall(end.as_millisecond()))
}

pub(super) fn check(run: &Run<'_>, name: &str, expiry: Wall) -> Result<(), ProbeError> {
    run.trace.domain_expiry.set(Some(expiry));
    if expiry <= run.shared.registries.now().1 {
        let at = rfc3339(expiry);
        let detail = format!("{name} expired at {at}; if it was renewed, update 'expires'");
        return Err(ProbeError::new(Reason::DomainExpired, detail));
    }
    let note = Detail::Registered {
        domain: name,
        rest: " according to 'expires', and was not looked up",
    };
    run.trace.note(&note.to_string());
    Ok(())
}
