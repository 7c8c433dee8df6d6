//! The `defaults` section and the keys that it shares with a target.

use std::sync::Arc;

use base::Duration;
use config_reader::{Decoder, Fields, Node, Position, message, narrow, quantity, quote, term};
use model::{Definition, Locations, Rule, Zones};

use super::{alerting, locations};
use crate::Probe;

/// The settings that a target inherits unless it overrides them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Defaults {
    pub(crate) interval: Duration,
    /// Not every target inherits it; see [`Self::retry_interval_for`].
    pub(crate) retry_interval: Option<Duration>,
    /// If `None`, the shorter of the probe kind's default and the interval applies.
    pub(crate) timeout: Option<Duration>,
    pub(crate) rule: Rule,
    pub(crate) confirm: u8,
    pub(crate) from: Option<Locations>,
    pub(crate) notify: Box<[Arc<str>]>,
}

impl Defaults {
    /// The default timeout of most kinds, unless the interval is shorter.
    pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);

    /// The defaults of a config without a `defaults` section.
    pub fn built_in() -> Self {
        Self {
            interval: Duration::from_secs(10),
            retry_interval: None,
            timeout: None,
            rule: Rule::default(),
            confirm: 2,
            from: None,
            notify: Box::default(),
        }
    }

    /// Overrides `from` if `fields` has that key.
    pub fn read_from(&mut self, decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) {
        if let Some((from, _)) = locations::read(decoder, fields) {
            self.from = from;
        }
    }

    /// Overrides `retry_interval` if `fields` has that key.
    pub fn read_retry_interval(&mut self, decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) {
        let own = fields.read(decoder, "retry_interval", interval);
        self.retry_interval = own.or(self.retry_interval);
    }

    /// The retry interval that a target inherits: none, unless it makes its verdicts faster.
    pub(crate) fn retry_interval_for(
        &self,
        probe: &Probe,
        interval: Duration,
        rule: Rule,
    ) -> Option<Duration> {
        let retry_interval = self.retry_interval?;
        // A job is not probed, and the retry of a domain would only read the cached record again.
        let can_retry = !matches!(probe, Probe::Push(_) | Probe::Domain(_));
        let is_useful = can_retry && retry_interval < interval && has_retries(rule);
        is_useful.then_some(retry_interval)
    }

    /// The same defaults for targets that choose their node themselves.
    #[must_use]
    pub fn without_from(self) -> Self {
        Self { from: None, ..self }
    }

    /// The keys whose value differs from the built-in one, and which no target has.
    pub fn unused(&self, targets: &[Arc<Definition>]) -> Vec<&'static str> {
        let base = Self::built_in();
        let none = |has: &dyn Fn(&Definition) -> bool| !targets.iter().any(|it| has(it));
        let (rule, fall) = (self.rule, |rule: Rule| (rule.fall, rule.of));
        let keys = [
            (
                "interval",
                self.interval != base.interval && none(&|it| it.interval == self.interval),
            ),
            (
                "retry_interval",
                self.retry_interval.is_some()
                    && none(&|target| target.retry_interval == self.retry_interval),
            ),
            (
                "timeout",
                self.timeout.is_some() && none(&|it| Some(it.timeout) == self.timeout),
            ),
            (
                "fall",
                fall(rule) != fall(base.rule) && none(&|it| fall(it.rule) == fall(rule)),
            ),
            (
                "rise",
                rule.rise != base.rule.rise && none(&|it| it.rule.rise == rule.rise),
            ),
            (
                "confirm",
                self.confirm != base.confirm && none(&|it| it.confirm == self.confirm),
            ),
            (
                "from",
                self.from.is_some() && none(&|it| it.from == self.from),
            ),
        ];

        let unused = keys.into_iter().filter(|(_, is_unused)| *is_unused);
        unused.map(|(key, _)| key).collect()
    }

    /// The sinks that `notify` names.
    pub fn notify(&self) -> &[Arc<str>] {
        &self.notify
    }

    pub fn zones(&self) -> Option<&Zones> {
        self.from.as_ref()?.named()
    }
}

