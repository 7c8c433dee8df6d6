//! The `tcp` and `unix` probers: a dialogue that matches lines or exact bytes, and can send
//! captured groups.

use std::borrow::Cow;
use std::fmt;

use model::Reason;
use net::{
    Alpn, ConnectOptions, Endpoint, Host, Local, ProbeError, Socket, Trace, connect_and_upgrade,
    parse_address,
};

use super::gauges::Gauges;
use super::matching::Subject;
use super::modules::{QueryResponse, TcpModule};
use super::{Failure, Probing, connect, host_name};
use crate::Run;
use crate::dialogue::PreparedStep;
use crate::tcp::run::{Matcher, line_end, received, run_dialogue};

pub(super) async fn run(probing: &Probing<'_>, module: &TcpModule) -> Result<bool, Failure> {
    begin(&probing.gauges, module);
    let text = &probing.request.target;
    let target =
        parse_address(text).ok_or_else(|| format!("the target {text:?} is not host:port"))?;
    let endpoint = probing.resolve(&target, module.ip.0, None).await?;
    let name = match &*probing.request.hostname {
        "" => host_name(&target),
        name => name.to_owned(),
    };
    let options = probing.options_from(module.source, endpoint, None);
    converse(probing, module, options, &name).await
}

pub(super) async fn run_unix(probing: &Probing<'_>, module: &TcpModule) -> Result<bool, Failure> {
    begin(&probing.gauges, module);
    let uses_tls = module.uses_tls || module.dialogue.iter().any(|it| it.starts_tls);
    if uses_tls && module.tls.server_name.is_empty() && !module.tls.skips_verification {
        return Err("TLS on a Unix socket requires 'server_name' or 'insecure_skip_verify'".into());
    }
    let unused = Endpoint {
        host: Host::Name("localhost".into()),
        port: 1,
    };
    let options = ConnectOptions {
        local: Some(Box::new(Local::Unix(probing.request.target.clone()))),
        ..probing.options(unused, None)
    };
    converse(probing, module, options, "localhost").await
}

fn begin(gauges: &Gauges, module: &TcpModule) {
    gauges.set("probe_failed_due_to_bytes", 0.0);
    gauges.set("probe_failed_due_to_regex", 0.0);
    hide_sent(gauges, &module.dialogue);
}

/// Keeps the text that a dialogue sends out of the debug log.
pub(super) fn hide_sent(gauges: &Gauges, dialogue: &[QueryResponse]) {
    for entry in dialogue {
        let text = String::from_utf8_lossy(&entry.send);
        gauges.secrets.borrow_mut().line(&text);
    }
}

/// Connects and runs the dialogue. `name` is the default TLS server name.
async fn converse(
    probing: &Probing<'_>,
    module: &TcpModule,
    mut options: ConnectOptions,
    name: &str,
) -> Result<bool, Failure> {
    let gauges = &probing.gauges;
    let upgrades = module.dialogue.iter().filter(|it| it.starts_tls).count();
    if upgrades + usize::from(module.uses_tls) > 1 {
        return Err("'starttls' cannot be used on a connection that already uses TLS".into());
    }

    let secure = || probing.secure(&module.tls, name, Alpn::None);
    options.secure = module.uses_tls.then(secure).transpose()?.map(Box::new);
    let trace = Trace::start();
    let run = probing.run(&options, &trace);

    let dialogue = async |socket: &mut Socket, entries: &[QueryResponse]| {
        let matcher = EntryMatcher {
            gauges,
            is_private: matches!(options.local.as_deref(), Some(Local::Unix(_))),
            reply: None,
        };
        run_dialogue(&run, socket, &steps(entries), matcher).await
    };

    let upgrade = module.dialogue.iter().position(|it| it.starts_tls);
    let (plain, rest) = module.dialogue.split_at(upgrade.map_or(0, |at| at + 1));
    let mut socket = if upgrade.is_some() {
        let negotiate = async |socket: &mut Socket| dialogue(socket, plain).await;
        connect_and_upgrade(&run, &options.endpoint, &secure()?, negotiate).await?
    } else {
        connect(&run).await?
    };
    gauges.log("connected");
    probing.certified(&socket, &trace, &module.tls);

    dialogue(&mut socket, rest).await?;
    socket.close(options.close);
    Ok(true)
}

