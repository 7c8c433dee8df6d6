//! Combines the states of a target's zones into its overall state, by `down_if`.
//!
//! Only zones with fresh [`Data`] count, but awaited ones can delay the decision. With `majority`,
//! if `ap` sees the target down while `eu` and `us` are restarting, `ap` alone must not make it
//! `down`.

use std::sync::Arc;

use model::{ByZone, Detail, DownIf, Reason, State};

/// How far a zone's last state can be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Data {
    /// The zone has a recent result.
    Fresh,
    /// Fresh data is expected soon, because the zone's nodes are restarting or their verdict is pending.
    Awaited,
    /// The wait for fresh data is over, and the zone counts as lost.
    Missing,
}

/// A target as one zone sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ZoneState<'a> {
    pub(crate) zone: &'a str,
    pub(crate) state: State,
    pub(crate) reason: Reason,
    /// The trace id of the check that caused the state.
    pub(crate) trace_id: Option<u128>,
    pub(crate) data: Data,
}

impl ZoneState<'_> {
    pub(crate) fn sees_now(&self, state: State) -> bool {
        self.data == Data::Fresh && self.state == state
    }

    /// Whether the target fails in this zone, but too few of the zone's nodes could confirm that.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.sees_now(State::Unknown) && self.reason == Reason::Unconfirmed
    }

    /// Whether the zone last saw this state, and its data is fresh or awaited.
    pub(crate) fn saw_recently(&self, state: State) -> bool {
        self.data != Data::Missing && self.state == state
    }

    fn name(&self) -> String {
        if self.zone.is_empty() {
            "all nodes".to_owned()
        } else {
            self.zone.to_owned()
        }
    }

    /// The name with the reason of the failure, as in `ap (refused)`.
    fn with_reason(&self) -> String {
        let name = self.name();
        let reason = self.reason.description();
        match self.trace_id {
            Some(id) => format!("{name} ({reason}; {})", Detail::TraceId(id)),
            None => format!("{name} ({reason})"),
        }
    }
}

