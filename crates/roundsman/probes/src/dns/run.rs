//! The DNS check, and the query path that it shares with `/probe`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{RData, RecordType};
use model::{Phase, Reason};
use net::connect::connect;
use net::resolver::exchange::{is_response_to, request, send};
use net::{Host, ProbeError, allowed, io_error};
use tokio::time::timeout;

use super::Transport;
use super::records::{Style, present};
use crate::tcp::run::escaped;
use crate::{Pattern, Run};

/// The number of queries sent to each server within the timeout, because datagrams can be lost.
const ATTEMPTS: usize = 2;
/// The most characters of records that an error quotes.
const EXCERPT_MAX: usize = 200;

/// A query and the expected response.
pub(crate) struct PreparedDns {
    pub(crate) question: Query,
    /// Whether the endpoint is the server. Otherwise the system's name servers are queried.
    pub(crate) has_server: bool,
    pub(crate) transport: Transport,
    pub(crate) code: u8,
    pub(crate) absent: bool,
    pub(crate) records: Box<[String]>,
    pub(crate) matches: Box<[Pattern]>,
    pub(crate) not_matches: Box<[Pattern]>,
}

/// Sends the query and evaluates the response.
pub(crate) async fn run(run: &Run<'_>, dns: &PreparedDns) -> Result<(), ProbeError> {
    let request = request(dns.question.clone(), true);
    let use_tcp = dns.transport == Transport::Tcp;
    let response = match (dns.has_server, dns.transport) {
        (true, Transport::Udp) => query_each(run, &servers(run).await?, &request, false).await?,
        (true, _) => over_stream(run, &request).await?,
        (false, _) => {
            run.trace.record_forwarded();
            query_each(run, &run.names().servers(), &request, use_tcp).await?
        }
    };
    dns.evaluate(run, &response).await
}

/// The addresses of the configured server.
async fn servers(run: &Run<'_>) -> Result<Vec<SocketAddr>, ProbeError> {
    let endpoint = &run.options.endpoint;
    let mut servers = match &endpoint.host {
        Host::Ip(ip) => vec![SocketAddr::new(*ip, endpoint.port)],
        Host::Name(name) => {
            run.enter(Phase::Resolve);
            let names = run.names();
            let family = run.options.family;
            names.resolve(name, family, run.until).await?.list.to_vec()
        }
    };
    for server in &mut servers {
        server.set_port(endpoint.port);
        allowed(run, *server)?;
    }
    Ok(servers)
}

/// Tries the servers in turn and returns the first response.
async fn query_each(
    run: &Run<'_>,
    servers: &[SocketAddr],
    request: &Message,
    use_tcp: bool,
) -> Result<Message, ProbeError> {
    run.enter(Phase::Processing);
    let mut last_error = None;
    let turns = (0..ATTEMPTS).flat_map(|_| servers);
    for (turn, server) in turns.enumerate() {
        run.trace.connecting(*server);
        let left = run.until.saturating_duration_since(Instant::now());
        let turns_left = u32::try_from(ATTEMPTS * servers.len() - turn).unwrap_or(u32::MAX);
        match timeout(left / turns_left, send(*server, request, use_tcp)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => {
                last_error = Some(ProbeError::io(&error, Phase::Processing, Some(*server)))
            }
            Err(_) => {}
        }
    }
    Err(last_error.unwrap_or_else(|| run.trace.timed_out(run.timeout)))
}