/// Every entry ends with a send step, even an empty one.
fn steps(entries: &[QueryResponse]) -> Vec<PreparedStep<&QueryResponse>> {
    let mut steps = Vec::new();
    for entry in entries {
        if entry.expect.is_some() || !entry.expect_bytes.is_empty() {
            steps.push(PreparedStep::Expect(entry));
        }
        steps.push(PreparedStep::Send(entry.send.as_slice().into()));
    }
    steps
}

/// An entry is displayed as its expectation.
impl fmt::Display for QueryResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.expect {
            Some(regex) => write!(f, "{regex}"),
            None => write!(f, "\"{}\"", self.expect_bytes.escape_ascii()),
        }
    }
}

struct EntryMatcher<'a> {
    gauges: &'a Gauges,
    /// The caller of `/probe` chooses the path of a Unix socket, so the log does not quote its data.
    is_private: bool,
    /// The text of the next send step, with the groups of the last match.
    reply: Option<Vec<u8>>,
}

impl EntryMatcher<'_> {
    fn consume_bytes(
        &self,
        entry: &QueryResponse,
        buffer: &mut Vec<u8>,
        is_closed: bool,
    ) -> Result<bool, ProbeError> {
        let expected = &entry.expect_bytes;
        if buffer.starts_with(expected) {
            buffer.drain(..expected.len());
            return Ok(true);
        }

        let is_incomplete = expected.starts_with(buffer);
        if is_incomplete && !is_closed {
            return Ok(false);
        }

        self.gauges
            .set("probe_failed_due_to_bytes", f64::from(!is_incomplete));
        let found = if self.is_private {
            String::new()
        } else {
            received(buffer)
        };
        Err(ProbeError::new(
            Reason::Unexpected,
            format!("expected {entry}{found}"),
        ))
    }

    /// Records the labels and the reply if `line` matches.
    fn try_line(&mut self, entry: &QueryResponse, line: &[u8]) {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        self.gauges.log(if self.is_private {
            format!("read a line of {} bytes", line.len())
        } else {
            format!("read line {:?}", String::from_utf8_lossy(line))
        });

        let subject = Subject::new(line);
        let Some(regex) = entry.expect.as_ref().filter(|regex| subject.matches(regex)) else {
            return;
        };
        self.reply = Some(subject.expand(regex, &entry.send));

        let value = |(_, template): &(String, String)| {
            String::from_utf8_lossy(&subject.expand(regex, template.as_bytes())).into_owned()
        };
        let values: Vec<String> = entry.labels.iter().map(value).collect();
        let labels = entry.labels.iter().zip(&values);
        let labels: Vec<(&str, &str)> = labels
            .map(|((name, _), value)| (&**name, &**value))
            .collect();
        if !labels.is_empty() {
            self.gauges.label("probe_expect_info", &labels, 1.0);
        }
    }
}

impl<'a> Matcher for EntryMatcher<'a> {
    type Pattern = &'a QueryResponse;

    async fn consume(
        &mut self,
        _: &Run<'_>,
        entry: &&'a QueryResponse,
        buffer: &mut Vec<u8>,
        is_closed: bool,
    ) -> Result<bool, ProbeError> {
        if entry.expect.is_none() {
            return self.consume_bytes(entry, buffer, is_closed);
        }
        let mut start = 0;
        while self.reply.is_none() && start < buffer.len() {
            let Some(end) = line_end(buffer, start).or(is_closed.then_some(buffer.len())) else {
                break;
            };
            self.try_line(entry, &buffer[start..end]);
            start = end;
        }
        buffer.drain(..start);
        if is_closed && self.reply.is_none() {
            self.gauges.set("probe_failed_due_to_regex", 1.0);
        }
        Ok(self.reply.is_some())
    }

    fn outgoing<'b>(&mut self, template: &'b [u8]) -> Cow<'b, [u8]> {
        let mut line = self.reply.take().unwrap_or_else(|| template.to_vec());
        if !line.is_empty() {
            line.push(b'\n');
        }
        Cow::Owned(line)
    }
}