/// The overall state according to the zones with fresh data; `None` if there are none.
pub(crate) fn state_by_fresh_zones(down_if: DownIf, zones: &[ZoneState<'_>]) -> Option<State> {
    let count = |state| zones.iter().filter(|zone| zone.sees_now(state)).count();
    state_by_counts(down_if, count(State::Up), count(State::Down))
}

/// Returns the overall state on the assumption that every [`Data::Awaited`] zone keeps its last state. A zone
/// that has no state counts as up.
fn state_by_last_reports(down_if: DownIf, zones: &[ZoneState<'_>]) -> Option<State> {
    let counted = zones
        .iter()
        .filter(|zone| zone.data != Data::Missing && !zone.is_unconfirmed());
    let down = counted
        .clone()
        .filter(|zone| zone.state == State::Down)
        .count();
    state_by_counts(down_if, counted.count() - down, down)
}

/// The overall state according to the zones with fresh data. Returns `None` if there are none, or
/// if the awaited zones would change the result by keeping their last states.
///
/// After a restart or a partition, data arrives zone by zone, and the first zone to report must not
/// decide alone.
pub(crate) fn decided_state(down_if: DownIf, zones: &[ZoneState<'_>]) -> Option<State> {
    state_by_fresh_zones(down_if, zones)
        .filter(|state| Some(*state) == state_by_last_reports(down_if, zones))
}

/// Whether an outage only seems to be over, because a zone that last saw the target down is lost.
/// That is so if `down_if` still gives `Down` when every zone that last saw the target down is
/// counted.
pub(crate) fn lost_zones_keep_outage(down_if: DownIf, zones: &[ZoneState<'_>]) -> bool {
    let up = zones.iter().filter(|zone| zone.sees_now(State::Up)).count();
    let down = zones
        .iter()
        .filter(|zone| zone.state == State::Down)
        .count();
    let was_lost_while_down =
        |zone: &ZoneState<'_>| zone.state == State::Down && zone.data == Data::Missing;
    zones.iter().any(was_lost_while_down) && state_by_counts(down_if, up, down) == Some(State::Down)
}

/// The overall state if `up` zones see the target as up and `down` zones as down; `None` if both are zero.
fn state_by_counts(down_if: DownIf, up: usize, down: usize) -> Option<State> {
    let is_down = match down_if {
        DownIf::Any => down > 0,
        DownIf::Majority => down > up,
        DownIf::All => up == 0,
    };
    (up + down > 0).then_some(if is_down { State::Down } else { State::Up })
}

/// Describes the zones, as in `down from ap (timeout in connect), up from eu, us`; `None` if none has failed.
pub(crate) fn describe_zones(zones: &[ZoneState<'_>]) -> Option<Arc<str>> {
    // A zone that last saw the target down counts as failed, even if it is lost now. Otherwise the
    // description would disappear with the zone, as if the target had recovered.
    let has_failed = |zone: &ZoneState<'_>| zone.state == State::Down || zone.is_unconfirmed();
    if !zones.iter().any(has_failed) {
        return None;
    }

    let down = list(zones, |zone| {
        zone.saw_recently(State::Down).then(|| zone.with_reason())
    });
    let unconfirmed = list(zones, |zone| zone.is_unconfirmed().then(|| zone.name()));
    let up = list(zones, |zone| {
        zone.saw_recently(State::Up).then(|| zone.name())
    });
    let no_data = list(zones, |zone| {
        let is_in_other_list =
            zone.saw_recently(State::Down) || zone.is_unconfirmed() || zone.saw_recently(State::Up);
        (!is_in_other_list).then(|| zone.name())
    });

    let detail = Detail::ByZone(ByZone {
        down: down.as_deref(),
        unconfirmed: unconfirmed.as_deref(),
        up: up.as_deref(),
        no_data: no_data.as_deref(),
    });
    Some(detail.to_string().into())
}

/// Joins the texts that `text` returns for the zones; `None` if there are none.
fn list(
    zones: &[ZoneState<'_>],
    text: impl Fn(&ZoneState<'_>) -> Option<String>,
) -> Option<String> {
    let texts = Vec::from_iter(zones.iter().filter_map(text));
    (!texts.is_empty()).then(|| texts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds zones from letters: `u` (up) or `d` (down) if fresh, a capital if awaited, `-` if missing.
    fn zones(letters: &str) -> Vec<ZoneState<'static>> {
        let zone = |(letter, zone): (char, &'static str)| ZoneState {
            zone,
            state: match letter {
                'u' | 'U' => State::Up,
                _ => State::Down,
            },
            reason: Reason::Refused,
            trace_id: None,
            data: match letter {
                '-' => Data::Missing,
                'U' | 'D' => Data::Awaited,
                _ => Data::Fresh,
            },
        };
        letters.chars().zip(["ap", "eu", "us"]).map(zone).collect()
    }

    #[test]
    fn zones_with_fresh_data_decide_the_overall_state_unless_awaited_zones_would_change_it() {
        let up = Some(State::Up);
        let down = Some(State::Down);
        for (letters, any_majority_all) in [
            ("uuu", [up, up, up]),
            ("duu", [down, up, up]),
            ("ddu", [down, down, up]),
            ("ddd", [down, down, down]),
            ("du-", [down, up, up]),
            ("dd-", [down, down, down]),
            ("uu-", [up, up, up]),
            ("---", [None, None, None]),
            ("dUU", [down, None, None]),
            ("Duu", [None, up, up]),
            ("ddU", [down, down, None]),
            ("UUU", [None, None, None]),
        ] {
            let states = DownIf::ALL.map(|rule| decided_state(rule, &zones(letters)));
            assert_eq!(states, any_majority_all, "{letters}");
        }
    }

    #[test]
    fn the_description_has_the_trace_id_of_a_failing_zone() {
        let mut zones = zones("du");
        let id = "0bf92f3577b34da6a3ce929d0e0e4736";
        zones[0].trace_id = Detail::trace_id(&format!("10.0.0.9:80; trace id {id}"));
        let expected = format!("down from ap (refused; trace id {id}), up from eu");
        assert_eq!(describe_zones(&zones).as_deref(), Some(&*expected));
    }

    #[test]
    fn the_description_names_each_zone() {
        let text = |letters| describe_zones(&zones(letters)).unwrap_or_default();
        assert_eq!(&*text("duu"), "down from ap (refused), up from eu, us");
        assert_eq!(
            &*text("ud-"),
            "down from eu (refused), up from ap, no data from us"
        );
        assert_eq!(&*text("uu-"), "up from ap, eu, no data from us");
        assert_eq!(&*text("uuU"), "");
    }
}
