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

impl Thresholds {
    /// Forgets the thresholds of the target in `slot`, and records those of its new `definition`.
    /// That is `None` if the target was removed.
    fn define(&mut self, slot: Slot, definition: Option<&Definition>) {
        let old = self.0.remove(&slot);
        let Some(new) = definition.and_then(|definition| definition.alerting.as_deref()) else {
            return;
        };
        if new.latency.is_none() && new.cert_valid_for.is_none() && new.domain_valid_for.is_none() {
            return;
        }

        // Checks that were counted against another limit say nothing about this one.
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
        // This warning is left over from when the target was checked from each zone, so drop it.
        Warning::Partial(_) => false,
        Warning::Crashed { .. } | Warning::Removed(_) => false,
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
/// owner changes. Balanced servers can present different certificates with the same expiry, which
/// would otherwise cause a write in every check.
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

    // The warning may have been kept although this check saw another asset, or none. The name from
    // the check would then be wrong.
    let has_seen_asset = probed.expiry.is_some_and(|seen| {
        // A registry and a registrar may give slightly different dates for the same domain.
        seen == expiry || is_unrenewed_domain(cx, probed, expiry)
    });
    // `had_result` is reset when the target comes to this node, and when its check changes.
    let is_new_check_or_owner = !cx.active[probed.slot.index()].had_result;
    let may_rename = stored_name.is_none() || is_new_check_or_owner;
    let name = if has_seen_asset && may_rename {
        probed.asset_name.as_ref()
    } else {
        stored_name
    };
    Warning::Expiry(expiry, steps, name.cloned())
}

impl Incidents {
    /// Notes a slot's new definition, or its removal.
    pub(crate) fn definition_changed(&mut self, slot: Slot, definition: Option<&Definition>) {
        self.thresholds.define(slot, definition);
        self.dependents.define(slot, definition);
    }

