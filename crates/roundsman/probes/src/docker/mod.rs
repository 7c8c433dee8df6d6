//! The `docker` probe: the state of a container, as its Docker or Podman daemon reports it.
//!
//! A target only refers to a daemon. Its address comes from the checking node's own settings
//! ([`Daemons`]), because whoever can reach the socket controls the machine. The probe keeps no state: it
//! gathers facts for the target's [`Watch`](model::container::Watch), which the node lends to each check.

pub mod api;
mod client;
mod daemons;
mod events;
#[cfg(test)]
mod tests;
mod wording;

use std::cell::RefCell;

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};
use config_reader::{
    Check, Decoder, Kind, Node, Object, duration_text, message, put, put_if, quote, term,
};
use model::InconclusiveReason;
use model::codec::{get_span, put_flag, put_span};
use model::container::{Events, Inspection, Presence, Report, Rules};
use net::{ConnectOptions, ProbeError};

pub use client::Client;
pub(crate) use daemons::Clients;
pub use daemons::{DEFAULT_DAEMON, DaemonAddress, Daemons, check_daemon_name};

use crate::prepare::NO_CONNECTION;
use crate::profile::Address;
use crate::{Preparer, ProbeKind, Run};

/// The default of `grace`.
pub const GRACE: Duration = Duration::from_mins(2);
const GRACE_MAX: Duration = Duration::from_hours(24);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Docker {
    /// The container's name or ID, which may contain `${…}`.
    pub container: Box<str>,
    /// The name of a daemon in the checking node's [`Daemons`].
    pub daemon: Box<str>,
    /// How long a new container may take to become healthy.
    pub grace: Duration,
    /// Whether the container may be removed or end normally.
    pub is_optional: bool,
}

impl Docker {
    /// A probe of `container` with the default settings.
    #[must_use]
    pub fn named(container: &str) -> Self {
        Self {
            container: container.into(),
            daemon: DEFAULT_DAEMON.into(),
            grace: GRACE,
            is_optional: false,
        }
    }
}

/// A `docker` probe that is ready to run.
pub(crate) struct PreparedDocker {
    container: Box<str>,
    daemon: Box<str>,
    rules: Rules,
}

impl ProbeKind for Docker {
    const NAME: &'static str = "docker";
    const TAGS: &'static [u64] = &[model::ProbeSpec::DOCKER_TAG];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("Docker container");
    const RANK: u8 = 65;
    const ADDRESS: Option<Address> = Some(Address::Container);
    /// The duration says something about the daemon, but nothing about the container.
    const IS_TIMED: bool = false;
    /// A daemon that pulls an image can take seconds to respond.
    const TIMEOUT: Duration = Duration::from_secs(8);
    const IS_LOCAL: bool = true;
    const NEEDS_NODE: bool = true;

    type Prepared = Box<PreparedDocker>;

