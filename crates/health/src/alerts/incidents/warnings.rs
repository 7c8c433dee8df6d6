//! Decides when a target is slow or its certificate or domain expires soon.
//!
//! Every decision starts from the stored warnings, and only a passing check or a new threshold can end one. A
//! restart, takeover or outage therefore neither ends nor repeats a warning. `recurrence.rs` delays the end of a warning
//! that has returned. Other modules notify the sinks.

use std::collections::BTreeMap;

use base::wire::{Reader, Writer};
use base::{Duration, Slot};
use model::outcome::Probed;
use model::{Asset, CheckResult, Definition, Expiry, ProbeSpec, Reason, State};

use super::recurrence::{Assessment, Standing, Topic};
use super::{Incidents, containers};
use crate::alerts::{Key, Warning};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Role;
use crate::timing::{DOMAIN_DATES_DIFFER_MAX, micros};

/// This many checks in a row begin or end a latency warning.
const IN_A_ROW: u8 = 3;
/// The encoding tag under which the stored warnings record the warning period that produced them.
const THRESHOLD_TAG: u64 = 3;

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
    /// Whether the latest checks were slow, and how many in a row. Kept only in memory, because losing the
    /// count in a restart merely delays a warning.
    streak: (bool, u8),
}

impl Thresholds {
    fn define(&mut self, slot: Slot, definition: Option<&Definition>) {
        let old = self.0.remove(&slot);
        let alerting = definition.and_then(|definition| definition.alerting.as_deref());
        if let Some(new) = alerting
            && (new.latency.or(new.cert_valid_for).or(new.domain_valid_for)).is_some()
        {
            let same = old.filter(|old| old.latency == new.latency);
            let threshold = Threshold {
                latency: new.latency,
                cert_valid_for: new.cert_valid_for,
                domain_valid_for: new.domain_valid_for,
                streak: same.map_or((false, 0), |old| old.streak),
            };
            self.0.insert(slot, threshold);
        }
    }

    /// How long before the expiry of `asset` the checked target's warning begins. Zero if it is off.
    fn warning_period(&self, probed: &Probed, asset: Asset) -> Duration {
        let configured = self.0.get(&probed.slot).and_then(|it| match asset {
            Asset::Certificate => it.cert_valid_for,
            Asset::Domain => it.domain_valid_for,
        });
        configured.unwrap_or_else(|| asset.default_warning_period(probed.cert_lifetime))
    }
}

/// Whether a check leaves the domain's term that `ends` in place. A `domain` check passes without a date
/// while the registrar has not confirmed a renewal.
fn is_unrenewed_domain(cx: &Context<'_>, probed: &Probed, ends: Expiry) -> bool {
    let is_same_term = |seen: Expiry| {
        Duration::from_millis(seen.at.0.abs_diff(ends.at.0)) <= DOMAIN_DATES_DIFFER_MAX
    };
    ends.of == Asset::Domain
        && ProbeSpec::is_domain_tag(cx.row(probed.slot).probe_tag())
        && (probed.expiry).map_or(probed.result == CheckResult::Passed, is_same_term)
}

/// A field that is stored after a target's warnings.
fn stored_field<'a>(cx: &'a Context<'_>, slot: Slot, tag: u64) -> Option<Reader<'a>> {
    let key = Key::Warnings(cx.row(slot).shared_name()).to_bytes();
    let mut r = Reader::new(cx.cluster.store.get(&key)?);
    let mut fields = std::iter::from_fn(|| r.field().ok()?);
    Some(fields.find(|it| it.0 == tag)?.1)
}

fn stored_threshold(cx: &Context<'_>, slot: Slot) -> Option<u64> {
    stored_field(cx, slot, THRESHOLD_TAG)?.number().ok()
}

fn standing(cx: &Context<'_>, slot: Slot, topic: Topic, stored: &[Warning]) -> Standing {
    let warning = stored.iter().find(|warning| match warning {
        Warning::Expiry(..) => topic == Topic::Expiry,
        Warning::Slow(..) => topic == Topic::Latency,
        // This warning is left over from when the target was checked from each zone, so drop it.
        Warning::Partial(_) => false,
        Warning::Crashed { .. } | Warning::Removed(_) => false,
    });
    Standing {
        warning: warning.cloned(),
        is_recurring: warning.is_some() && stored_field(cx, slot, recurring_tag(topic)).is_some(),
    }
}

