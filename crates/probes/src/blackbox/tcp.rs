//! The `tcp` prober: a dialogue that matches line by line and can send captured groups.

use std::borrow::Cow;

use net::{Alpn, ProbeError, Socket, Trace, connect_and_upgrade, parse_address};
use regex::bytes::Regex;

use super::gauges::Gauges;
use super::modules::{QueryResponse, TcpModule};
use super::{Failure, Probing, connect, host_name};
use crate::Run;
use crate::dialogue::PreparedStep;
use crate::tcp::run::{Matcher, line_end, run_dialogue};

pub(super) async fn run(probing: &Probing<'_>, module: &TcpModule) -> Result<bool, Failure> {
    let gauges = &probing.gauges;
    gauges.set("probe_failed_due_to_regex", 0.0);
    for entry in &module.dialogue {
        gauges.secrets.borrow_mut().line(&entry.send);
    }
    let text = &probing.request.target;
    let target =
        parse_address(text).ok_or_else(|| format!("the target {text:?} is not host:port"))?;
    let endpoint = probing.resolve(&target, module.ip.0, None).await?;
    let upgrades = module.dialogue.iter().filter(|it| it.starts_tls).count();
    if upgrades + usize::from(module.uses_tls) > 1 {
        return Err("'starttls' cannot be used on a connection that already uses TLS".into());
    }
    let name = match &*probing.request.hostname {
        "" => host_name(&target),
        name => name.to_owned(),
    };
    let secure = || probing.secure(&module.tls, &name, Alpn::None);
    let options = probing.options(endpoint, module.uses_tls.then(secure).transpose()?);
    let trace = Trace::start();
    let run = probing.run(&options, &trace);
    let dialogue = async |socket: &mut Socket, entries: &[QueryResponse]| {
        let matcher = LineMatcher {
            gauges,
            matched: None,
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
    probing.certified(&socket, !module.tls.skips_verification);
    dialogue(&mut socket, rest).await?;
    Ok(true)
}

/// Every entry ends with a send step, even an empty one, which discards its captures.
fn steps(entries: &[QueryResponse]) -> Vec<PreparedStep<Regex>> {
    let mut steps = Vec::new();
    for entry in entries {
        steps.extend(entry.expect.clone().map(PreparedStep::Expect));
        steps.push(PreparedStep::Send(entry.send.as_bytes().into()));
    }
    steps
}

struct LineMatcher<'a> {
    gauges: &'a Gauges,
    /// The regex and the line that the next send step takes its groups from.
    matched: Option<(Regex, String)>,
}

impl Matcher for LineMatcher<'_> {
    type Pattern = Regex;

    async fn consume(
        &mut self,
        _: &Run<'_>,
        regex: &Regex,
        buffer: &mut Vec<u8>,
        is_closed: bool,
    ) -> Result<bool, ProbeError> {
        let mut start = 0;
        while self.matched.is_none() && start < buffer.len() {
            let Some(end) = line_end(buffer, start).or(is_closed.then_some(buffer.len())) else {
                break;
            };
            let line = String::from_utf8_lossy(&buffer[start..end]);
            let line = line.strip_suffix('\n').unwrap_or(&line);
            let line = line.strip_suffix('\r').unwrap_or(line);
            self.gauges.log(format!("read line {line:?}"));
            if regex.is_match(line.as_bytes()) {
                self.matched = Some((regex.clone(), line.to_owned()));
            }
            start = end;
        }
        buffer.drain(..start);
        if is_closed && self.matched.is_none() {
            self.gauges.set("probe_failed_due_to_regex", 1.0);
        }
        Ok(self.matched.is_some())
    }

    fn outgoing<'b>(&mut self, template: &'b [u8]) -> Cow<'b, [u8]> {
        let matched = self.matched.take();
        let mut line = Vec::new();
        match matched
            .as_ref()
            .and_then(|(regex, text)| regex.captures(text.as_bytes()))
        {
            Some(groups) => groups.expand(template, &mut line),
            None => line.extend_from_slice(template),
        }
        if !line.is_empty() {
            line.push(b'\n');
        }
        Cow::Owned(line)
    }
}