    /// A name, or a mapping.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        const CONTAINER: Check = Check::Text(|name| Ok(container_name(name).map(drop)?));
        if matches!(node.kind, Kind::Scalar { .. }) {
            return Some(Self::named(&decoder.text("docker", &node, CONTAINER)?));
        }
        let mut fields = decoder.fields(term::key("docker"), node)?;
        let container = fields.required_text(decoder, "container", CONTAINER);
        let daemon = fields.read(decoder, "daemon", read_daemon);
        let grace = fields.read(decoder, "grace", read_grace);
        let is_optional = fields.read(decoder, "optional", Decoder::boolean);
        fields.finish(decoder, &[]);
        Some(Self {
            container: container?,
            daemon: daemon.unwrap_or_else(|| DEFAULT_DAEMON.into()),
            grace: grace.unwrap_or(GRACE),
            is_optional: is_optional.unwrap_or(false),
        })
    }

    fn to_json(&self) -> Object {
        let mut out = Object::new();
        put(&mut out, "container", &*self.container);
        put_if(&mut out, "daemon", &*self.daemon, DEFAULT_DAEMON);
        match self.grace {
            GRACE => {}
            Duration::ZERO => put(&mut out, "grace", "off"),
            grace => put(&mut out, "grace", duration_text(grace)),
        }
        put_if(&mut out, "optional", self.is_optional, false);
        out
    }

    fn encode(&self, w: &mut Writer) {
        w.field_bytes(1, self.container.as_bytes());
        w.field_bytes(2, self.daemon.as_bytes());
        put_span(w, 3, self.grace);
        put_flag(w, 4, self.is_optional);
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut docker = Self::named("");
        while let Some((tag, field)) = r.field()? {
            match tag {
                1 => docker.container = field.rest_text()?.into(),
                2 => docker.daemon = field.rest_text()?.into(),
                3 => docker.grace = get_span(field)?.min(GRACE_MAX),
                4 => docker.is_optional = true,
                _ => {}
            }
        }
        Ok(docker)
    }

    fn address(&self) -> &str {
        &self.container
    }

    fn reads_files(&self) -> bool {
        false
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        let written = preparer.expanded(&self.container)?;
        let container = preparer.value(container_name(&written))?;
        let presence = match (self.is_optional, preparer.is_discovered) {
            (false, _) => Presence::Required,
            (true, false) => Presence::Optional,
            (true, true) => Presence::Discovered,
        };
        let prepared = PreparedDocker {
            container: container.into(),
            daemon: self.daemon.clone(),
            rules: Rules {
                grace: self.grace,
                presence,
            },
        };
        Some((NO_CONNECTION, Box::new(prepared)))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        // The daemon's response is the evidence, so a failure needs no test of the uplink.
        run.trace.record_cached();

        let without_past = RefCell::default();
        let report = run.container.unwrap_or(&without_past);
        let result = prepared.check(run, report).await;
        result.unwrap_or_else(|why| {
            report.borrow_mut().watch.interrupt();
            Err(ProbeError::local(InconclusiveReason::Unable, why))
        })
    }
}

impl PreparedDocker {
    /// Returns the result of the check, or why the daemon gave none.
    async fn check(
        &self,
        run: &Run<'_>,
        report: &RefCell<Report>,
    ) -> Result<Result<(), ProbeError>, String> {
        let mut watch = report.borrow().watch.clone();
        watch.follow(&self.daemon, &self.container);

        // The client has its own time limit, because a slow daemon is no failure of the container.
        let client = run.shared.docker.get(&self.daemon)?;
        let request = client.inspect_dated(&self.container, run.timeout);
        let (now, details) = run.trace.untimed(request).await?;
        let container = details.as_ref().map(api::Container::facts);
        let found = Inspection { now, container };

        let mut events = Events::default();
        if let Some(lookup) = watch.lookup(self.rules, &found) {
            let name = lookup.name.as_deref().unwrap_or(&self.container);
            if let Ok(name) = container_name(name) {
                let request = client.events(name, &lookup, run.timeout);
                events = run.trace.untimed(request).await;
            }
        }

        let finding = watch.judge(self.rules, &found, &events);
        let crash = watch.take_crash(finding);
        report.replace(Report { watch, crash });
        Ok(wording::result(finding, details.as_ref()))
    }
}

/// Reads the key `daemon` of a probe or a discovery source.
pub fn read_daemon(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Box<str>> {
    decoder.parsed(key, node, |name| {
        check_daemon_name(name).map(|()| name.into())
    })
}

/// Reads the key `grace` of a probe or a discovery source.
pub fn read_grace(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Duration> {
    let grace = decoder.duration_or_off(key, node)?;
    let message = || message!("{} must be at most 24h", term::key(key));
    decoder.value(
        node.at,
        (grace <= GRACE_MAX).then_some(grace).ok_or_else(message),
    )
}

/// Validates a name or an ID, so that it is one segment of a path. The API writes names with a leading slash.
fn container_name(text: &str) -> Result<&str, String> {
    let name = text.strip_prefix('/').unwrap_or(text);
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    let is_valid = name.len() <= 255
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(is_allowed);
    is_valid.then_some(name).ok_or_else(|| {
        let text = quote(text);
        format!("invalid container {text}; use a name or an ID that `docker ps` shows")
    })
}
