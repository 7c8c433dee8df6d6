//! Decides when a target is slow, or its certificate or domain expires soon. Start reading at
//! [`Incidents::update_warnings`].
//!
//! After each check, the owner derives the new warnings from the stored ones. A warning ends only
//! on evidence, such as a passing check or a new threshold, so a restart, takeover or outage
//! neither ends nor repeats it. An expiry warning is repeated 14, 7, 3 and 1 days before the
//! expiry.

use std::collections::BTreeMap;

use base::wire::{Reader, Writer};
use base::{Duration, Slot};
use model::outcome::Probed;
use model::{Asset, CheckResult, Definition, Expiry, ProbeSpec, Reason, State};

use super::recurrence::{Assessment, Topic, TopicWarning};
use super::{Incidents, containers};
use crate::alerts::{Key, Warning};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Role;
use crate::timing::{DOMAIN_DATES_DIFFER_MAX, micros};

/// This many checks in a row begin or end a latency warning.
const IN_A_ROW: u8 = 3;
/// The tag of the stored field with the period, in microseconds, that produced an expiry warning.
const WARNING_PERIOD_TAG: u64 = 3;

/// The tag of the empty field that marks a stored warning as recurring.
const fn recurring_tag(topic: Topic) -> u64 {
    match topic {
        Topic::Expiry => 102,
        Topic::Latency => 103,
    }
}

/// The latency and expiry thresholds of the targets that configure any.
#[derive(Debug, Default)]
pub(super) struct Thresholds(BTreeMap<Slot, Threshold>);

#[derive(Debug)]
struct Threshold {
    latency: Option<Duration>,
    cert_valid_for: Option<Duration>,
    domain_valid_for: Option<Duration>,
    /// Kept only in memory, because losing the count in a restart merely delays a warning.
    streak: Streak,
}

/// Whether the latest checks were slow, and how many in a row.
#[derive(Clone, Copy, Debug, Default)]
struct Streak {
    is_slow: bool,
    length: u8,
}

impl Streak {
    /// Returns the latency warning after a check. `found`, which is `None` for a fast check,
    /// replaces `stored` once [`IN_A_ROW`] checks in a row have contradicted that.
    fn count_check(&mut self, stored: Option<Warning>, found: Option<Warning>) -> Option<Warning> {
        let is_slow = found.is_some();
        let was_slow = stored.is_some();
        if is_slow == was_slow {
            *self = Self { is_slow, length: 0 };
            return stored;
        }

        let length = if is_slow == self.is_slow {
            self.length.saturating_add(1)
        } else {
            1
        };
        *self = Self { is_slow, length };
        if self.length >= IN_A_ROW {
            found
        } else {
            stored
        }
    }

    /// Notes a check that has failed or has no latency. That is no sign of being fast, so it breaks
    /// a streak of fast checks, but not one of slow checks.
    const fn interrupt_if_fast(&mut self) {
        if !self.is_slow {
            self.length = 0;
        }
    }
}

impl Thresholds {
    /// A target's latency limit and its streak, or `None` if it has no limit.
    fn latency_mut(&mut self, slot: Slot) -> Option<(Duration, &mut Streak)> {
        let threshold = self.0.get_mut(&slot)?;
        Some((threshold.latency?, &mut threshold.streak))
    }

    /// `definition` is `None` if the target was removed.
    fn define(&mut self, slot: Slot, definition: Option<&Definition>) {
        let old = self.0.remove(&slot);
        let Some(new) = definition.and_then(|definition| definition.alerting.as_deref()) else {
            return;
        };
        if new.latency.is_none() && new.cert_valid_for.is_none() && new.domain_valid_for.is_none() {
            return;
        }

        let streak = match old {
            Some(old) if old.latency == new.latency => old.streak,
            _ => Streak::default(),
        };
        let threshold = Threshold {
            latency: new.latency,
            cert_valid_for: new.cert_valid_for,
            domain_valid_for: new.domain_valid_for,
            streak,
        };
        self.0.insert(slot, threshold);
    }

    /// The *warning period*: how long before the expiry of `asset` the warning begins. Zero if it
    /// is off.
    fn warning_period(&self, probed: &Probed, asset: Asset) -> Duration {
        let configured = self.0.get(&probed.slot).and_then(|threshold| match asset {
            Asset::Certificate => threshold.cert_valid_for,
            Asset::Domain => threshold.domain_valid_for,
        });
        configured.unwrap_or_else(|| asset.default_warning_period(probed.cert_lifetime))
    }
}

