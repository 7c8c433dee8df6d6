//! Converts what earlier versions of the routines have stored. A client that finds such routines installs its own.

use super::failure::Failure;
use crate::Refusal;

/// The version of the routines that this client installs, as `rebalanser_request` reports it.
pub(super) const VERSION: i64 = 2;

/// Every installation runs all steps, in its transaction and after the routines, so each must be repeatable.
pub(super) const STEPS: [&str; 1] = [include_str!("migrations/2.sql")];

/// Logs a migration from version `from`, or returns the warning about its failure.
pub(super) fn report(from: i64, migrated: Result<(), Failure>) -> Option<String> {
    let Err(failure) = migrated else {
        tracing::info!(
            event = "registry_migrated",
            from,
            to = VERSION,
            "migrated the PostgreSQL routines"
        );
        return None;
    };
    let why = match failure.into_refusal() {
        Refusal::Denied(_) => "permission denied".to_owned(),
        other => other.to_string(),
    };
    Some(format!(
        "the PostgreSQL routines rebalanser_* have version {from}, and this client cannot migrate them \
         to version {VERSION} ({why}); run `rebalanser groups` once as the role that owns them, \
         with CREATE on their schema"
    ))
}
