//! The machine's name servers, asked in their order, one at a time, within the time of one check.
//!
//! "No such name" is believed of a server only if none before it was slow or failed: the second
//! often serves another part of the world and knows less. Start reading at [`ask`].
//! Does not know the hosts file or what is remembered.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use tokio::time::timeout;

use super::exchange::exchange;
use super::machine::{Machine, Server};

/// A server that has been dead for long is given no more of a check's time than this.
const GLANCE: Duration = Duration::from_millis(200);
/// A name without addresses is believed for so long: a new name must not stay down for an hour.
const NEGATIVE_MAX: u32 = 10;

/// What name servers say of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// It has these addresses, at port 0.
    Addresses(Box<[SocketAddr]>),
    /// It exists, without an address of this kind.
    NoAddress,
    /// It does not exist.
    NoName,
}

/// No server could tell: what each of them did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trouble {
    pub(crate) words: String,
    /// At least one answered, with an error: it is there, but can't find out.
    pub(crate) is_answered: bool,
    /// And it is this name's own trouble, as far as others tell.
    pub(crate) is_own: bool,
}

/// An answer, and for how many seconds it holds.
pub(crate) type Found = (Answer, u32);

/// Asks for the addresses of `name` as written, completed as the machine completes names.
///
/// A name that one of its completions has no answer for because the servers failed may exist.
pub(crate) async fn ask(
    machine: &Machine,
    name: &str,
    v6: bool,
    until: Instant,
) -> Result<Found, Trouble> {
    let mut best: Option<Found> = None;
    let mut trouble = None;
    for full in machine.full_names(name) {
        let kind = if v6 { RecordType::AAAA } else { RecordType::A };
        let Ok(parsed) = Name::from_ascii(&full) else {
            continue;
        };
        match ask_in_turn(machine, &Query::query(parsed, kind), until).await {
            Ok((answer @ Answer::Addresses(_), seconds)) => return Ok((answer, seconds)),
            Ok((Answer::NoAddress, seconds)) => best = Some((Answer::NoAddress, seconds)),
            Ok((Answer::NoName, seconds)) => best = best.or(Some((Answer::NoName, seconds))),
            Err(found) => {
                let is_silent = !found.is_answered;
                trouble = trouble.or(Some(found));
                if is_silent {
                    break;
                }
            }
        }
    }
    match (trouble, best) {
        (Some(trouble), _) => Err(trouble),
        (None, Some(best)) => Ok(best),
        // No server was asked: it can't be a name at all.
        (None, None) => Ok((Answer::NoName, NEGATIVE_MAX)),
    }
}

async fn ask_in_turn(
    machine: &Machine,
    question: &Query,
    until: Instant,
) -> Result<Found, Trouble> {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let count = machine.servers.len();
    let first = match machine.rotate {
        true => NEXT.fetch_add(1, Ordering::Relaxed) % count,
        false => 0,
    };
    let mut said = vec![String::new(); count];
    let mut is_answered = false;
    for attempt in 0..machine.attempts {
        let mut may_know_more = false;
        for turn in 0..count {
            let at = (first + turn) % count;
            let server = &machine.servers[at];
            let turns_left = (machine.attempts - attempt) * count - turn;
            let patience = patience(machine, server, until, turns_left);
            let asked = exchange(server.address, question, machine.by_tcp);
            let heard = timeout(patience, asked).await;
            let heard = heard.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            let was_dead = server.is_dead();
            server.heard(heard.is_ok());
            let words = match heard.map_err(|error| silence(&error)).and_then(read) {
                Ok((Answer::Addresses(addresses), seconds)) => {
                    return Ok((Answer::Addresses(addresses), seconds));
                }
                Ok(found) if !may_know_more => return Ok(found),
                Ok(_) => "does not know it".to_owned(),
                Err(Silence::Error(words)) => {
                    (is_answered, may_know_more) = (true, true);
                    words
                }
                Err(Silence::Nothing(words)) => {
                    may_know_more |= !was_dead;
                    words
                }
            };
            said[at] = format!("{} {words}", server.address.ip());
        }
    }
    Err(Trouble {
        words: said.join(", "),
        is_answered,
        is_own: false,
    })
}

/// A share of what is left, so that every server has its turn and the target itself, too.
fn patience(machine: &Machine, server: &Server, until: Instant, turns_left: usize) -> Duration {
    let left = until.saturating_duration_since(Instant::now());
    let shares = u32::try_from(turns_left + 1).unwrap_or(u32::MAX);
    let most = match server.is_dead() && machine.servers.len() > 1 {
        true => GLANCE,
        false => machine.timeout,
    };
    most.min(left / shares)
}

/// Why a server gave no answer that could be used.
enum Silence {
    /// Nothing came.
    Nothing(String),
    /// An error came.
    Error(String),
}

fn silence(error: &io::Error) -> Silence {
    Silence::Nothing(match error.kind() {
        io::ErrorKind::TimedOut => "does not answer".to_owned(),
        io::ErrorKind::ConnectionRefused => "refuses to be asked".to_owned(),
        _ => format!("can't be asked: {}", error.to_string().to_lowercase()),
    })
}

/// What a server's message says.
fn read(message: Message) -> Result<Found, Silence> {
    let code = message.metadata.response_code;
    if !matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
        return Err(Silence::Error(format!("says {code}")));
    }
    let addresses = message.answers.iter().filter_map(|r| r.data.ip_addr());
    let addresses: Box<[SocketAddr]> = addresses.map(|ip| (ip, 0).into()).collect();
    if !addresses.is_empty() {
        // The shortest of the chain that led there.
        let seconds = message.answers.iter().map(|record| record.ttl).min();
        return Ok((Answer::Addresses(addresses), seconds.unwrap_or(0)));
    }
    let is_final = message.metadata.authoritative || message.metadata.recursion_available;
    if code == ResponseCode::NoError && !is_final {
        return Err(Silence::Error("only refers to others".to_owned()));
    }
    let seconds = message.authorities.iter().map(|record| record.ttl).min();
    let seconds = seconds.unwrap_or(0).min(NEGATIVE_MAX);
    match code {
        ResponseCode::NXDomain => Ok((Answer::NoName, seconds)),
        _ => Ok((Answer::NoAddress, seconds)),
    }
}