/// Completes an expiry warning with the name of its certificate or domain.
///
/// A stored name stays until the target's check or owner changes. Balanced servers can present different
/// certificates with the same expiry, which would otherwise cause a write in every check.
fn named(cx: &Context<'_>, probed: &Probed, warning: Warning, stored: Option<&Warning>) -> Warning {
    let Warning::Expiry(expiry, steps, _) = warning else {
        return warning;
    };
    let known = stored
        .filter(|stored| matches!(stored, Warning::Expiry(ends, ..) if *ends == expiry))
        .and_then(Warning::asset_name);

    let is_seen = probed.expiry == Some(expiry) || is_unrenewed_domain(cx, probed, expiry);
    let is_first_check = !cx.active[probed.slot.index()].had_result;
    let name = match is_seen && probed.expiry.is_some() && (known.is_none() || is_first_check) {
        true => probed.asset_name.as_ref(),
        false => known,
    };
    Warning::Expiry(expiry, steps, name.cloned())
}

impl Incidents {
    /// Notes a slot's new definition, or its removal.
    pub(crate) fn define(&mut self, slot: Slot, definition: Option<&Definition>) {
        self.thresholds.define(slot, definition);
        self.dependents.define(slot, definition);
    }

    /// Updates a target's warnings from the outcome of its owner's check.
    pub(crate) fn update_warnings(&mut self, cx: &mut Context<'_>, probed: &Probed) {
        let slot = probed.slot;
        let threshold = self.thresholds.0.get(&slot);
        let container = probed.container.as_deref();
        let may_warn = threshold.is_some() || probed.expiry.is_some() || container.is_some();
        let is_quiet = self.warnings.is_empty() && self.recurrences.is_empty();
        let active = &cx.active[slot.index()];
        if active.role != Role::Owner || !may_warn && is_quiet {
            return;
        }
        if !active.had_result {
            // Another owner or another probe has made the checks since these were counted.
            self.recurrences.forget(slot);
        }

        let stored = self.warnings.get(cx.row(slot).name()).cloned();
        let stored = stored.as_deref().unwrap_or_default();
        let forgets = Defect::OwnerForgetsWarnings.is_in(cx.defect) && !active.had_result;
        let known = if forgets { &[] } else { stored };
        let expiry = self.next_expiry(cx, probed, &standing(cx, slot, Topic::Expiry, known));
        let slow = self.next_latency(cx, probed, &standing(cx, slot, Topic::Latency, known));

        let valid_for = match expiry.warning {
            Some(Warning::Expiry(ends, ..)) => self.thresholds.warning_period(probed, ends.of),
            _ => Duration::ZERO,
        };
        let mut warnings = Vec::from_iter(expiry.warning.into_iter().chain(slow.warning));
        warnings.extend(containers::warnings(container, stored, cx.wall()));
        let is_stuck = Defect::WarningsNeverEnd.is_in(cx.defect) && warnings.is_empty();
        if warnings != stored && !is_stuck {
            let recurring = [
                expiry.is_recurring.then_some(Topic::Expiry),
                slow.is_recurring.then_some(Topic::Latency),
            ];
            self.write_warnings(
                cx,
                slot,
                &warnings,
                valid_for,
                recurring.into_iter().flatten(),
            );
        }
    }

    pub(crate) fn store_warnings(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        warnings: &[Warning],
    ) {
        self.write_warnings(cx, slot, warnings, Duration::ZERO, []);
    }

    fn write_warnings(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        warnings: &[Warning],
        valid_for: Duration,
        recurring: impl IntoIterator<Item = Topic>,
    ) {
        let mut w = Writer::new();
        w.raw(&Warning::encode_all(warnings));
        w.field_number(THRESHOLD_TAG, micros(valid_for));
        for topic in recurring {
            w.field_bytes(recurring_tag(topic), &[]);
        }
        let value = (!warnings.is_empty()).then(|| w.finish());
        self.write_entry(cx, Key::Warnings(cx.row(slot).shared_name()), value);
    }

