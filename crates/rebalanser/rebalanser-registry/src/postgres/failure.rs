//! Classifies PostgreSQL's errors by whether the request may have been applied, and adds the remedy.

use std::error::Error as _;

use tokio_postgres::Error;

use crate::Refusal;

/// Why a statement failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The server is a standby, or is read-only for another reason.
    Standby,
    /// A table or routine is missing, or must be replaced.
    Missing(String),
    /// The statement had no effect.
    Refused(Refusal),
    /// The statement may have had an effect.
    Unknown(String),
}

impl Failure {
    pub(super) fn denied(why: &str) -> Self {
        Self::Refused(Refusal::Denied(format!(
            "{why}; the schema must exist, and the role needs USAGE and CREATE on it \
             (GRANT USAGE, CREATE ON SCHEMA public TO …), or, if another role has created the \
             tables rebalanser_*, SELECT, INSERT, UPDATE and DELETE on them"
        )))
    }

    /// The meaning for a statement that changes no keys.
    pub(super) fn into_refusal(self) -> Refusal {
        match self {
            Self::Standby => Refusal::Unreachable(
                "the server is a standby or is read-only; list the primary too".to_owned(),
            ),
            Self::Missing(why) | Self::Unknown(why) => Refusal::Unreachable(why),
            Self::Refused(refusal) => refusal,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let why = describe(&error);
        // The procedure commits before it responds, so only errors that cannot follow a commit are certain.
        Self::Refused(match error.code().map_or("", |code| code.code()) {
            "25006" => return Self::Standby,
            "42883" | "42P01" => return Self::Missing(why),
            // Version 1 of the routines fails in this way on a server without the WAL functions.
            "55000" | "0A000" => return Self::Missing(why),
            "42501" | "3F000" => return Self::denied(&why),
            "RB001" => Refusal::Handshake(
                "a newer release has changed the tables rebalanser_*; upgrade this client"
                    .to_owned(),
            ),
            "RB002" => Refusal::Handshake(why),
            "55P03" | "40P01" => Refusal::Unreachable(format!(
                "{why}; look in pg_stat_activity for a session that locks the tables rebalanser_* \
                 or waits for a synchronous standby"
            )),
            "53100" => Refusal::Unreachable(format!("{why}; free space on the server's disk")),
            _ => return Self::Unknown(why),
        })
    }
}

/// Classifies an error during the login.
pub(super) fn of_login(error: &Error) -> Refusal {
    let why = describe(error);
    match error.code().map(|code| code.code()) {
        // A rule in pg_hba.conf may depend on TLS.
        Some("28000") if why.contains("pg_hba.conf") => Refusal::Handshake(why),
        Some("28000" | "28P01" | "42501") => {
            Refusal::Denied(format!("{why}; check the user and the password"))
        }
        Some("3D000") => Refusal::Denied(format!("{why}; create it, or correct the URL")),
        Some("53300") => Refusal::Unreachable(format!(
            "{why}; each client needs one connection, so raise max_connections or use a pooler"
        )),
        // PgBouncer has one code for all its errors.
        Some("08P01") if why.contains("authentication failed") => Refusal::Denied(why),
        // The library does not expose the kind of its own errors.
        None if why.contains("password missing") => Refusal::Denied(
            "the server requires a password; add it to the URL or ~/.pgpass, or set PGPASSWORD"
                .to_owned(),
        ),
        None if why.starts_with("authentication error") => Refusal::Denied(why),
        _ => Refusal::Unreachable(why),
    }
}

fn describe(error: &Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(error), _) => format!("{} (SQLSTATE {})", error.message(), error.code().code()),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}
