//! Validates, stores and deletes sinks, maintenance windows, status pages and settings.

use config::items::{node_of, parse};
use config::replicated::Resolved;
use config_reader::message;
use health::Answer;
use serde_json::Value;

use super::effects::{self, Filters};
use super::{Editor, pages, settings, sinks, titles, windows};
use crate::change_log;
use crate::error::{Error, ErrorKind};
use crate::items::{ItemKind, Section, store};

const LOGIN_WARNING: &str = "the login in 'url' is not used in links, because visitors would see it; remove it from this address";

#[derive(Clone, Debug)]
pub struct SavedItem {
    /// Whether the API had no item of that name.
    pub is_new: bool,
    /// What may not work as its author intends.
    pub warnings: Vec<String>,
}

/// An item that meets the rules of its kind.
struct Admitted {
    /// The settings to store.
    settings: Value,
    warnings: Vec<String>,
}

impl Editor {
    pub async fn put_item(
        &self,
        section: Section,
        name: &str,
        settings: Value,
    ) -> Result<SavedItem, Error> {
        let handle = self.handle();
        let by = self.by();
        section.reject_from_file(handle, name)?;

        let Admitted {
            mut settings,
            warnings,
        } = self.admit(section, name, settings).await?;
        settings.as_object_mut().and_then(|it| it.remove("name"));

        let stored = handle.items_owned();
        let others = stored
            .section(section.key)
            .filter(|(other, _)| ***other != *name);
        if others.count() >= section.limit {
            let Section { noun, limit, .. } = section;
            let detail =
                message!("too many {noun}s (limit: {limit})").with_advice("delete one first");
            return Err(Error::new(ErrorKind::Full, detail));
        }

        let answer = store(handle, section.key, name, Some((&settings, by))).await?;

        tracing::info!(
            event = "item_defined",
            section = section.key,
            name,
            by,
            "config item defined through the API"
        );
        change_log::item(handle, (section.key, name), (&stored, Some(&settings)), by).await;
        let is_new = matches!(answer, Answer::Created(_));
        Ok(SavedItem { is_new, warnings })
    }

    /// Like [`Self::put_item`], but also warns of the targets that an existing item's new filter loses or gains.
    pub async fn put_item_with_effect(
        &self,
        section: Section,
        name: &str,
        settings: Value,
    ) -> Result<SavedItem, Error> {
        let handle = self.handle();
        let before = Filters::stored(handle, section.key, name);
        let mut saved = self.put_item(section, name, settings).await?;

        if !saved.is_new {
            let after = Filters::stored(handle, section.key, name);
            let effect = effects::of_filters(handle, before, after).await;
            saved.warnings.extend(effect);
        }
        Ok(saved)
    }

    /// Applies the rules of the item's kind.
    async fn admit(
        &self,
        section: Section,
        name: &str,
        mut settings: Value,
    ) -> Result<Admitted, Error> {
        let handle = self.handle();
        titles::resolve_settings(&handle.view(), section.key, &mut settings);

        let mut warnings = Vec::new();
        match section.kind {
            ItemKind::Sink => {
                let (sink, with_secrets) = sinks::admit(handle, name, &settings).await?;
                settings = with_secrets;
                warnings.extend(sink.warnings());
            }
            ItemKind::Settings => settings = settings::admit(handle, &settings)?,
            ItemKind::Window => {
                if let Resolved::Window(window) = resolve(section, name, &settings)? {
                    windows::admit(&window, handle.clock().wall())?;
                    windows::make_room(handle, &window, section.limit).await?;
                }
            }
            ItemKind::Page => {
                pages::restore_password(handle, (section.key, name), &mut settings);
                if let Resolved::Page(page) = resolve(section, name, &settings)? {
                    pages::admit(handle, &self.author, &page)?;
                    warnings.extend(
                        page.url_with_login
                            .as_ref()
                            .map(|_| LOGIN_WARNING.to_owned()),
                    );
                    titles::resolve_services(&handle.view(), &page, &mut settings);
                }
            }
        }
        Ok(Admitted { settings, warnings })
    }

    /// Deletes an item that was created through the API, also if a config file overrides it.
    pub async fn delete_item(&self, section: Section, name: &str) -> Result<(), Error> {
        let handle = self.handle();
        let by = self.by();
        let stored = handle.items_owned();
        if store(handle, section.key, name, None).await? == Answer::NotFound {
            section.reject_from_file(handle, name)?;
            return Err(section.not_found(name));
        }

        tracing::info!(
            event = "item_removed",
            section = section.key,
            name,
            by,
            "config item removed through the API"
        );
        change_log::item(handle, (section.key, name), (&stored, None), by).await;
        Ok(())
    }
}

fn resolve(section: Section, name: &str, settings: &Value) -> Result<Resolved, Error> {
    parse(section.key, name, node_of(settings)).map_err(Error::refused)
}
