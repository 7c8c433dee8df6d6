//! Calls the `config_sync` component, and applies its effects.

use super::Node;
use crate::cluster::Notice;
use crate::config_sync::{ConfigSync, Effect};
use crate::context::Context;
use crate::file::File;

impl Node {
    /// The hash of the text from which the cluster's targets were read; see
    /// [`crate::Targets::written`].
    #[must_use]
    pub fn targets_written(&self) -> Option<u64> {
        let manifest = self.cluster.revisions.manifest();
        (!self.cluster.is_sole && manifest.revision > 0).then_some(manifest.written)
    }

    pub(super) fn config_sync<T>(
        &mut self,
        call: impl FnOnce(&mut ConfigSync, &mut Context<'_>) -> T,
    ) -> T {
        // `with` must not apply these effects: defining a target calls it again.
        let result = self.with(|it| call(it.config_sync, &mut it.cx));
        for effect in self.config_sync.take_effects() {
            self.apply_config_effect(effect);
        }
        result
    }

    fn apply_config_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Output(output) => self.outputs.push_back(output),
            Effect::Event(notice) => self.say(notice),
            Effect::Define(name, source, definition) => {
                self.set(&name, source, definition);
                self.unmark_orphan(&name);
            }
            Effect::Unreadable(name) => {
                self.unreadable += 1;
                self.notify(Notice::Unread(name));
            }
            Effect::Answer(request, answer) => self.answer(request, answer),
            Effect::AnswerWhenSafe(version, request, answer) => {
                self.answer_when_safe(version, request, answer);
            }
            Effect::FilesChanged => self.readers.are_seats_old = true,
            Effect::Reloaded => self.verdicts(|it, cx| it.try_all_again(cx)),
            Effect::Applied { has_targets } => {
                self.drop_undefined_statuses(has_targets);
                self.end_boot();
            }
            Effect::Loaded(diff) => self.staging.open.loaded.push(diff),
        }
    }

    pub(super) fn load(&mut self, file: File) {
        self.config_sync(|it, cx| it.load(cx, file));
        if self.cluster.is_sole {
            // The boot ends here, because its slice is unlimited.
            self.continue_loads();
        } else if self.is_booting {
            self.end_boot();
            self.cluster.slice.renew(self.config.slice.max(1));
        }
    }

    /// Does a slice of the work that loads and repairs have left.
    pub(super) fn continue_loads(&mut self) {
        if self.config_sync.is_busy() {
            self.config_sync(ConfigSync::advance);
            self.carry_all();
        }
    }

    pub(super) fn report_loads(&mut self) {
        if self.config_sync.is_busy() {
            self.config_sync(ConfigSync::report_loads);
        }
    }

    /// Applies a slice of the newest revision, if that is complete.
    pub(super) fn apply_revision(&mut self) {
        self.config_sync(ConfigSync::apply_revision);
        self.config_sync(ConfigSync::finish_slice);
    }

    pub(super) fn files_changed(&mut self) {
        self.config_sync(ConfigSync::files_changed);
    }
}
