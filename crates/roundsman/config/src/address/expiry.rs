//! Predicts for the importers, which make no request, whether a domain needs a manual expiry date.

/// Common top-level domains that IANA's bootstrap file of March 2026 lacks, or whose RDAP records have no date.
const WITHOUT_DATE: [&str; 26] = [
    "at", "au", "be", "ch", "cn", "co", "de", "dk", "es", "eu", "fi", "ie", "io", "it", "jp", "kr",
    "me", "mx", "no", "nz", "pt", "ru", "se", "tr", "us", "za",
];
/// Ends each warning.
const REMEDY: &str = "set 'expires: YYYY-MM-DD' in its 'domain' probe";

/// A warning if a `domain` probe cannot be expected to find the expiry date of `host`.
#[must_use]
pub fn manual_date_note(host: &str) -> Option<String> {
    let domain = probes::domain::public_domain(host)?;
    let suffix = domain.split_once('.')?.1;
    let top = domain.rsplit('.').next()?;
    let listed = psl::suffix(domain.as_bytes())?;
    let is_private =
        listed.typ() == Some(psl::Type::Private) && listed.as_bytes() == suffix.as_bytes();
    (is_private || WITHOUT_DATE.contains(&top)).then(|| format!("it needs a manual expiry date, because no RDAP server is known to have one for names in '.{suffix}'; {REMEDY}"))
}
