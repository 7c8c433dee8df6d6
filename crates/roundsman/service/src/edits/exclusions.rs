//! Marks an outage as "do not count", and counts it again.

use api::Incident;
use config_reader::{message, term};
use serde_json::{Value, json};

use super::Editor;
use crate::change_log;
use crate::error::{Error, ErrorKind};
use crate::incidents::exclusions::{downtime, stored};
use crate::incidents::notes::key;
use crate::items::records::{EXCLUSIONS, Exclusion};

/// In characters.
const REASON_MAX: usize = 200;

impl Editor {
    /// Leaves an outage out of all figures of uptime, or changes the reason for that.
    pub async fn exclude(&self, incident: &Incident, reason: &str) -> Result<(), Error> {
        let handle = self.handle();
        let reason = reason.trim();
        if !(1..=REASON_MAX).contains(&reason.chars().count()) || reason.contains(char::is_control)
        {
            return Err(Error::refused(vec![message!(
                "{} must be one line of 1 to {REASON_MAX} characters",
                term::key("reason")
            )]));
        }

        let span = downtime(incident).ok_or_else(|| {
            Error::conflict(
                message!("this incident is no downtime")
                    .with_advice("only the outage of a whole target counts"),
            )
        })?;
        if incident.ended_at.is_none() {
            return Err(Error::conflict(
                message!("this outage has not ended")
                    .with_advice("correct or pause the target first"),
            ));
        }

        self.delete_expired().await?;
        let items = handle.items_owned();
        let old = stored(&items, incident).pop();
        if old.is_none() && EXCLUSIONS.items(&items).count() >= EXCLUSIONS.limit {
            let limit = EXCLUSIONS.limit;
            let detail = message!("too many outages are excluded (limit: {limit})")
                .with_advice("count some of them again");
            return Err(Error::new(ErrorKind::Full, detail));
        }

        let name = old
            .as_ref()
            .map_or_else(|| key(incident, 0), |(name, ..)| name.to_string());
        let exclusion = Exclusion {
            target: incident.target.clone(),
            from: span.from,
            until: span.until,
            reason: reason.to_owned(),
        };
        EXCLUSIONS.put(handle, &name, exclusion, self.by()).await?;

        let old = old.map(|(.., exclusion)| exclusion.reason);
        self.log(incident, old.as_deref(), Some(reason)).await;
        Ok(())
    }

    /// Counts an excluded outage again. It is no error if the outage already counts.
    pub async fn count_again(&self, incident: &Incident) -> Result<(), Error> {
        let items = self.handle().items_owned();
        for (name, _, exclusion) in stored(&items, incident) {
            EXCLUSIONS.delete(self.handle(), name).await?;
            self.log(incident, Some(&exclusion.reason), None).await;
        }
        Ok(())
    }

    async fn delete_expired(&self) -> Result<(), Error> {
        let handle = self.handle();
        let items = handle.items_owned();
        let Some(kept_from) = handle.history().totals().expired_before else {
            return Ok(());
        };
        for (name, item) in EXCLUSIONS.items(&items) {
            if EXCLUSIONS
                .read(item)
                .is_some_and(|it| it.until < kept_from.0)
            {
                EXCLUSIONS.delete(handle, name).await?;
            }
        }
        Ok(())
    }

    async fn log(&self, incident: &Incident, old: Option<&str>, new: Option<&str>) {
        let by = self.by();
        let target = incident.target.as_str();
        let began_at = &*incident.began_at;
        match new {
            Some(reason) => tracing::info!(
                event = "outage_excluded",
                target,
                began_at,
                reason,
                by,
                "an outage no longer counts"
            ),
            None => tracing::info!(
                event = "outage_counted",
                target,
                began_at,
                by,
                "an outage counts again"
            ),
        }

        let values = |reason: &str| -> Value { json!({ "began_at": began_at, "reason": reason }) };
        let subject = (change_log::EXCLUSIONS, target, incident.title.as_deref());
        change_log::event(
            self.handle(),
            subject,
            [old.map(values), new.map(values)],
            by,
        )
        .await;
    }
}