    fn next_expiry(&mut self, cx: &Context<'_>, probed: &Probed, stored: &Standing) -> Standing {
        let warning = self.expiry_warning(cx, probed, stored.warning.clone());
        let is_renewed = |ends: Expiry| {
            let is_later = |seen: Expiry| seen.of == ends.of && seen.at > ends.at;
            probed.result == CheckResult::Passed
                && probed.expiry.is_none_or(is_later)
                && !is_unrenewed_domain(cx, probed, ends)
                && !self.thresholds.warning_period(probed, ends.of).is_zero()
        };
        let found = Assessment {
            warning: warning.map(|warning| named(cx, probed, warning, stored.warning.as_ref())),
            is_clean: matches!(stored.warning, Some(Warning::Expiry(ends, ..)) if is_renewed(ends)),
        };
        self.recurrences.count(probed, Topic::Expiry, stored, found)
    }

    fn next_latency(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        stored: &Standing,
    ) -> Standing {
        let threshold = self.thresholds.0.get(&probed.slot);
        let limit = threshold.and_then(|threshold| threshold.latency);
        let took = probed.latency.map(|took| took.saturating_sub(probed.late));
        let is_fast = took.zip(limit).is_some_and(|(took, limit)| took <= limit);
        let found = Assessment {
            warning: self.latency_warning(cx, probed, stored.warning.clone()),
            is_clean: probed.result == CheckResult::Passed && is_fast,
        };
        self.recurrences
            .count(probed, Topic::Latency, stored, found)
    }

    fn expiry_warning(
        &self,
        cx: &Context<'_>,
        probed: &Probed,
        stored: Option<Warning>,
    ) -> Option<Warning> {
        // The verdict comes first, because the outage replaces this warning for most sinks.
        let has_expired = matches!(
            probed.result,
            CheckResult::Failed(Reason::CertExpired | Reason::DomainExpired)
        );
        if has_expired && cx.row(probed.slot).state() == State::Up {
            return stored;
        }
        let mut seen = probed.expiry;
        let now = cx.wall();
        if let Some(Warning::Expiry(ends, ..)) = stored
            && is_unrenewed_domain(cx, probed, ends)
        {
            seen = Some(ends);
        }
        let valid_for = |it: Expiry| self.thresholds.warning_period(probed, it.of);
        let found = seen.and_then(|it| Warning::of_expiry(it, now, valid_for(it)));
        let Some(Warning::Expiry(ends, steps, _)) = stored else {
            return found;
        };
        if valid_for(ends).is_zero() {
            // The warning was turned off, so it ends even if the check did not reach the certificate.
            return found;
        }
        let is_replaced = match found {
            // The check saw a different expiry, or none. Replace the warning if the check passed, or if the
            // new expiry is sooner. A failed check proves no renewal, because it may not have reached the
            // old certificate.
            _ if seen != Some(ends) => {
                probed.result == CheckResult::Passed || seen.is_some_and(|seen| seen.at < ends.at)
            }
            Some(Warning::Expiry(_, now, _)) => now > steps,
            // The expiry is unchanged, but no longer causes a warning. End the warning only if the
            // warning period has changed. With an unchanged setting, the only cause is that this node's
            // clock is behind the clock of the node that raised the warning.
            _ => stored_threshold(cx, probed.slot) != Some(micros(valid_for(ends))),
        };
        if is_replaced { found } else { stored }
    }

    fn latency_warning(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        stored: Option<Warning>,
    ) -> Option<Warning> {
        let passed = probed.result == CheckResult::Passed;
        let threshold = self.thresholds.0.get_mut(&probed.slot);
        let Some((limit, streak)) = threshold.and_then(|t| Some((t.latency?, &mut t.streak)))
        else {
            return stored.filter(|_| !passed);
        };
        let Some(took) = probed.latency.filter(|_| passed) else {
            // The check failed or has no latency. Reset a run of fast checks, so that only consecutive fast
            // checks end a warning. A run of slow checks continues.
            if !streak.0 {
                streak.1 = 0;
            }
            return stored;
        };
        let is_slow = took > limit;
        if is_slow && took.saturating_sub(probed.late) <= limit {
            // Ignore this check, which was slow only because of this node's own delay.
            return stored;
        }
        let before = if streak.0 == is_slow { streak.1 } else { 0 };
        *streak = (is_slow, before.saturating_add(1));
        if is_slow == stored.is_some() {
            streak.1 = 0;
        }
        if streak.1 < IN_A_ROW {
            return stored;
        }
        is_slow.then(|| Warning::Slow(cx.wall(), took, limit))
    }
}