/// Whether `rule` needs more than one result for some change of state.
pub(super) const fn has_retries(rule: Rule) -> bool {
    rule.fall > 1 || rule.rise > 1
}

pub fn defaults(decoder: &mut Decoder<'_>, node: Node<'_>) -> Defaults {
    let mut defaults = Defaults::built_in();
    let before = decoder.errors.count();
    let Some(mut fields) = decoder.fields(term::key("defaults"), node) else {
        return defaults;
    };
    let timing = Timing::read(decoder, &mut fields);
    defaults.read_from(decoder, &mut fields);
    defaults.notify = alerting::notify(decoder, &mut fields).unwrap_or_default();
    fields.finish(decoder, &[]);
    if let Some((interval, _)) = timing.interval {
        defaults.interval = interval;
    }
    defaults.retry_interval = timing.retry_interval.map(|(value, _)| value);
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
    pub(crate) retry_interval: Option<(Duration, Position)>,
    pub(crate) timeout: Option<(Duration, Position)>,
    fall: Option<(u16, u16)>,
    rise: Option<u16>,
    confirm: Option<u8>,
}

impl Timing {
    pub(crate) fn read(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Self {
        Self {
            interval: fields.read_at(decoder, "interval", interval),
            retry_interval: fields.read_at(decoder, "retry_interval", interval),
            timeout: fields.read_at(decoder, "timeout", Decoder::duration),
            fall: fields.read(decoder, "fall", fall),
            rise: fields
                .read(decoder, "rise", |r, k, n| r.integer(k, n, 1..=65_535))
                .map(narrow),
            confirm: fields
                .read(decoder, "confirm", |r, k, n| r.integer(k, n, 0..=255))
                .map(narrow),
        }
    }

    /// Overrides the values that were set.
    pub(crate) fn apply(&self, rule: &mut Rule, confirm: &mut u8) {
        if let Some((fall, of)) = self.fall {
            (rule.fall, rule.of) = (fall, of);
        }
        rule.rise = self.rise.unwrap_or(rule.rise);
        *confirm = self.confirm.unwrap_or(*confirm);
    }
}

fn interval(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Duration> {
    let interval = decoder.duration(key, node)?;
    let bounds = Definition::INTERVAL_MIN..=Definition::INTERVAL_MAX;
    let message = || {
        let interval = quantity::duration_text(interval);
        message!(
            "{} must be from 100ms to 24h, not {interval}",
            term::key(key)
        )
    };
    let inside = bounds.contains(&interval).then_some(interval);
    decoder.value(node.at, inside.ok_or_else(message))
}

fn fall(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<(u16, u16)> {
    let text = decoder.expanded(key, node)?;
    let Some((fall, of)) = quantity::fall(&text) else {
        let text = quote(&text);
        let message = message!(
            "{} must be an integer or a ratio such as \"3 of 5\", not {text}",
            term::key("fall")
        );
        return decoder.fail(node.at, message);
    };
    let message = if fall == 0 {
        message!("{} must be at least 1", term::key("fall"))
    } else if of < fall || (of > fall && of > Rule::WINDOW_MAX) {
        message!(
            "invalid {}; the second number must be from {fall} to 64",
            term::setting("fall", &format!("{fall} of {of}"))
        )
    } else {
        return Some((fall, of));
    };
    decoder.fail(node.at, message)
}

/// The error for a timeout that exceeds the interval.
pub(crate) fn over_interval(timeout: Duration, interval: Duration) -> String {
    let timeout = quantity::duration_text(timeout);
    let interval = quantity::duration_text(interval);
    format!(
        "timeout {timeout} is longer than interval {interval}; shorten the timeout or lengthen the interval"
    )
}