/// Whether a check of a domain shows that it still expires at `warned_expiry`. Nearly equal dates
/// count as the same, because a registry and a registrar may date one term differently. A check
/// that passes without a date also counts: it means that the registrar has not confirmed a renewal
/// yet.
fn is_unrenewed_domain(cx: &Context<'_>, probed: &Probed, warned_expiry: Expiry) -> bool {
    if warned_expiry.of != Asset::Domain
        || !ProbeSpec::is_domain_tag(cx.row(probed.slot).probe_tag())
    {
        return false;
    }
    match probed.expiry {
        Some(seen) => {
            let difference = Duration::from_millis(seen.at.0.abs_diff(warned_expiry.at.0));
            difference <= DOMAIN_DATES_DIFFER_MAX
        }
        None => probed.result == CheckResult::Passed,
    }
}

/// A field that is stored after a target's warnings.
fn stored_field<'a>(cx: &'a Context<'_>, slot: Slot, tag: u64) -> Option<Reader<'a>> {
    let key = Key::Warnings(cx.row(slot).shared_name()).to_bytes();
    let mut reader = Reader::new(cx.cluster.store.get(&key)?);
    let mut fields = std::iter::from_fn(|| reader.field().ok()?);
    let (_, field) = fields.find(|(found, _)| *found == tag)?;
    Some(field)
}

fn warning_of_topic(
    cx: &Context<'_>,
    slot: Slot,
    topic: Topic,
    stored: &[Warning],
) -> TopicWarning {
    let warning = stored.iter().find(|warning| match warning {
        Warning::Expiry(..) => topic == Topic::Expiry,
        Warning::Slow(..) => topic == Topic::Latency,
        Warning::Partial(_) | Warning::Crashed { .. } | Warning::Gone(_) => false,
    });
    TopicWarning {
        warning: warning.cloned(),
        is_recurring: warning.is_some() && stored_field(cx, slot, recurring_tag(topic)).is_some(),
    }
}

/// Completes an expiry warning with the name of its certificate or domain.
///
/// The name of a `stored` warning about the same expiry stays until the check or the owner changes,
/// because servers behind a load balancer may present different certificates with the same expiry.
fn with_asset_name(
    cx: &Context<'_>,
    probed: &Probed,
    warning: Warning,
    stored: Option<&Warning>,
) -> Warning {
    let Warning::Expiry(expiry, steps, _) = warning else {
        return warning;
    };
    let stored_name = stored
        .filter(|stored| matches!(stored, Warning::Expiry(warned, ..) if *warned == expiry))
        .and_then(Warning::asset_name);

    let is_new_check_or_owner = !cx.active[probed.slot.index()].had_result;
    let needs_name = stored_name.is_none() || is_new_check_or_owner;

    // A check that saw another certificate or domain, or none, cannot supply the name.
    let name = if needs_name && has_check_seen_same_asset(cx, probed, expiry) {
        probed.asset_name.as_ref()
    } else {
        stored_name
    };
    Warning::Expiry(expiry, steps, name.cloned())
}

/// A domain also matches with a slightly different date; see [`is_unrenewed_domain`].
fn has_check_seen_same_asset(cx: &Context<'_>, probed: &Probed, expiry: Expiry) -> bool {
    probed
        .expiry
        .is_some_and(|seen| seen == expiry || is_unrenewed_domain(cx, probed, expiry))
}

/// The expiry that a check has found. An unrenewed domain keeps the `stored` date, so that a
/// slightly different one does not look like a new expiry.
fn effective_expiry(cx: &Context<'_>, probed: &Probed, stored: Option<&Warning>) -> Option<Expiry> {
    match stored {
        Some(&Warning::Expiry(warned_expiry, ..))
            if is_unrenewed_domain(cx, probed, warned_expiry) =>
        {
            Some(warned_expiry)
        }
        _ => probed.expiry,
    }
}

/// Whether to believe a check that has not found `warned_expiry`, the date in the stored warning.
///
/// A check that has passed is always believed. A failed check may not have reached the old
/// certificate, so it is believed only if it has found a sooner date.
fn overrides_warned_expiry(
    probed: &Probed,
    found_expiry: Option<Expiry>,
    warned_expiry: Expiry,
) -> bool {
    let has_passed = probed.result == CheckResult::Passed;
    let expires_sooner = found_expiry.is_some_and(|found| found.at < warned_expiry.at);
    has_passed || expires_sooner
}

/// Selects the warnings about expiry and latency, in this order, from a target's `stored` ones.
fn stored_topic_warnings(
    cx: &Context<'_>,
    slot: Slot,
    stored: &[Warning],
    is_first_check: bool,
) -> (TopicWarning, TopicWarning) {
    if Defect::OwnerForgetsWarnings.is_in(cx.defect) && is_first_check {
        return (TopicWarning::default(), TopicWarning::default());
    }
    (
        warning_of_topic(cx, slot, Topic::Expiry, stored),
        warning_of_topic(cx, slot, Topic::Latency, stored),
    )
}

