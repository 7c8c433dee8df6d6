//! Writes targets defined through the API to the store. They take effect when the store reports the change.

use std::sync::Arc;

use super::{ConfigSync, Effect};
use crate::cluster::{Answer, Reply, Request, definition_key, status_key};
use crate::context::Context;
use model::{Definition, Source, definition};

impl ConfigSync {
    pub(crate) fn put(&mut self, cx: &mut Context<'_>, request: Request, definition: &Definition) {
        let now = cx.now;
        let entry = cx.known(&definition.name);
        // A definition in the config file overrides one from the API, so this write would have no effect.
        let is_overridden =
            entry.is_some_and(|entry| entry.in_file && !cx.targets.is_set_aside(entry.slot));
        if is_overridden || self.is_about_to_define(&definition.name) {
            return self.answer(request, Answer::FromFile);
        }
        let is_new = entry.is_none_or(|entry| !entry.in_api);
        if is_new && cx.targets.catalogue().len() >= self.targets_max as usize {
            return self.answer(request, Answer::Full);
        }
        let key = definition_key(Source::Api, &definition.name);
        let content = definition::encode_dated(definition, cx.wall());
        let version = cx.cluster.write(now, key, Some(content));
        let answer = if is_new {
            Answer::Created(version)
        } else {
            Answer::Replaced(version)
        };
        self.effects
            .push(Effect::Reply(request, Reply::WhenDurable(version, answer)));
    }

    pub(crate) fn delete(&mut self, cx: &mut Context<'_>, request: Request, name: &Arc<str>) {
        let now = cx.now;
        let entry = cx.known(name).filter(|_| !definition::is_zone_check(name));
        match entry.map(|entry| (entry.in_api, entry.in_file)) {
            None => self.answer(request, Answer::NotFound),
            Some((false, _)) => self.answer(request, Answer::FromFile),
            Some((true, in_file)) => {
                // If the file defines the name too, the target still exists and keeps its status.
                let has_status = !in_file && cx.cluster.held_status(name).0.is_some();
                let key = definition_key(Source::Api, name);
                let version = cx.cluster.write(now, key, None);
                if has_status {
                    cx.cluster.write(now, status_key(name), None);
                }
                self.effects.push(Effect::Reply(
                    request,
                    Reply::WhenDurable(version, Answer::Deleted(version)),
                ));
            }
        }
    }

    fn answer(&mut self, request: Request, answer: Answer) {
        self.effects
            .push(Effect::Reply(request, Reply::Now(answer)));
    }
}