    /// Derives a target's warnings about expiry, latency and its container from the outcome of a
    /// check, and stores them if they have changed. Does nothing unless this node owns the target.
    pub(crate) fn update_warnings(&mut self, cx: &mut Context<'_>, probed: &Probed) {
        let slot = probed.slot;
        let active = &cx.active[slot.index()];
        if active.role != Role::Owner || !self.may_change_warnings(probed) {
            return;
        }
        let is_first_check = !active.had_result;
        if is_first_check {
            // The target has just come to this node, or its check has changed. Any counts of clean
            // checks are from before that, and no longer valid.
            self.recurrences.forget(slot);
        }

        let stored = self.warnings.get(cx.row(slot).name()).cloned();
        let stored = stored.as_deref().unwrap_or_default();
        let forgets_stored = Defect::OwnerForgetsWarnings.is_in(cx.defect) && is_first_check;
        let (stored_expiry, stored_latency) = if forgets_stored {
            (TopicWarning::default(), TopicWarning::default())
        } else {
            (
                warning_of_topic(cx, slot, Topic::Expiry, stored),
                warning_of_topic(cx, slot, Topic::Latency, stored),
            )
        };

        let expiry = self.next_expiry_warning(cx, probed, &stored_expiry);
        let latency = self.next_latency_warning(cx, probed, &stored_latency);
        let container = probed.container.as_deref();
        let mut warnings = Vec::from_iter(expiry.warning.into_iter().chain(latency.warning));
        warnings.extend(containers::warnings(container, stored, cx.wall()));

        let is_stuck = Defect::WarningsNeverEnd.is_in(cx.defect) && warnings.is_empty();
        if warnings != stored && !is_stuck {
            let warning_period = self.period_of_expiry_warning(probed, &warnings);
            let recurring_expiry = expiry.is_recurring.then_some(Topic::Expiry);
            let recurring_latency = latency.is_recurring.then_some(Topic::Latency);
            let recurring = recurring_expiry.into_iter().chain(recurring_latency);
            self.write_warnings(cx, slot, &warnings, warning_period, recurring);
        }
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
    /// If a later check finds that the same expiry calls for no warning, the stored period tells it
    /// whether the period was shortened, or its clock is merely behind.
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

    /// Counts a check, and returns the target's expiry warning after it. That is the one that the
    /// check calls for, except that a recurring warning stays until it has had enough clean checks.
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

    /// The expiry warning that a check calls for, regardless of recurrence. `None` means no
    /// warning.
    ///
    /// Without a `stored` warning, that is the one for the expiry that the check has seen. A stored
    /// warning stays, unless the check gives a reason to replace or end it.
    fn expiry_warning_by_check(
        &self,
        cx: &Context<'_>,
        probed: &Probed,
        stored: Option<Warning>,
    ) -> Option<Warning> {
        // The asset has just expired, but the target is not marked as down yet. Keep the stored
        // warning until it is, because for most sinks the alert about the outage replaces the last
        // step of the warning.
        let has_expired = matches!(
            probed.result,
            CheckResult::Failed(Reason::CertExpired | Reason::DomainExpired)
        );
        if has_expired && cx.row(probed.slot).state() == State::Up {
            return stored;
        }

        // Find the expiry that this check has seen, and the warning that it calls for by itself. An
        // unrenewed domain keeps its stored date, so that a slightly different one is not taken for
        // a new expiry.
        let seen_expiry = match stored {
            Some(Warning::Expiry(warned_expiry, ..))
                if is_unrenewed_domain(cx, probed, warned_expiry) =>
            {
                Some(warned_expiry)
            }
            _ => probed.expiry,
        };
        let new_warning = seen_expiry.and_then(|expiry| {
            let period = self.thresholds.warning_period(probed, expiry.of);
            Warning::of_expiry(expiry, cx.wall(), period)
        });

        if self.keeps_expiry_warning(
            cx,
            probed,
            stored.as_ref(),
            seen_expiry,
            new_warning.as_ref(),
        ) {
            stored
        } else {
            new_warning
        }
    }

    /// Whether a `stored` expiry warning stays as it is, after a check that has seen `seen_expiry`
    /// and by itself calls for `new_warning`. False if there is no stored one.
    fn keeps_expiry_warning(
        &self,
        cx: &Context<'_>,
        probed: &Probed,
        stored: Option<&Warning>,
        seen_expiry: Option<Expiry>,
        new_warning: Option<&Warning>,
    ) -> bool {
        let Some(&Warning::Expiry(warned_expiry, stored_steps, _)) = stored else {
            return false;
        };

        // A warning that was turned off ends, even if the check did not reach the certificate.
        let period = self.thresholds.warning_period(probed, warned_expiry.of);
        if period.is_zero() {
            return false;
        }

        // The check saw a different expiry, or none. A check that did not pass proves no renewal,
        // because it may not have reached the old certificate. It counts only if its expiry is
        // sooner.
        if seen_expiry != Some(warned_expiry) {
            let has_passed = probed.result == CheckResult::Passed;
            let is_sooner = seen_expiry.is_some_and(|seen| seen.at < warned_expiry.at);
            return !has_passed && !is_sooner;
        }

        // A warning about the same expiry stays until it reaches a further step.
        if let Some(&Warning::Expiry(_, new_steps, _)) = new_warning {
            return new_steps <= stored_steps;
        }

        // The same expiry no longer calls for a warning. If the period is unchanged, this node's
        // clock is merely behind that of the node that raised the warning, so it stays.
        let period_when_raised = stored_warning_period(cx, probed.slot);
        period_when_raised == Some(micros(period))
    }

    /// Counts a check towards the streak of slow or fast ones, and returns the latency warning
    /// after it, regardless of recurrence. [`IN_A_ROW`] slow checks begin a warning, and as many
    /// fast ones end the `stored` one.
    fn latency_warning_by_streak(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        stored: Option<Warning>,
    ) -> Option<Warning> {
        let passed = probed.result == CheckResult::Passed;
        let Some(Threshold {
            latency: Some(limit),
            streak,
            ..
        }) = self.thresholds.0.get_mut(&probed.slot)
        else {
            // The target has no limit, so a passed check ends any warning that is left over.
            return if passed { None } else { stored };
        };
        let limit = *limit;

        let Some(took) = probed.latency.filter(|_| passed) else {
            // The check failed or has no latency. Reset a run of fast checks, so that only
            // consecutive fast checks end a warning. A run of slow checks continues.
            if !streak.is_slow {
                streak.length = 0;
            }
            return stored;
        };
        let is_slow = took > limit;
        if is_slow && took.saturating_sub(probed.late) <= limit {
            // Ignore this check, which was slow only because this node stalled during the probe.
            return stored;
        }

        // The streak counts towards a change: slow checks while there is no warning, and fast
        // checks while there is one. Any other check resets it.
        let confirms_stored = is_slow == stored.is_some();
        let length = if confirms_stored {
            0
        } else if is_slow == streak.is_slow {
            streak.length.saturating_add(1)
        } else {
            1
        };
        *streak = Streak { is_slow, length };

        if length < IN_A_ROW {
            return stored;
        }
        is_slow.then(|| Warning::Slow(cx.wall(), took, limit))
    }
}
