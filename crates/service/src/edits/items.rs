//! Validates, stores and deletes items.

use agent::handle::NodeHandle;
use config::items::{node_of, parse};
use config::shared::{ALERTS, Resolved, STATUS_PAGE, STATUS_PAGES};
use health::Answer;
use serde_json::Value;

use super::{pages, settings, sinks, titles, windows};
use crate::change_log;
use crate::compat::reject_older_members;
use crate::error::{Error, ErrorKind};
use crate::items::{SETTINGS, Section, store};

impl Section {
    /// Validates and stores an item. Returns whether it is new. The caller must hold [`Service::editing`].
    pub async fn put(
        self,
        handle: &NodeHandle,
        name: &str,
        mut settings: Value,
        by: &str,
    ) -> Result<bool, Error> {
        self.reject_from_file(handle, name)?;
        reject_older_members(handle, self.noun)?;
        titles::resolve_settings(&handle.view.load(), self.key, &mut settings);
        if [STATUS_PAGE, STATUS_PAGES].contains(&self.key) {
            pages::restore_password(handle, (self.key, name), &mut settings);
        }
        if self.key == ALERTS {
            (_, settings) = sinks::validate(handle, name, &settings).await?;
        } else if self.key == SETTINGS.key {
            settings = settings::validate(handle, &settings)?;
        } else {
            let resolved = parse(self.key, name, node_of(&settings)).map_err(|errors| {
                Error::refused(errors.into_iter().map(|error| error.message).collect())
            })?;
            match &resolved {
                Resolved::Window(window) => windows::admit(handle, window, self.limit).await?,
                Resolved::Page(page) => {
                    pages::admit(handle, page)?;
                    titles::resolve_services(&handle.view.load(), page, &mut settings);
                }
                Resolved::Sink(_) | Resolved::List(_) => {}
            }
        }
        settings.as_object_mut().and_then(|it| it.remove("name"));
        let stored = handle.items.load_full();
        let others = stored.section(self.key).filter(|it| **it.0 != *name);
        if others.count() >= self.limit {
            let (noun, limit) = (self.noun, self.limit);
            let detail = format!("too many {noun}s (limit: {limit}); delete one first");
            return Err(Error::new(ErrorKind::Full, detail));
        }
        let answer = store(handle, self.key, name, Some((&settings, by))).await?;
        tracing::info!(
            target: "roundsman_agent::web::api::items", event = "item_defined",
            section = self.key,
            name,
            by,
            "config item defined through the API"
        );
        change_log::item(handle, (self.key, name), (&stored, Some(&settings)), by).await;
        Ok(matches!(answer, Answer::Created(_)))
    }

    /// Deletes an item that was created through the API, also if a config file overrides it.
    pub async fn delete(self, handle: &NodeHandle, name: &str, by: &str) -> Result<(), Error> {
        let stored = handle.items.load_full();
        if store(handle, self.key, name, None).await? == Answer::NotFound {
            self.reject_from_file(handle, name)?;
            return Err(self.not_found(name));
        }
        tracing::info!(
            target: "roundsman_agent::web::api::items", event = "item_removed",
            section = self.key,
            name,
            by,
            "config item removed through the API"
        );
        change_log::item(handle, (self.key, name), (&stored, None), by).await;
        Ok(())
    }
}
