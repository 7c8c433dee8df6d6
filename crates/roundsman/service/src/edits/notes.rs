//! Writes the internal notes of incidents.

use std::cmp::Reverse;

use api::Incident;
use config_reader::message;
use health::text::thousands;

use super::Editor;
use crate::error::{Error, ErrorKind};
use crate::incidents::notes::{key, stored};
use crate::items::records::{NOTES, Note};

const CHARACTERS_MAX: usize = 2_000;

impl Editor {
    /// Sets the note of an incident, or removes it if `text` is empty.
    pub async fn set_note(&self, incident: &Incident, text: &str) -> Result<(), Error> {
        let handle = self.handle();
        let by = self.by();
        let items = handle.items_owned();

        let text = text.trim();
        if text.chars().count() > CHARACTERS_MAX {
            let limit = thousands(CHARACTERS_MAX);
            let detail = message!("the note is too long (limit: {limit} characters)")
                .with_advice("shorten it");
            return Err(Error::new(ErrorKind::Invalid, detail));
        }

        let own = stored(&items, incident);
        if text.is_empty() {
            for (name, _) in own {
                NOTES.delete(handle, name).await?;
            }
            return Ok(());
        }

        let key = own
            .first()
            .map_or_else(|| key(incident, 0), |it| it.0.to_string());
        let mut others = Vec::from_iter(NOTES.items(&items).filter(|it| **it.0 != *key));
        others.sort_by_key(|it| Reverse(it.1.at));
        for (name, _) in others.into_iter().skip(NOTES.limit - 1) {
            NOTES.delete(handle, name).await?;
        }

        let text = text.to_owned();
        NOTES.put(handle, &key, Note { text }, by).await
    }
}
