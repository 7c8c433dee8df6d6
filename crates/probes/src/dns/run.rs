//! A question to a name server, and whether its answer is the expected one.
//!
//! A datagram may be lost on its way, so each server is asked twice within the check's time. Start
//! reading at [`run`].
//! Does not know how the machine resolves names for other probes.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use health::{Phase, Reason};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::RecordType;
use net::connect::{allowed, connect, io_error};
use net::endpoint::Host;
use net::resolver::exchange::exchange;
use net::resolver::{belongs, request};
use net::trace::ProbeError;
use tokio::time::timeout;

use super::Transport;
use crate::Run;
use crate::pattern::Pattern;

/// How often each server is asked.
const ATTEMPTS: usize = 2;
/// So much of the records found is told.
const TOLD: usize = 200;

/// A question, and what is expected of its answer.
pub(crate) struct PreparedDns {
    pub(crate) question: Query,
    /// The endpoint is the server; otherwise the machine's are asked.
    pub(crate) has_server: bool,
    pub(crate) transport: Transport,
    pub(crate) code: u8,
    pub(crate) absent: bool,
    pub(crate) records: Box<[String]>,
    pub(crate) matches: Box<[Pattern]>,
    pub(crate) not_matches: Box<[Pattern]>,
}

/// Asks, and compares what comes.
pub(crate) async fn run(run: &Run<'_>, ask: &PreparedDns) -> Result<(), ProbeError> {
    let answer = match ask.transport {
        _ if !ask.has_server => {
            let servers = run.names().servers();
            in_turn(run, &servers, ask).await?
        }
        Transport::Udp => in_turn(run, &servers(run).await?, ask).await?,
        Transport::Tcp | Transport::Tls => over_stream(run, ask).await?,
    };
    ask.judge(run, &answer).await
}

/// The addresses of the server that the target names.
async fn servers(run: &Run<'_>) -> Result<Vec<SocketAddr>, ProbeError> {
    let endpoint = &run.options.endpoint;
    let mut servers = match &endpoint.host {
        Host::Ip(ip) => vec![SocketAddr::new(*ip, endpoint.port)],
        Host::Name(name) => {
            run.enter(Phase::Resolve);
            let (names, family) = (run.names(), run.options.family);
            names.resolve(name, family, run.until).await?.list.to_vec()
        }
    };
    for server in &mut servers {
        server.set_port(endpoint.port);
        allowed(run, *server)?;
    }
    Ok(servers)
}

/// The answer of the first server that gives one.
async fn in_turn(
    run: &Run<'_>,
    servers: &[SocketAddr],
    ask: &PreparedDns,
) -> Result<Message, ProbeError> {
    run.enter(Phase::Processing);
    let mut fault = None;
    let turns = (0..ATTEMPTS).flat_map(|_| servers);
    for (turn, server) in turns.enumerate() {
        run.trace.connecting(*server);
        let left = run.until.saturating_duration_since(Instant::now());
        let turns_left = u32::try_from(ATTEMPTS * servers.len() - turn).unwrap_or(u32::MAX);
        let by_tcp = ask.transport == Transport::Tcp;
        match timeout(left / turns_left, exchange(*server, &ask.question, by_tcp)).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(error)) => {
                fault = Some(ProbeError::io(&error, Phase::Processing, Some(*server)))
            }
            Err(_) => {}
        }
    }
    Err(fault.unwrap_or_else(|| run.trace.timed_out(run.timeout)))
}

