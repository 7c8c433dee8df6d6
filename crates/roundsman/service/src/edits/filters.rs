//! Changes filters and ticks together, so that an edit detaches no target from a sink, window, silence or page.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::{NodeHandle, found_by};
use config_reader::{escape, message};
use health::alerting::Matcher;
use health::{Definition, Row, Source, View};
use notify::config::listed_values;
use serde_json::Value;
use tokio::task::JoinSet;

use super::effects::{Filter, Kind, Offer, Review};
use super::{Editor, silences};
use crate::error::Error;
use crate::format::some_names;
use crate::items::submission;
use crate::targets::routing::Routing;

/// The most targets that one edit of a sink ticks.
const TICKS_MAX: usize = 1_000;

/// How many of the targets of an edit have been written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// The edit has failed.
    None,
    /// Some targets have the old values and some the new ones.
    Some,
    /// The edit is complete.
    All,
}

/// What a sink's targets need in order to keep it once its filter selects nothing.
#[derive(Debug, Default)]
pub struct Ticks {
    /// The definitions with the new tick.
    ticked: Vec<Definition>,
    /// The titles of the targets that cannot be ticked, by the reason.
    left: BTreeMap<Obstacle, Vec<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    ReadOnly,
    /// A tick would also bring the alerts that the filter's `alertname` keeps away.
    OtherAlerts,
    TooMany,
}

impl Ticks {
    /// The ticks for the targets that the present filter of the sink `name` selects. This visits every target.
    pub async fn of(handle: &NodeHandle, name: &str) -> Self {
        let routing = Routing::of(handle);
        let sink = routing.sinks().iter().find(|sink| &*sink.name == name);
        let Some(sink) = sink.filter(|sink| !sink.matches_none) else {
            return Self::default();
        };

        let name = Arc::clone(&sink.name);
        let filter = Filter::of_sink(sink);
        let view = handle.view_owned();
        let ticks = tokio::task::spawn_blocking(move || Self::find(&view, &filter, &name));
        ticks.await.expect("a comparison does not panic")
    }

    fn find(view: &View, filter: &Filter, sink: &Arc<str>) -> Self {
        let mut ticks = Self::default();
        let mut editable = Vec::new();
        for row in view.rows(None) {
            let target = row.definition();
            if target.notify().contains(sink) || !filter.selects(&target) {
                continue;
            }

            if row.source == Source::File || found_by(&target).is_some() {
                ticks.leave(row, Obstacle::ReadOnly);
            } else if filter.alert_names().next().is_some() {
                ticks.leave(row, Obstacle::OtherAlerts);
            } else {
                editable.push(row);
            }
        }

        let are_too_many = editable.len() > TICKS_MAX;
        for row in editable {
            if are_too_many {
                ticks.leave(row, Obstacle::TooMany);
                continue;
            }

            let target = row.definition();
            let sinks = target.notify().iter().chain([sink]).cloned();
            ticks
                .ticked
                .push(Definition::clone(&target).with_notify(sinks));
        }
        ticks
    }

    fn leave(&mut self, row: &Row, obstacle: Obstacle) {
        let titles = self.left.entry(obstacle).or_default();
        titles.push(row.title().to_owned());
    }

    /// Names the targets that the sink `name` loses, because they cannot be ticked.
    #[must_use]
    pub fn review(&self, name: &str) -> Review {
        let warnings = self.left.iter().map(|(obstacle, titles)| {
            let why = match obstacle {
                Obstacle::ReadOnly => format!(
                    "Targets of a config file or of discovery cannot be ticked here, so add '{name}' to 'notify' there"
                ),
                Obstacle::OtherAlerts => {
                    "A tick would bring all alerts, not only those that the filter selects; if you want that, tick them with Change".to_owned()
                }
                Obstacle::TooMany => format!(
                    "At most {TICKS_MAX} targets are ticked at once, so tick them with Change first"
                ),
            };

            let names = some_names(titles);
            format!("the notification '{name}' no longer receives the alerts of {names}. {why}")
        });

        Review {
            warnings: warnings.collect(),
            offers: Vec::new(),
        }
    }
}

impl Editor {
    /// Writes the ticks. Call this before the sink's filter is removed.
    pub async fn tick(&self, ticks: Ticks) -> Result<(), Error> {
        let mut writes = JoinSet::new();
        for target in ticks.ticked {
            let editor = self.clone();
            let write = async move { editor.define_target(target).await };
            writes.spawn(submission::inherit(write));
        }

        let mut results = writes.join_all().await.into_iter();
        results.try_for_each(|result| result.map(drop))
    }

    /// Lets filters select both the old and the new values. Call this before the targets are written, so that
    /// there is no moment in which a target lacks its maintenance window or its place on a page.
    pub async fn begin_updates(&self, offers: &[Offer]) -> Result<(), Error> {
        for (done, offer) in offers.iter().enumerate() {
            if let Err(error) = self.set_matchers(&offer.filter, &offer.widened).await {
                self.end_updates(&offers[..done], Written::None).await?;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Drops the values that no longer apply, after the targets have been written.
    pub async fn end_updates(&self, offers: &[Offer], written: Written) -> Result<(), Error> {
        for offer in offers {
            let matchers = match written {
                Written::None => offer.filter.matchers.as_deref().unwrap_or_default(),
                Written::Some => &offer.widened,
                Written::All => &offer.updated,
            };
            if *matchers != *offer.widened {
                self.set_matchers(&offer.filter, matchers).await?;
            }
        }
        Ok(())
    }

    async fn set_matchers(&self, filter: &Filter, matchers: &[Matcher]) -> Result<(), Error> {
        if let Kind::Silence(silence) = &filter.kind {
            return silences::set_matchers(self.handle(), &silence.id, matchers).await;
        }

        let gone =
            || Error::conflict(message!("{filter} no longer exists").with_advice("try again"));
        let (section, name) = filter.item().ok_or_else(gone)?;
        let stored = self.handle().items().get(section.key, name).cloned();
        let mut settings = stored.ok_or_else(gone)?.settings.clone();

        let labels = matchers.iter().map(|it| (&*it.name, values_of(it)));
        settings["match"] = labels.collect();
        self.put_item(section, name, settings).await.map(drop)
    }
}

/// The values of a matcher, as `match` has them.
fn values_of(matcher: &Matcher) -> Value {
    let text = |value: &String| Value::from(escape(value));
    match &listed_values(matcher)[..] {
        [only] => text(only),
        several => several.iter().map(text).collect(),
    }
}
