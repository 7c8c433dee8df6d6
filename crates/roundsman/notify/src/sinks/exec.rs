//! Runs a program with the message on its standard input, as JSON.

use std::path::Path;
use std::process::Stdio;

use base::Duration;
use config_reader::yaml::{Kind, Node};
use config_reader::{message, term};
use model::alerting::Answer;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;
use tokio::time::timeout;

use crate::message::variables::context;
use crate::redact::Redactor;
use crate::sinks::kind::{Delivery, SinkKind};
use crate::sinks::parser::Parser;

/// How many bytes of standard error are kept.
const STDERR_MAX: u64 = 4 << 10;
/// How long to wait for standard error to close: a background process may hold it open.
const STDERR_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Exec {
    command: Vec<String>,
    /// The program and its children are killed after this.
    timeout: Duration,
}

impl SinkKind for Exec {
    const NAME: &'static str = "exec";

    fn parse(parser: &mut Parser<'_, '_>, node: Node<'_>) -> Option<Self> {
        let decoder = &mut *parser.decoder;
        let at = node.at;
        if parser.route.is_some() {
            let message = message!(
                "{} does not support {} or {}",
                term::key("exec"),
                term::key("proxy"),
                term::key("tls")
            );
            decoder.error(parser.at, message);
        }

        let node = match node.kind {
            Kind::Map(_) => {
                let mut fields = decoder.fields(term::key("exec"), node)?;
                let command = fields.take("command");
                fields.finish(decoder, &[]);
                command
            }
            _ => Some(node),
        };

        let items = node.and_then(|node| decoder.one_or_more("exec", node));
        let items = items.into_iter().flatten();
        let command = Vec::from_iter(items.filter_map(|item| decoder.expanded("exec", &item)));
        if command.is_empty() {
            let message = message!(
                "{} needs a {}: a list of the program and its arguments",
                term::key("exec"),
                term::key("command")
            );
            decoder.error(at, message);
        }

        parser.sink.is_keyed = true;
        let timeout = parser.sink.deadline;
        Some(Self { command, timeout })
    }

    /// Exit status 0 is success. After any other, the program may have done part of its job.
    async fn send(&self, delivery: Delivery<'_>) -> Answer {
        if delivery.client.is_restricted() {
            let why = "a sink that was created through the API cannot run programs";
            return Answer::Refused(why.into());
        }

        let message = context(delivery.message, delivery.origin, &delivery.style.zone);
        let text = |key: &str| message[key].as_str().unwrap_or_default();

        let mut command = self.command();
        command
            .env("ROUNDSMAN_EVENT", text("event"))
            .env("ROUNDSMAN_STATE", text("state"))
            .env("ROUNDSMAN_INCIDENT", text("incident"))
            .env("ROUNDSMAN_TITLE", text("title"))
            .env("ROUNDSMAN_TEXT", text("text"))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .process_group(0);

        let mut child = match command.spawn() {
            Ok(child) => child,
            Err(error) => {
                return Answer::Refused(format!("cannot start the program: {error}").into());
            }
        };
        delivery.client.begin_sending();
        let mut group = KillOnDrop(child.id());

        let body = message.to_string();
        let mut stdin = child.stdin.take().expect("stdin is piped");
        let mut stderr = child.stderr.take().expect("stderr is piped");
        // A program need not read its input, so a failed write is not an error.
        tokio::spawn(timeout(self.timeout, async move {
            stdin.write_all(body.as_bytes()).await
        }));
        let errors = tokio::spawn(async move {
            let mut kept = Vec::new();
            let _ = (&mut stderr).take(STDERR_MAX).read_to_end(&mut kept).await;
            let _ = tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await;
            kept
        });

        let Ok(Ok(status)) = timeout(self.timeout, child.wait()).await else {
            return Answer::Lost(
                format!("the program did not exit within {:?}", self.timeout).into(),
            );
        };
        group.0 = None;
        if status.success() {
            return Answer::Delivered;
        }

        let mut why = format!("the program failed with {status}");
        if let Ok(Ok(errors)) = timeout(STDERR_WAIT, errors).await
            && !errors.is_empty()
        {
            let errors = self.secrets().excerpt(&String::from_utf8_lossy(&errors));
            why = format!("{why}: {errors}");
        }
        Answer::Lost(why.into())
    }
}

impl Exec {
    /// A single string is a shell command, unless a file has that name.
    fn command(&self) -> Command {
        match &self.command[..] {
            [line] if line.contains(char::is_whitespace) && !Path::new(line).exists() => {
                let mut shell = Command::new("/bin/sh");
                shell.arg("-c").arg(line);
                shell
            }
            [program, arguments @ ..] => {
                let mut command = Command::new(program);
                command.args(arguments);
                command
            }
            [] => Command::new(""),
        }
    }

    /// The arguments, and inherited variables whose names suggest a secret.
    fn secrets(&self) -> Redactor {
        let mut secrets = Redactor::default();
        for argument in &self.command {
            secrets.add_source(argument);
        }
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy().to_lowercase();
            if model::redact::is_sensitive(&name) || name.contains("hook") || name.contains("url") {
                secrets.add(&value.to_string_lossy());
            }
        }
        secrets
    }
}

/// Kills a process group, also when the delivery is cancelled.
struct KillOnDrop(Option<u32>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(group) = self.0.and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            // The group may be empty already.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}