impl Incidents {
    /// Notes a slot's new definition, or its removal.
    pub(crate) fn definition_changed(&mut self, slot: Slot, definition: Option<&Definition>) {
        self.thresholds.define(slot, definition);
        self.dependents.define(slot, definition);
    }

    /// Derives and stores a target's warnings about expiry, latency and its container, if this node
    /// owns it. Drops any other, such as a [`Warning::Partial`] from when it was checked from each
    /// zone.
    pub(crate) fn update_warnings(&mut self, cx: &mut Context<'_>, probed: &Probed) {
        let slot = probed.slot;
        let active = &cx.active[slot.index()];
        if active.role != Role::Owner || !self.may_change_warnings(probed) {
            return;
        }
        let is_first_check = !active.had_result;
        if is_first_check {
            // The target is new here or its check has changed, so earlier counts no longer apply.
            self.recurrences.forget(slot);
        }

        let entry = self.warnings.get(cx.row(slot).name()).cloned();
        let stored = entry.as_deref().unwrap_or_default();
        let (stored_expiry, stored_latency) =
            stored_topic_warnings(cx, slot, stored, is_first_check);

        let expiry = self.next_expiry_warning(cx, probed, &stored_expiry);
        let latency = self.next_latency_warning(cx, probed, &stored_latency);
        let container = probed.container.as_deref();
        let mut warnings = Vec::new();
        warnings.extend(expiry.warning);
        warnings.extend(latency.warning);
        warnings.extend(containers::warnings(container, stored, cx.wall()));

        if warnings == stored {
            return;
        }
        if Defect::WarningsNeverEnd.is_in(cx.defect) && warnings.is_empty() {
            return;
        }

        // The period and the recurring topics decide when the warnings end, so store them too.
        let warning_period = self.period_of_expiry_warning(probed, &warnings);
        let recurring = [
            expiry.is_recurring.then_some(Topic::Expiry),
            latency.is_recurring.then_some(Topic::Latency),
        ];
        let recurring = recurring.into_iter().flatten();
        self.write_warnings(cx, slot, &warnings, warning_period, recurring);
    }

    /// Zero if `warnings` has no expiry warning.
    fn period_of_expiry_warning(&self, probed: &Probed, warnings: &[Warning]) -> Duration {
        for warning in warnings {
            if let Warning::Expiry(Expiry { of: asset, .. }, ..) = warning {
                return self.thresholds.warning_period(probed, *asset);
            }
        }
        Duration::ZERO
    }

    /// Whether a check may begin a warning, or there is any that it could end or count towards.
    fn may_change_warnings(&self, probed: &Probed) -> bool {
        let has_threshold = self.thresholds.0.contains_key(&probed.slot);
        let may_warn = has_threshold || probed.expiry.is_some() || probed.container.is_some();
        may_warn || !self.warnings.is_empty() || !self.recurrences.is_empty()
    }

    pub(crate) fn store_warnings(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        warnings: &[Warning],
    ) {
        self.write_warnings(cx, slot, warnings, Duration::ZERO, []);
    }

    /// Deletes the entry if there are no warnings. Storing the `warning_period` lets any later
    /// owner notice that the user has changed the setting.
    fn write_warnings(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        warnings: &[Warning],
        warning_period: Duration,
        recurring: impl IntoIterator<Item = Topic>,
    ) {
        let mut writer = Writer::new();
        writer.raw(&Warning::encode_all(warnings));
        writer.field_number(WARNING_PERIOD_TAG, micros(warning_period));
        for topic in recurring {
            writer.field_bytes(recurring_tag(topic), &[]);
        }

        let value = (!warnings.is_empty()).then(|| writer.finish());
        self.write_entry(cx, Key::Warnings(cx.row(slot).shared_name()), value);
    }

    fn next_expiry_warning(
        &mut self,
        cx: &Context<'_>,
        probed: &Probed,
        stored: &TopicWarning,
    ) -> TopicWarning {
        let warning = self
            .expiry_warning_by_check(cx, probed, stored.warning.clone())
            .map(|warning| with_asset_name(cx, probed, warning, stored.warning.as_ref()));
        let is_clean = match stored.warning {
            Some(Warning::Expiry(warned_expiry, ..)) => self.is_renewed(cx, probed, warned_expiry),
            // Clean checks matter only for ending a stored warning.
            _ => false,
        };
        let found = Assessment { warning, is_clean };
        self.recurrences
            .apply_check(probed, Topic::Expiry, stored, found)
    }

