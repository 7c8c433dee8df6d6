//! The stored form of a definition: tagged fields, so that a reader can skip unknown ones.
//!
//! An unknown value of a known field is an error, because checking a target incorrectly is worse
//! than reporting that it cannot be checked.

use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};

use super::probe::is_probe_tag;
use super::{Alerting, Definition, Locations, ProbeSpec, Rule};

#[must_use]
pub fn encode(definition: &Definition) -> Vec<u8> {
    let mut w = Writer::new();
    w.field_bytes(1, definition.name.as_bytes());

    let probe = |w: &mut Writer| w.field_bytes(definition.probe.tag(), definition.probe.bytes());
    match &definition.from {
        None => probe(&mut w),
        Some(from) => {
            w.field(FROM, |w| from.put(w));
            w.field(RESTRICTED_PROBE, probe);
        }
    }

    put_span(&mut w, 4, definition.interval);
    put_span(&mut w, 5, definition.timeout);
    w.field(6, |w| {
        let Rule { fall, of, rise } = definition.rule;
        [fall, of, rise]
            .into_iter()
            .for_each(|n| w.number(u64::from(n)));
    });
    w.field_number(7, u64::from(definition.confirm));
    put_flag(&mut w, 8, definition.paused);

    for (key, value) in &definition.labels {
        put_pair(&mut w, 9, key, value);
    }
    if let Some(group) = &definition.group {
        w.field_bytes(10, group.as_bytes());
    }
    if let Some(alerting) = &definition.alerting {
        w.field(20, |w| alerting.put(w));
    }
    if let Some(networks) = &definition.networks {
        w.field_bytes(40, networks.as_bytes());
    }
    put_flag(&mut w, 43, definition.ignore_uplink);
    if let Some(title) = &definition.title {
        w.field_bytes(TITLE, title.as_bytes());
    }
    if let Some(retry_interval) = definition.retry_interval {
        put_span(&mut w, RETRY_INTERVAL, retry_interval);
    }
    w.finish()
}

/// Encodes a definition from the API with the time of its write, which decides between concurrent writes.
#[must_use]
pub fn encode_dated(definition: &Definition, at: Wall) -> Vec<u8> {
    let mut w = Writer::new();
    w.raw(&encode(definition));
    w.field(WRITTEN_AT, |w| w.signed(at.0));
    w.finish()
}

/// Reads the time that [`encode_dated`] has added; `None` if the stored definition has none.
#[must_use]
pub fn date_in(bytes: &[u8]) -> Option<Wall> {
    let (_, mut field) = fields_in(bytes).find(|(tag, _)| *tag == WRITTEN_AT)?;
    field.signed().ok().map(Wall)
}

/// Whether `stored` is the encoded definition `content`, with or without a date.
#[must_use]
pub fn is_stored_as(content: &[u8], stored: &[u8]) -> bool {
    let rest = stored.strip_prefix(content);
    rest.is_some_and(|rest| fields_in(rest).all(|(tag, _)| tag == WRITTEN_AT))
}

pub fn decode(bytes: &[u8]) -> Result<Definition, DecodeError> {
    let mut r = Reader::new(bytes);
    let mut name = None;
    let mut probe = None;
    let mut labels = Vec::new();
    let mut rest = Definition {
        name: Arc::from(""),
        title: None,
        probe: ProbeSpec::new(2, |_| {}),
        interval: INTERVAL,
        retry_interval: None,
        timeout: TIMEOUT,
        rule: Rule::default(),
        confirm: 0,
        paused: false,
        ignore_uplink: false,
        labels: Box::default(),
        group: None,
        alerting: None,
        networks: None,
        from: None,
    };

    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => name = Some(field.rest_text()?.into()),
            4 => rest.interval = get_span(field)?,
            5 => rest.timeout = get_span(field)?,
            6 => {
                let mut next = || field.small("rule");
                rest.rule = Rule {
                    fall: next()?,
                    of: next()?,
                    rise: next()?,
                };
            }
            7 => rest.confirm = field.small("confirm")?,
            8 => rest.paused = true,
            9 => labels.push((field.text()?.into(), field.text()?.into())),
            10 => rest.group = Some(field.rest_text()?.into()),
            20 => rest.alerting = Some(Box::new(Alerting::get(field)?)),
            40 => rest.networks = Some(field.rest_text()?.into()),
            43 => rest.ignore_uplink = true,
            TITLE => rest.title = Some(field.rest_text()?.into()),
            RETRY_INTERVAL => rest.retry_interval = Some(get_span(field)?),
            FROM => rest.from = Some(Locations::get(field)?),
            RESTRICTED_PROBE => probe = field.field()?.map(get_probe).transpose()?.flatten(),
            _ if is_probe_tag(tag) => probe = get_probe((tag, field))?,
            _ => {}
        }
    }

    Ok(Definition {
        name: name.ok_or(DecodeError::Missing("name"))?,
        probe: probe.ok_or(DecodeError::Missing("probe"))?,
        labels: labels.into(),
        ..rest
    })
}

