//! The `push` probe: the target sends heartbeats, which the `health` crate evaluates.

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};
use config_reader::Diagnostic;
use config_reader::cron::Cron;
use config_reader::{
    Decoder, Fields, Kind, Node, Object, duration_text, message, put, term, values,
};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use model::redact::hide;
use model::{Push, Schedule, SecretSource};
use net::{ConnectOptions, ProbeError};

use crate::prepare::NO_CONNECTION;
use crate::profile::Address;
use crate::{Preparer, ProbeKind, Run};

/// The minimum and maximum of `every`.
const EVERY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_hours(24 * 400));

impl ProbeKind for Push {
    const NAME: &'static str = "push";
    const TAGS: &'static [u64] = &[Self::TAG];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("Heartbeat (cron job)");
    const RANK: u8 = 40;
    const ADDRESS: Option<Address> = None;
    const IS_CHECKED: bool = false;

    type Prepared = ();

    /// A duration, or a mapping.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        if matches!(node.kind, Kind::Scalar { .. }) {
            let every = every(decoder, "push", &node)?;
            return Some(Self::every(every));
        }

        let mut fields = decoder.fields(term::key("push"), node)?;
        if fields.has("every") == fields.has("cron") {
            let message = message!(
                "{} requires exactly one of {} (such as 1d) and {} (such as \"0 3 * * 1-5\")",
                term::key("push"),
                term::key("every"),
                term::key("cron")
            );
            decoder.error(fields.at, Diagnostic::conflict("push.every", message));
        }

        let every = fields.read(decoder, "every", every);
        let schedule = schedule(decoder, &mut fields);
        let grace = fields.read(decoder, "grace", Decoder::duration);
        let token = values::secret_source(decoder, &mut fields, "token", "token_file");
        fields.finish(decoder, &[]);

        let mut push = match schedule {
            Some((schedule, usual)) => Self {
                every: Duration::ZERO,
                schedule: Some(Box::new(schedule)),
                ..Self::every(usual)
            },
            None => Self::every(every?),
        };
        push.grace = grace.unwrap_or(push.grace);
        push.token = token.map(|(token, _)| token);
        Some(push)
    }

    fn to_json(&self) -> Object {
        let mut out = Object::new();
        match &self.schedule {
            Some(schedule) => {
                put(&mut out, "cron", &*schedule.cron);
                put(&mut out, "zone", &*schedule.zone);
            }
            None => put(&mut out, "every", duration_text(self.every)),
        }
        put(&mut out, "grace", duration_text(self.grace));
        match &self.token {
            Some(SecretSource::Text(text)) => put(&mut out, "token", hide(text)),
            Some(SecretSource::File(path)) => put(&mut out, "token_file", &**path),
            None => {}
        }
        out
    }

    fn reveal(&self, json: &mut serde_json::Value) {
        if let Some(SecretSource::Text(token)) = &self.token {
            json["token"] = (&**token).into();
        }
    }

    fn encode(&self, w: &mut Writer) {
        self.put(w);
    }

    fn decode(r: Reader<'_>) -> Result<Self, DecodeError> {
        Self::get(r)
    }

    fn address(&self) -> &str {
        ""
    }

    fn reads_files(&self) -> bool {
        matches!(self.token, Some(SecretSource::File(_)))
    }

    fn prepare(&self, _: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        Some((NO_CONNECTION, ()))
    }

    async fn run(run: &Run<'_>, (): &Self::Prepared) -> Result<(), ProbeError> {
        // A node evaluates heartbeats itself, so only `roundsman check` gets here.
        run.trace.note("no heartbeat received yet");
        Ok(())
    }
}

fn every(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Duration> {
    let every = decoder.duration(key, node)?;
    let is_valid = (EVERY.0..=EVERY.1).contains(&every);
    let message = || {
        message!(
            "{} must be from 1s to 400d, not {}",
            term::key(key),
            duration_text(every)
        )
    };
    decoder.value(node.at, is_valid.then_some(every).ok_or_else(message))
}

/// Reads `cron` and `zone`. Also returns the shortest gap between runs.
fn schedule(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<(Schedule, Duration)> {
    let zone = fields.read_at(decoder, "zone", values::zone);
    let cron = fields.read(decoder, "cron", |r, k, n| {
        let text = r.expanded(k, n)?;
        let cron: Cron = r.value(n.at, text.parse())?;
        Some((text, cron))
    });

    let Some((text, cron)) = cron else {
        if let Some((_, at)) = zone {
            decoder.error(
                at,
                Diagnostic::missing(
                    "push.cron",
                    message!("{} requires {}", term::key("zone"), term::key("cron")),
                ),
            );
        }
        return None;
    };

    let zone = zone.map_or(TimeZone::UTC, |(zone, _)| zone);
    // A fixed start gives the same result on every node at any time.
    let from = Timestamp::constant(1_767_225_600, 0);
    let times = cron.after(from, &TimeZone::UTC, 8);
    let gaps = times
        .windows(2)
        .map(|pair| pair[0].duration_until(pair[1]).unsigned_abs());

    let schedule = Schedule {
        cron: text.into(),
        zone: zone.iana_name().unwrap_or("UTC").into(),
    };
    Some((schedule, gaps.min().unwrap_or(EVERY.1)))
}
