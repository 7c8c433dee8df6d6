//! The `defaults` section and the keys that it shares with a target.

use base::Duration;
use config_reader::decode::{Decoder, Fields, narrow};
use config_reader::error::{Position, shown};
use config_reader::quantity;
use config_reader::yaml::Node as Tree;
use health::{Definition, Rule};

/// What a target inherits unless it says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defaults {
    pub(crate) interval: Duration,
    /// Without one: [`Defaults::TIMEOUT`], or the interval if that is shorter.
    pub(crate) timeout: Option<Duration>,
    pub(crate) rule: Rule,
    pub(crate) confirm: u8,
}

impl Defaults {
    /// The timeout where none is given, unless the interval is shorter.
    pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);

    /// The defaults of a config without a word about them.
    pub fn built_in() -> Self {
        Self {
            interval: Duration::from_secs(10),
            timeout: None,
            rule: Rule::default(),
            confirm: 2,
        }
    }
}

pub fn defaults(decoder: &mut Decoder<'_>, tree: Tree<'_>) -> Defaults {
    let mut defaults = Defaults::built_in();
    let before = decoder.errors.count();
    let Some(mut fields) = decoder.fields("'defaults'", tree) else {
        return defaults;
    };
    let timing = Timing::read(decoder, &mut fields);
    fields.finish(decoder, &[]);
    if let Some((interval, _)) = timing.interval {
        defaults.interval = interval;
    }
    defaults.timeout = timing.timeout.map(|(timeout, _)| timeout);
    timing.apply(&mut defaults.rule, &mut defaults.confirm);
    if decoder.errors.count() == before
        && let Some((timeout, at)) = timing.timeout
        && timeout > defaults.interval
    {
        let message = over_interval(timeout, defaults.interval);
        decoder.error(at, message);
    }
    defaults
}

/// The keys that a target and `defaults` share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub(crate) interval: Option<(Duration, Position)>,
    pub(crate) timeout: Option<(Duration, Position)>,
    fall: Option<(u16, u16)>,
    rise: Option<u16>,
    confirm: Option<u8>,
}

impl Timing {
    pub(crate) fn read(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Self {
        Self {
            interval: fields.read_at(decoder, "interval", interval),
            timeout: fields.read_at(decoder, "timeout", Decoder::duration),
            fall: fields.read(decoder, "fall", fall),
            rise: fields
                .read(decoder, "rise", |r, k, n| r.whole(k, n, 1..=65_535))
                .map(narrow),
            confirm: fields
                .read(decoder, "confirm", |r, k, n| r.whole(k, n, 0..=255))
                .map(narrow),
        }
    }

    /// Replaces what is given.
    pub(crate) fn apply(&self, rule: &mut Rule, confirm: &mut u8) {
        if let Some((fall, of)) = self.fall {
            (rule.fall, rule.of) = (fall, of);
        }
        rule.rise = self.rise.unwrap_or(rule.rise);
        *confirm = self.confirm.unwrap_or(*confirm);
    }
}

fn interval(decoder: &mut Decoder<'_>, key: &str, node: &Tree<'_>) -> Option<Duration> {
    let interval = decoder.duration(key, node)?;
    let bounds = Definition::INTERVAL_MIN..=Definition::INTERVAL_MAX;
    let message = || {
        let interval = quantity::duration_text(interval);
        format!("interval {interval} is not between 100ms and 24h")
    };
    let inside = bounds.contains(&interval).then_some(interval);
    decoder.value(node.at, inside.ok_or_else(message))
}

fn fall(decoder: &mut Decoder<'_>, key: &str, node: &Tree<'_>) -> Option<(u16, u16)> {
    let text = decoder.expanded(key, node)?;
    let Some((fall, of)) = quantity::fall(&text) else {
        let text = shown(&text);
        let message =
            format!("'fall' must be a whole number, or k of n such as \"3 of 5\", not {text}");
        decoder.error(node.at, message);
        return None;
    };
    let message = if fall == 0 {
        "'fall' must be at least 1: how many failures make a target down".to_owned()
    } else if of < fall || (of > fall && of > Rule::WINDOW_MAX) {
        format!("'fall' {fall} of {of}: the second number must be from {fall} to 64")
    } else {
        return Some((fall, of));
    };
    decoder.error(node.at, message);
    None
}

/// The message for a probe that could still run when the next is due.
pub(crate) fn over_interval(timeout: Duration, interval: Duration) -> String {
    let (timeout, interval) = (
        quantity::duration_text(timeout),
        quantity::duration_text(interval),
    );
    format!(
        "timeout {timeout} is longer than interval {interval}; shorten the timeout or lengthen the interval"
    )
}