/// Queries over TCP or TLS, where each message has a length prefix.
pub(crate) async fn over_stream(run: &Run<'_>, request: &Message) -> Result<Message, ProbeError> {
    let secure = run.options.secure.as_deref();
    let mut socket = connect(run, &run.options.endpoint, secure, true).await?;

    run.enter(Phase::Processing);
    let to_error = |error: &io::Error| io_error(error, Phase::Processing);
    let bytes = request
        .to_vec()
        .map_err(|error| to_error(&io::Error::other(error)))?;
    let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX).to_be_bytes();
    let sent = socket.send(&[&length, &bytes[..]].concat()).await;
    sent.map_err(|error| to_error(&error))?;

    let mut buffer = Vec::new();
    loop {
        if let Some((length, rest)) = buffer.split_first_chunk::<2>()
            && let Some(message) = rest.get(..usize::from(u16::from_be_bytes(*length)))
        {
            let response = Message::from_vec(message).ok();
            let response = response.filter(|response| is_response_to(response, request));
            socket.close(run.options.close);
            let wrong = "the response is malformed or does not match the query";
            return response.ok_or_else(|| ProbeError::new(Reason::Unexpected, wrong));
        }

        let count = socket.receive_into(&mut buffer).await;
        if count.map_err(|error| to_error(&error))? == 0 {
            return Err(ProbeError::new(
                Reason::ClosedEarly,
                "connection closed without a response",
            ));
        }
    }
}

impl PreparedDns {
    async fn evaluate(&self, run: &Run<'_>, response: &Message) -> Result<(), ProbeError> {
        let name = self.question.name();
        let kind = self.question.query_type();
        let code = response.metadata.response_code;
        let wanted = |found: &RecordType| kind == RecordType::ANY || *found == kind;
        let found = response.answers.iter();
        let found = found.filter(|record| wanted(&record.record_type()));
        let records: Vec<Vec<String>> = found.map(|record| notations(&record.data)).collect();
        let found: Vec<String> = records.iter().map(|all| all[0].clone()).collect();

        if self.absent {
            return match code {
                ResponseCode::NXDomain => Ok(()),
                ResponseCode::NoError if found.is_empty() => Ok(()),
                ResponseCode::NoError => {
                    let detail = format!(
                        "expected no {kind} record of {name}, found {}",
                        excerpt(&found)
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
            |problem| ProbeError::new(Reason::Unexpected, format!("{problem} {}", excerpt(&found)));
        self.compare(&records).map_err(unexpected)?;
        for (patterns, is_wanted) in [(&self.matches, true), (&self.not_matches, false)] {
            for pattern in patterns {
                let mut is_found = false;
                for record in records.iter().flatten() {
                    is_found = is_found || pattern.find(run, record.as_bytes()).await?.is_some();
                }
                if is_found != is_wanted {
                    let count = if is_found { "unexpected" } else { "no" };
                    return Err(unexpected(format!("{count} match of {pattern} in")));
                }
            }
        }
        Ok(())
    }

    /// The caller appends `found` to the error.
    fn compare(&self, found: &[Vec<String>]) -> Result<(), String> {
        let missing = self
            .records
            .iter()
            .find(|one| !found.iter().flatten().any(|other| is_same(one, other)));
        if let Some(record) = missing {
            return Err(format!("expected {record}, found"));
        }
        let is_known = |one: &String| self.records.iter().any(|other| is_same(one, other));
        if !self.records.is_empty() && !found.iter().all(|all| all.iter().any(is_known)) {
            return Err(format!("expected only {}, found", excerpt(&self.records)));
        }
        Ok(())
    }
}

/// The texts of a record that expectations are compared with. Errors show the first.
fn notations(data: &RData) -> Vec<String> {
    let mut texts = vec![present(data, Style::Go), present(data, Style::Dig)];
    // The library's text has no quotes around TXT strings and decodes international names.
    match data {
        RData::TXT(_) => texts.insert(0, data.to_string()),
        RData::Unknown { .. } => {}
        _ => texts.push(data.to_string()),
    }
    texts.dedup();
    texts
}

/// Compares records, ignoring case, a trailing dot and the notation of addresses.
fn is_same(one: &str, other: &str) -> bool {
    let bare = |text: &str| text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_one_address = || {
        let (one, other): (IpAddr, IpAddr) = (one.parse().ok()?, other.parse().ok()?);
        Some(one == other)
    };
    bare(one) == bare(other) || is_one_address() == Some(true)
}

fn excerpt(records: &[String]) -> String {
    escaped(&records.join(", "), EXCERPT_MAX)
}
