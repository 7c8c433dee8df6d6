//! Decides when a target is slow, or its certificate or domain expires soon.
//!
//! After each check, the target's *owner*, the node that is responsible for it, derives the new
//! warnings from the stored ones and the check's outcome ([`Probed`]), and stores them if they
//! differ. A warning ends only on evidence, such as a passing check or a new threshold. A restart,
//! takeover or outage therefore neither ends nor repeats it. Other modules notify the sinks. Start
//! reading at [`Incidents::update_warnings`].
//!
//! - A [`Topic`] is what a warning is about: expiry or latency.
//! - An *asset* is a certificate or a domain. Its *warning period* is how long before its expiry
//!   the warning begins.
//! - An expiry warning is repeated at fixed *steps*: 14, 7, 3 and 1 days before the expiry.
//! - A *recurring* warning has returned soon after it ended. It then ends only after many *clean*
//!   checks, which pass without its cause (`recurrence.rs`).
//! - A [`Defect`] is a deliberate bug, which the simulator turns on to prove that it would be
//!   found.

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
/// The tag of the stored field with the warning period that produced an expiry warning.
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
    /// Counts a check, and begins a new streak if it differs from the last.
    fn extend(&mut self, is_slow: bool) {
        let length = if is_slow == self.is_slow {
            self.length.saturating_add(1)
        } else {
            1
        };
        *self = Self { is_slow, length };
    }

    /// Counts a check, and returns the latency warning that the target has afterwards.
    ///
    /// `found` is a warning if the check was slow, and `None` if it was fast. `found` replaces
    /// `stored` once [`IN_A_ROW`] checks in a row have contradicted `stored`.
    fn count_check(&mut self, stored: Option<Warning>, found: Option<Warning>) -> Option<Warning> {
        let is_slow = found.is_some();
        let was_slow = stored.is_some();
        if is_slow == was_slow {
            *self = Self { is_slow, length: 0 };
            return stored;
        }

        self.extend(is_slow);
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

    /// Forgets the thresholds of the target in `slot`, and records those of its new `definition`.
    /// `definition` is `None` if the target was removed.
    fn define(&mut self, slot: Slot, definition: Option<&Definition>) {
        let old = self.0.remove(&slot);
        let Some(new) = definition.and_then(|definition| definition.alerting.as_deref()) else {
            return;
        };
        if new.latency.is_none() && new.cert_valid_for.is_none() && new.domain_valid_for.is_none() {
            return;
        }

        // The count of slow or fast checks restarts if the latency limit has changed.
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

    /// How long before the expiry of `asset` the checked target's warning begins. Zero if it is off.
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

/// The warning period, in microseconds, with which the target's stored warning was raised.
fn stored_warning_period(cx: &Context<'_>, slot: Slot) -> Option<u64> {
    stored_field(cx, slot, WARNING_PERIOD_TAG)?.number().ok()
}

/// Selects the warning of one topic from a target's `stored` warnings.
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

/// Completes an expiry warning with the name of its certificate or domain. Returns any other
/// warning unchanged.
///
/// If the `stored` warning is about the same expiry, its name stays until the target's check or
/// owner changes. This keeps the name steady when the servers behind a load balancer present
/// different certificates with the same expiry.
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

/// Whether a check saw the certificate or domain that expires at `expiry`. A domain also matches
/// with a slightly different date, because its registry and registrar may disagree.
fn has_check_seen_same_asset(cx: &Context<'_>, probed: &Probed, expiry: Expiry) -> bool {
    probed
        .expiry
        .is_some_and(|seen| seen == expiry || is_unrenewed_domain(cx, probed, expiry))
}

/// The expiry that a check has found. For a domain that has not been renewed, this is the date in
/// the `stored` warning, because registry and registrar may date one term slightly differently,
/// which must not look like a new expiry.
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

    /// Derives a target's warnings about expiry, latency and its container from the outcome of a
    /// check, and stores them if they have changed. Does nothing unless this node owns the target.
    ///
    /// Any other stored warning is dropped, such as a [`Warning::Partial`] that is left over from
    /// when the target was checked from each zone.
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

    /// The warning period that applies to the expiry warning among `warnings`. Zero if there is no
    /// such warning.
    fn period_of_expiry_warning(&self, probed: &Probed, warnings: &[Warning]) -> Duration {
        for warning in warnings {
            if let Warning::Expiry(Expiry { of: asset, .. }, ..) = warning {
                return self.thresholds.warning_period(probed, *asset);
            }
        }
        Duration::ZERO
    }

    /// Whether a check may begin a warning, or there is any warning that it could end or count
    /// towards.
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

    /// Stores a target's warnings with the warning period and the topics that are recurring.
    /// Deletes the entry if there are no warnings.
    ///
    /// `warning_period` is how long before an expiry the warning begins. Storing the period lets
    /// any later owner of the target notice that the user has changed the setting.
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
        // An empty field is a flag: its presence marks the topic as recurring.
        for topic in recurring {
            writer.field_bytes(recurring_tag(topic), &[]);
        }

        let value = (!warnings.is_empty()).then(|| writer.finish());
        self.write_entry(cx, Key::Warnings(cx.row(slot).shared_name()), value);
    }

    /// Counts a check, and returns the expiry warning that the target has afterwards. A warning
    /// that keeps coming back ends only after many *clean* checks, which show a renewal.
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

    /// Whether a check shows that the asset with `warned_expiry` has been renewed. Always false if
    /// its warning is turned off.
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

    /// Counts a check, and returns the target's latency warning after it. A streak of slow checks
    /// begins the warning, and a streak of fast ones ends it. A recurring warning stays until it
    /// has had enough clean checks.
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
        // `late` is how long this node stalled during the probe, which does not count against the
        // target.
        let took = probed.latency.map(|took| took.saturating_sub(probed.late));
        let is_fast = took.zip(limit).is_some_and(|(took, limit)| took <= limit);
        probed.result == CheckResult::Passed && is_fast
    }

    /// Decides which warning about an expiring certificate or domain a check calls for, if any.
    /// Whether the warning keeps coming back is not considered here.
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

    /// Whether the `stored` warning that a certificate or domain expires soon stays unchanged after
    /// a check. If not, `new_warning`, which is based on `found_expiry` alone, replaces it.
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
        let period_when_raised = stored_warning_period(cx, probed.slot);
        period_when_raised == Some(micros(period))
    }

    /// The latency warning after this check. [`IN_A_ROW`] slow checks begin a warning, and as many
    /// fast checks end it. A shorter streak leaves the `stored` warning unchanged.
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