/// The answer over a connection, where every message has its length before it.
async fn over_stream(run: &Run<'_>, ask: &PreparedDns) -> Result<Message, ProbeError> {
    let secure = run.options.secure.as_deref();
    let mut socket = connect(run, &run.options.endpoint, secure, true).await?;
    run.enter(Phase::Processing);
    let fault = |error: &io::Error| io_error(error, Phase::Processing);
    let (request, bytes) = request(&ask.question).map_err(|error| fault(&error))?;
    let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX).to_be_bytes();
    let sent = socket.send(&[&length, &bytes[..]].concat()).await;
    sent.map_err(|error| fault(&error))?;
    let mut heard = Vec::new();
    loop {
        if let Some((length, rest)) = heard.split_first_chunk::<2>()
            && let Some(message) = rest.get(..usize::from(u16::from_be_bytes(*length)))
        {
            let answer = Message::from_vec(message).ok();
            let answer = answer.filter(|answer| belongs(answer, &request));
            socket.close(run.options.close);
            let wrong = "what came is no answer to the question";
            return answer.ok_or_else(|| ProbeError::new(Reason::Unexpected, wrong));
        }
        let received = socket.receive(|bytes| {
            heard.extend_from_slice(bytes);
            bytes.is_empty()
        });
        if received.await.map_err(|error| fault(&error))? {
            return Err(ProbeError::new(
                Reason::ClosedEarly,
                "closed before an answer",
            ));
        }
    }
}

impl PreparedDns {
    async fn judge(&self, run: &Run<'_>, answer: &Message) -> Result<(), ProbeError> {
        let (name, kind) = (self.question.name(), self.question.query_type());
        let code = answer.metadata.response_code;
        let wanted = |found: &RecordType| kind == RecordType::ANY || *found == kind;
        let found = answer.answers.iter();
        let found = found.filter(|record| wanted(&record.record_type()));
        let found: Vec<String> = found.map(|record| record.data.to_string()).collect();
        if self.absent {
            return match code {
                ResponseCode::NXDomain => Ok(()),
                ResponseCode::NoError if found.is_empty() => Ok(()),
                ResponseCode::NoError => {
                    let detail = format!(
                        "expected no {kind} record of {name}, found {}",
                        told(&found)
                    );
                    Err(ProbeError::new(Reason::Unexpected, detail))
                }
                code => Err(ProbeError::new(
                    Reason::NameServer,
                    format!("{name}: {code}"),
                )),
            };
        }
        if u16::from(code) != u16::from(self.code) {
            let reason = match code {
                ResponseCode::NXDomain => Reason::NameNotFound,
                ResponseCode::NoError => Reason::Unexpected,
                _ => Reason::NameServer,
            };
            return Err(ProbeError::new(reason, format!("{name}: {code}")));
        }
        if self.code != 0 {
            return Ok(());
        }
        if found.is_empty() {
            let detail = format!("{name} has no {kind} record");
            return Err(ProbeError::new(Reason::NameNotFound, detail));
        }
        let unexpected =
            |fault| ProbeError::new(Reason::Unexpected, format!("{fault} {}", told(&found)));
        self.compare(&found).map_err(unexpected)?;
        for (patterns, is_wanted) in [(&self.matches, true), (&self.not_matches, false)] {
            for pattern in patterns {
                let mut is_found = false;
                for record in &found {
                    is_found = is_found || pattern.find(run, record.as_bytes()).await?.is_some();
                }
                if is_found != is_wanted {
                    let count = if is_found { "a" } else { "no" };
                    return Err(unexpected(format!("{count} match of {pattern} in")));
                }
            }
        }
        Ok(())
    }

    /// What is wrong with the records, up to the words that name them.
    fn compare(&self, found: &[String]) -> Result<(), String> {
        let missing = self
            .records
            .iter()
            .find(|one| !found.iter().any(|other| is_same(one, other)));
        if let Some(record) = missing {
            return Err(format!("expected {record}, found"));
        }
        let is_known = |one: &String| self.records.iter().any(|other| is_same(one, other));
        if !self.records.is_empty() && !found.iter().all(is_known) {
            return Err(format!("expected only {}, found", told(&self.records)));
        }
        Ok(())
    }
}

/// Names in records are the same in any case, with or without a dot at their end.
fn is_same(one: &str, other: &str) -> bool {
    let bare = |text: &str| text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_one_address = || {
        let (one, other): (IpAddr, IpAddr) = (one.parse().ok()?, other.parse().ok()?);
        Some(one == other)
    };
    bare(one) == bare(other) || is_one_address() == Some(true)
}

fn told(records: &[String]) -> String {
    let all = records.join(", ");
    let mut told: String = all
        .chars()
        .take(TOLD)
        .flat_map(char::escape_debug)
        .collect();
    if all.chars().nth(TOLD).is_some() {
        told.push('…');
    }
    told
}
