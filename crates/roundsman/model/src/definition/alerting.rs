//! The alerting settings of a target. They are boxed separately because most targets have none.

use std::sync::Arc;

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};

use super::codec::{get_span, put_span};

/// The warning thresholds, dependencies and sinks of a target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alerting {
    /// Warn if the latency exceeds this. Default: never.
    pub latency: Option<Duration>,
    /// Warn if the certificate expires within this time. Zero means `off`.
    /// For the default, see [`crate::Asset::default_warning_period`].
    pub cert_valid_for: Option<Duration>,
    /// Warn if the domain expires within this time. Default 30 days.
    pub domain_valid_for: Option<Duration>,
    /// Notifications are suppressed while any of these targets is down. At most
    /// [`Alerting::DEPENDS_MAX`].
    pub depends_on: Box<[Arc<str>]>,
    /// The sinks that receive the target's alerts, whatever their filters. Sorted, and at most
    /// [`Alerting::NOTIFY_MAX`].
    pub notify: Box<[Arc<str>]>,
}

impl Alerting {
    /// The maximum number of dependencies.
    pub const DEPENDS_MAX: usize = 16;
    /// The maximum number of sinks that a target names.
    pub const NOTIFY_MAX: usize = 100;

    pub(super) fn put(&self, w: &mut Writer) {
        if let Some(latency) = self.latency {
            put_span(w, 1, latency);
        }
        if let Some(valid) = self.cert_valid_for {
            put_span(w, 2, valid);
        }
        for name in &self.depends_on {
            w.field_bytes(3, name.as_bytes());
        }
        if let Some(valid) = self.domain_valid_for {
            put_span(w, 4, valid);
        }
        for name in &self.notify {
            w.field_bytes(5, name.as_bytes());
        }
    }

    pub(super) fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut alerting = Self::default();
        let mut depends_on = Vec::new();
        let mut notify = Vec::new();
        while let Some((tag, field)) = r.field()? {
            match tag {
                1 => alerting.latency = Some(get_span(field)?),
                2 => alerting.cert_valid_for = Some(get_span(field)?),
                3 => depends_on.push(field.rest_text()?.into()),
                4 => alerting.domain_valid_for = Some(get_span(field)?),
                5 => notify.push(field.rest_text()?.into()),
                _ => {}
            }
        }
        alerting.depends_on = depends_on.into();
        alerting.notify = notify.into();
        Ok(alerting)
    }
}
