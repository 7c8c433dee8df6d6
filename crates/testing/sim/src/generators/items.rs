//! Draws the sinks, maintenance windows and other items that operators write through the API.

use base::{Duration, Rng, hash64};

use super::{Draw, seconds};
use crate::scenario::{Action, Names, Sink};

impl Draw {
    /// Adds writes of items to about half of the scenarios. It starts its own random stream, so changes to it
    /// and to the rest of a generator do not affect each other. Call it last.
    pub(super) fn items(&mut self) {
        self.rng = Rng::new(hash64(
            format!("items of {}", self.scenario.name).as_bytes(),
        ));
        let [has_sink, has_windows, has_others] = [30, 25, 25].map(|it| self.rng.chance(it));

        if has_sink {
            let sink = Sink {
                name: "chat".into(),
                api: true,
                team: self.pick(&["", "", "pay"]).into(),
                keyed: self.rng.chance(25),
                ..Sink::default()
            };
            self.scenario.sinks.push(sink);
            self.item("chat", Action::PutSink, Action::DeleteSink);
        }

        for nth in 1..=self.between(1, 2) {
            if has_windows {
                self.item(
                    &format!("work{nth}"),
                    Action::PutWindow,
                    Action::DeleteWindow,
                );
            }
            if has_others {
                self.item(&format!("token{nth}"), Action::PutItem, Action::DeleteItem);
            }
        }
    }

    /// Creates an item, often before the first fault, and then replaces or deletes it up to three times.
    fn item(&mut self, name: &str, put: Action, delete: Action) {
        let mut spans = Vec::from_iter((0..self.between(1, 4)).map(|_| self.span()));
        spans.sort_unstable();
        for (nth, (from, until)) in spans.into_iter().enumerate() {
            if nth > 0 && self.rng.chance(45) {
                self.add((from, from), delete, name);
                continue;
            }

            let is_early = nth == 0 && self.rng.chance(60);
            let at = if is_early {
                self.window.0 - seconds(2)
            } else {
                from
            };
            let (targets, (until, delay)) = match put {
                Action::PutWindow => (self.few_targets(), (until, from - at)),
                Action::PutSink if self.rng.chance(40) => {
                    (self.few_targets(), (at, Duration::ZERO))
                }
                _ => (Names::default(), (at, Duration::ZERO)),
            };

            let step = self.add((at, until), put, name);
            (step.targets, step.delay) = (targets, delay);
        }
    }

    /// The simulated agent needs a matcher for each target, so this never selects thousands.
    fn few_targets(&mut self) -> Names {
        match self.target() {
            (entry, _) if entry.count > 100 => Names(entry.name + "1"),
            (_, name) => Names(name),
        }
    }
}
