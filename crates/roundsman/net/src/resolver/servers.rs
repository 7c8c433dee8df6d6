//! Queries the name servers one at a time, in order, within the timeout of one check.
//!
//! NXDOMAIN is trusted only if no earlier server timed out or failed, because a secondary server
//! often lacks the internal zones. A check must not fail for that reason.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use tokio::time::timeout;

use super::exchange::exchange;
use super::system::{Server, SystemConfig};

/// The timeout for a server that has been unresponsive for a long time.
const DEAD_SERVER_TIMEOUT: Duration = Duration::from_millis(200);
/// The maximum TTL of a negative result in seconds, so that a new name is soon found.
const NEGATIVE_MAX: u32 = 10;

/// The name servers' result for a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The addresses, with port 0.
    Addresses(Box<[SocketAddr]>),
    /// The name exists but has no address of this family.
    NoAddress,
    NoName,
}

/// No server returned a usable response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LookupError {
    pub(crate) detail: String,
    /// Whether at least one server responded with an error.
    pub(crate) is_answered: bool,
    /// Whether the servers are known to work, so that the name is at fault.
    pub(crate) is_name_specific: bool,
}

/// A result and its TTL in seconds.
pub(crate) type Found = (Answer, u32);

/// Resolves `name` with the search list.
///
/// If the servers fail for one candidate, the name is not reported as nonexistent.
pub(crate) async fn query(
    system: &SystemConfig,
    name: &str,
    v6: bool,
    until: Instant,
) -> Result<Found, LookupError> {
    let mut best: Option<Found> = None;
    let mut failure = None;

    for full in system.full_names(name) {
        let kind = if v6 { RecordType::AAAA } else { RecordType::A };
        let Ok(parsed) = Name::from_ascii(&full) else {
            continue;
        };
        let question = Query::query(parsed, kind);

        match query_in_order(system, &question, Trust::FirstServer, until).await {
            Ok((answer @ Answer::Addresses(_), seconds)) => return Ok((answer, seconds)),
            Ok((Answer::NoAddress, seconds)) => best = Some((Answer::NoAddress, seconds)),
            Ok((Answer::NoName, seconds)) => best = best.or(Some((Answer::NoName, seconds))),
            Err(found) => {
                let is_silent = !found.is_answered;
                failure = failure.or(Some(found));
                if is_silent {
                    break;
                }
            }
        }
    }

    match (failure, best) {
        (Some(failure), _) => Err(failure),
        (None, Some(best)) => Ok(best),
        // The name is invalid, so no server was queried.
        (None, None) => Ok((Answer::NoName, NEGATIVE_MAX)),
    }
}

/// Whose negative response ends a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    /// That of the first server that is not dead.
    FirstServer,
    /// That of the first server that is not dead and returns no error.
    FirstWorking,
    /// That of any server, as in the C library.
    AnyServer,
}

pub(super) async fn query_in_order(
    system: &SystemConfig,
    question: &Query,
    trust: Trust,
    until: Instant,
) -> Result<Found, LookupError> {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let count = system.servers.len();
    let first = if system.rotate {
        NEXT.fetch_add(1, Ordering::Relaxed) % count
    } else {
        0
    };

    let mut failures = vec![String::new(); count];
    let mut is_answered = false;
    for attempt in 0..system.attempts {
        let mut may_know_more = false;
        for turn in 0..count {
            let at = (first + turn) % count;
            let server = &system.servers[at];

            let turns_left = (system.attempts - attempt) * count - turn;
            let server_timeout = server_timeout(system, server, until, turns_left);
            let asked = exchange(server.address, question, system.by_tcp);
            let record_response = timeout(server_timeout, asked).await;
            let record_response =
                record_response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));

            let was_dead = server.is_dead();
            server.record_response(record_response.is_ok());
            let words = match record_response
                .map_err(|error| describe_io_error(&error))
                .and_then(read)
            {
                Ok((Answer::Addresses(addresses), seconds)) => {
                    return Ok((Answer::Addresses(addresses), seconds));
                }
                Ok(found) if !may_know_more || trust == Trust::AnyServer => return Ok(found),
                Ok(_) => "returned no address".to_owned(),
                Err(ServerFailure::Error(words)) => {
                    is_answered = true;
                    may_know_more |= trust != Trust::FirstWorking;
                    words
                }
                Err(ServerFailure::Nothing(words)) => {
                    may_know_more |= !was_dead;
                    words
                }
            };
            failures[at] = format!("{} {words}", server.address.ip());
        }
    }

    Err(LookupError {
        detail: failures.join(", "),
        is_answered,
        is_name_specific: false,
    })
}

/// A share of the remaining time, which leaves enough for the other servers and the target.
fn server_timeout(
    system: &SystemConfig,
    server: &Server,
    until: Instant,
    turns_left: usize,
) -> Duration {
    let left = until.saturating_duration_since(Instant::now());
    let shares = u32::try_from(turns_left + 1).unwrap_or(u32::MAX);
    let most = if server.is_dead() && system.servers.len() > 1 {
        DEAD_SERVER_TIMEOUT
    } else {
        system.timeout
    };
    most.min(left / shares)
}

/// Why a server's response is missing or unusable.
enum ServerFailure {
    /// The server did not respond.
    Nothing(String),
    Error(String),
}

fn describe_io_error(error: &io::Error) -> ServerFailure {
    ServerFailure::Nothing(match error.kind() {
        io::ErrorKind::TimedOut => "did not respond".to_owned(),
        io::ErrorKind::ConnectionRefused => "refused the connection".to_owned(),
        _ => format!("cannot be queried: {}", error.to_string().to_lowercase()),
    })
}

fn read(message: Message) -> Result<Found, ServerFailure> {
    let code = message.metadata.response_code;
    if !matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
        return Err(ServerFailure::Error(format!("returned {code}")));
    }
    let addresses = message.answers.iter().filter_map(|r| r.data.ip_addr());
    let addresses: Box<[SocketAddr]> = addresses.map(|ip| (ip, 0).into()).collect();
    if !addresses.is_empty() {
        // The lowest TTL in the CNAME chain applies.
        let seconds = message.answers.iter().map(|record| record.ttl).min();
        return Ok((Answer::Addresses(addresses), seconds.unwrap_or(0)));
    }
    let is_final = message.metadata.authoritative || message.metadata.recursion_available;
    if code == ResponseCode::NoError && !is_final {
        return Err(ServerFailure::Error("returned only a referral".to_owned()));
    }
    let seconds = message.authorities.iter().map(|record| record.ttl).min();
    let seconds = seconds.unwrap_or(0).min(NEGATIVE_MAX);
    match code {
        ResponseCode::NXDomain => Ok((Answer::NoName, seconds)),
        _ => Ok((Answer::NoAddress, seconds)),
    }
}