fn get_probe((tag, mut field): (u64, Reader<'_>)) -> Result<Option<ProbeSpec>, DecodeError> {
    let bytes = field.raw(field.left())?;
    Ok(is_probe_tag(tag).then(|| ProbeSpec::new(tag, |w| w.raw(bytes))))
}

/// Reads the `from` setting of a valid encoded definition, without decoding the other fields.
pub fn locations_in(bytes: &[u8]) -> Option<Locations> {
    Locations::get(locations_field(bytes)?).ok()
}

/// Whether a valid encoded definition has an overall status, which combines the results of separate checks
/// from several zones ([`Locations::Each`]).
pub fn is_overall_in(bytes: &[u8]) -> bool {
    let first = locations_field(bytes).and_then(|mut from| from.field().ok()?);
    first.is_some_and(|(tag, _)| tag == 1)
}

/// Returns the encoded `from` field, if any. It directly follows the name, so no search is needed.
fn locations_field(bytes: &[u8]) -> Option<Reader<'_>> {
    let (tag, field) = fields_in(bytes).nth(1)?;
    (tag == FROM).then_some(field)
}

pub fn name_in(bytes: &[u8]) -> &str {
    let name = fields_in(bytes).find(|(tag, _)| *tag == 1);
    let name = name.and_then(|(_, field)| field.rest_text().ok());
    name.expect("a valid definition has a name")
}

pub fn title_in(bytes: &[u8]) -> Option<&str> {
    let (_, field) = fields_in(bytes).find(|(tag, _)| *tag == TITLE)?;
    field.rest_text().ok()
}

/// Reads the pace of checks, as (interval, timeout), from a valid encoded definition.
pub fn pace_in(bytes: &[u8]) -> (Duration, Duration) {
    let mut pace = (INTERVAL, TIMEOUT);
    for (tag, field) in fields_in(bytes) {
        match tag {
            4 => pace.0 = get_span(field).unwrap_or(pace.0),
            5 => pace.1 = get_span(field).unwrap_or(pace.1),
            _ => {}
        }
    }
    pace
}

/// The retry interval in a valid encoded definition.
pub fn retry_interval_in(bytes: &[u8]) -> Option<Duration> {
    let (_, field) = fields_in(bytes).find(|(tag, _)| *tag == RETRY_INTERVAL)?;
    get_span(field).ok()
}

pub fn group_in(bytes: &[u8]) -> Option<&str> {
    let (_, field) = fields_in(bytes).find(|(tag, _)| *tag == 10)?;
    field.rest_text().ok()
}

pub fn labels_in(bytes: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    let labels = fields_in(bytes).filter(|(tag, _)| *tag == 9);
    labels.filter_map(|(_, mut field)| Some((field.text().ok()?, field.text().ok()?)))
}

/// The probe's tag in a valid encoded definition.
pub fn probe_tag_in(bytes: &[u8]) -> u64 {
    let tag = fields_in(bytes).find_map(|(tag, mut field)| match tag {
        RESTRICTED_PROBE => Some(field.field().ok()??.0),
        tag => is_probe_tag(tag).then_some(tag),
    });
    tag.expect("a valid definition has a probe")
}

pub fn is_paused_in(bytes: &[u8]) -> bool {
    fields_in(bytes).any(|(tag, _)| tag == 8)
}

fn fields_in(bytes: &[u8]) -> impl Iterator<Item = (u64, Reader<'_>)> {
    let mut r = Reader::new(bytes);
    std::iter::from_fn(move || r.field().ok().flatten())
}

const FROM: u64 = 41;
/// If a target is limited to some zones (`from`), its probe is nested under this tag.
const RESTRICTED_PROBE: u64 = 42;
const TITLE: u64 = 44;
const RETRY_INTERVAL: u64 = 45;
const WRITTEN_AT: u64 = 60;

/// The defaults that apply if an encoded definition has no interval or no timeout.
const INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Writes a duration in microseconds.
pub fn put_span(w: &mut Writer, tag: u64, span: Duration) {
    w.field_number(tag, u64::try_from(span.as_micros()).unwrap_or(u64::MAX));
}

pub fn get_span(mut r: Reader<'_>) -> Result<Duration, DecodeError> {
    Ok(Duration::from_micros(r.number()?))
}

/// Writes an empty field if `flag` is set.
pub fn put_flag(w: &mut Writer, tag: u64, flag: bool) {
    if flag {
        w.field_bytes(tag, &[]);
    }
}

/// Writes two strings as one field.
pub fn put_pair(w: &mut Writer, tag: u64, a: &str, b: &str) {
    w.field(tag, |w| {
        w.bytes(a.as_bytes());
        w.bytes(b.as_bytes());
    });
}