    /// Always false if the warning is turned off.
    fn is_renewed(&self, cx: &Context<'_>, probed: &Probed, warned_expiry: Expiry) -> bool {
        let is_later = |seen: Expiry| seen.of == warned_expiry.of && seen.at > warned_expiry.at;
        probed.result == CheckResult::Passed
            && probed.expiry.is_none_or(is_later)
            && !is_unrenewed_domain(cx, probed, warned_expiry)
            && !self
                .thresholds
                .warning_period(probed, warned_expiry.of)
                .is_zero()
    }

    fn next_latency_warning(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        stored: &TopicWarning,
    ) -> TopicWarning {
        let found = Assessment {
            warning: self.latency_warning_by_streak(cx, probed, stored.warning.clone()),
            is_clean: self.has_passed_within_limit(probed),
        };
        self.recurrences
            .apply_check(probed, Topic::Latency, stored, found)
    }

    /// Whether a check has passed within the target's latency limit. False if it has no limit.
    fn has_passed_within_limit(&self, probed: &Probed) -> bool {
        let threshold = self.thresholds.0.get(&probed.slot);
        let limit = threshold.and_then(|threshold| threshold.latency);
        // `late` is how long this node stalled during the probe, which is not the target's fault.
        let took = probed.latency.map(|took| took.saturating_sub(probed.late));
        let is_fast = took.zip(limit).is_some_and(|(took, limit)| took <= limit);
        probed.result == CheckResult::Passed && is_fast
    }

    /// The expiry warning that a check calls for, regardless of whether the stored one is
    /// recurring.
    fn expiry_warning_by_check(
        &self,
        cx: &Context<'_>,
        probed: &Probed,
        stored: Option<Warning>,
    ) -> Option<Warning> {
        // An outage alert is about to report the expiry. Keep the stored warning until then, so
        // that sinks are not notified twice.
        let has_expired = matches!(
            probed.result,
            CheckResult::Failed(Reason::CertExpired | Reason::DomainExpired)
        );
        if has_expired && cx.row(probed.slot).state() == State::Up {
            return stored;
        }

        let found_expiry = effective_expiry(cx, probed, stored.as_ref());
        let new_warning = found_expiry.and_then(|expiry| {
            let asset = expiry.of;
            let period = self.thresholds.warning_period(probed, asset);
            Warning::of_expiry(expiry, cx.wall(), period)
        });

        if self.keeps_expiry_warning(
            cx,
            probed,
            stored.as_ref(),
            found_expiry,
            new_warning.as_ref(),
        ) {
            stored
        } else {
            new_warning
        }
    }

    /// If not, `new_warning`, which is based on `found_expiry` alone, replaces the `stored` one.
    fn keeps_expiry_warning(
        &self,
        cx: &Context<'_>,
        probed: &Probed,
        stored: Option<&Warning>,
        found_expiry: Option<Expiry>,
        new_warning: Option<&Warning>,
    ) -> bool {
        let Some(&Warning::Expiry(warned_expiry, stored_steps_passed, _)) = stored else {
            return false;
        };

        let period = self.thresholds.warning_period(probed, warned_expiry.of);
        let is_turned_off = period.is_zero();
        if is_turned_off {
            return false;
        }

        if found_expiry != Some(warned_expiry) {
            return !overrides_warned_expiry(probed, found_expiry, warned_expiry);
        }

        // The warning is raised again in steps, such as 7 and 3 days before the expiry.
        if let Some(&Warning::Expiry(_, new_steps_passed, _)) = new_warning {
            let has_reached_next_step = new_steps_passed > stored_steps_passed;
            return !has_reached_next_step;
        }

        // The expiry is unchanged, yet too far off for a warning. If the period is unchanged too,
        // this node's clock is merely behind, so the warning stays.
        let field = stored_field(cx, probed.slot, WARNING_PERIOD_TAG);
        let period_when_raised = field.and_then(|mut field| field.number().ok());
        period_when_raised == Some(micros(period))
    }

    fn latency_warning_by_streak(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        stored: Option<Warning>,
    ) -> Option<Warning> {
        let passed = probed.result == CheckResult::Passed;
        let Some((limit, streak)) = self.thresholds.latency_mut(probed.slot) else {
            // The target has no limit, so a passed check ends any warning that is left over.
            return if passed { None } else { stored };
        };

        let Some(took) = probed.latency.filter(|_| passed) else {
            streak.interrupt_if_fast();
            return stored;
        };

        let is_slow = took > limit;
        let took_without_own_stall = took.saturating_sub(probed.late);
        let is_this_node_to_blame = is_slow && took_without_own_stall <= limit;
        if is_this_node_to_blame {
            return stored;
        }

        let found = is_slow.then(|| Warning::Slow(cx.wall(), took, limit));
        streak.count_check(stored, found)
    }
}
