//! Incident notices on the public status page (docs/internals/notices.md). Start at [`Notices::apply`].

mod notices;
mod replication;

use std::sync::Arc;

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};

pub use notices::{Change, Notices, OPEN_MAX, UPDATES_MAX};

/// The state of an incident. The discriminants are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Progress {
    #[default]
    Investigating = 0,
    Identified = 1,
    Monitoring = 2,
    Resolved = 3,
}

impl Progress {
    pub const ALL: [Self; 4] = [
        Self::Investigating,
        Self::Identified,
        Self::Monitoring,
        Self::Resolved,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Investigating => "investigating",
            Self::Identified => "identified",
            Self::Monitoring => "monitoring",
            Self::Resolved => "resolved",
        }
    }
}

/// How badly an incident affects its services, from the least. The discriminants are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// The notice is an announcement, and the checks alone decide the state.
    #[default]
    None = 0,
    Degraded = 1,
    PartialOutage = 2,
    Outage = 3,
}

impl Impact {
    pub const ALL: [Self; 4] = [
        Self::None,
        Self::Degraded,
        Self::PartialOutage,
        Self::Outage,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Degraded => "degraded",
            Self::PartialOutage => "partial_outage",
            Self::Outage => "outage",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Update {
    /// [`Self::FIRST`], or a random number.
    pub id: u64,
    /// The sort key of a notice's updates. The posting node picks a time later than every key it has seen.
    pub order: Wall,
    /// The time of posting, on the posting node's wall clock. Set by the node.
    pub at: Wall,
    /// The time of the last correction. Set by the node.
    pub corrected: Option<Wall>,
    pub progress: Progress,
    /// The message, as Markdown.
    pub text: Arc<str>,
    /// The author, who is not shown to the public.
    pub by: Arc<str>,
    /// The notice's new title; `None` keeps the current title.
    pub title: Option<Arc<str>>,
    /// The new list of affected services, by their public names; `None` keeps the current list.
    pub services: Option<Vec<Arc<str>>>,
    /// The new impact; `None` keeps the current one.
    pub impact: Option<Impact>,
    /// When the incident began; `None` keeps the current time.
    pub started: Option<Wall>,
    /// When the incident ended, in an update that is resolved; `None` keeps the current time.
    pub ended: Option<Wall>,
    /// The pages that show the notice; empty for the default page alone. The first update decides, and the
    /// node copies them to later ones.
    pub pages: Vec<Arc<str>>,
}

impl Update {
    pub const FIRST: u64 = 0;
    /// The ID of the empty update that marks a notice as deleted.
    const MARKER: u64 = u64::MAX;

    fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.field(1, |w| w.signed(self.order.0));
        w.field(2, |w| w.signed(self.at.0));
        w.field_number(3, self.progress as u64);
        w.field_bytes(4, self.text.as_bytes());
        w.field_bytes(5, self.by.as_bytes());

        if let Some(title) = &self.title {
            w.field_bytes(6, title.as_bytes());
        }
        if let Some(services) = &self.services {
            w.field(7, |w| services.iter().for_each(|s| w.bytes(s.as_bytes())));
        }
        for page in &self.pages {
            w.field_bytes(8, page.as_bytes());
        }
        for (tag, time) in [(9, self.corrected), (10, self.started), (11, self.ended)] {
            if let Some(at) = time {
                w.field(tag, |w| w.signed(at.0));
            }
        }
        if let Some(impact) = self.impact {
            w.field(12, |w| w.number(impact as u64));
        }
        w.finish()
    }

    pub(crate) fn decode(id: u64, bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut update = Self {
            id,
            ..Self::default()
        };

        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => update.order = Wall(field.signed()?),
                2 => update.at = Wall(field.signed()?),
                3 => {
                    let stored = field.number()?;
                    let known = Progress::ALL.into_iter().find(|p| *p as u64 == stored);
                    update.progress = known.unwrap_or_default();
                }
                4 => update.text = field.rest_text()?.into(),
                5 => update.by = field.rest_text()?.into(),
                6 => update.title = Some(field.rest_text()?.into()),
                7 => {
                    let services = update.services.insert(Vec::new());
                    while !field.is_empty() {
                        services.push(field.text()?.into());
                    }
                }
                8 => update.pages.push(field.rest_text()?.into()),
                9 => update.corrected = Some(Wall(field.signed()?)),
                10 => update.started = Some(Wall(field.signed()?)),
                11 => update.ended = Some(Wall(field.signed()?)),
                12 => {
                    let stored = field.number()?;
                    update.impact = Impact::ALL.into_iter().find(|it| *it as u64 == stored);
                }
                _ => {}
            }
        }
        Ok(update)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// A random UUID.
    pub id: Arc<str>,
    /// The updates, oldest first. There is always at least one.
    updates: Vec<Arc<Update>>,
}

impl Notice {
    #[must_use]
    pub fn updates(&self) -> &[Arc<Update>] {
        &self.updates
    }

    #[must_use]
    pub fn update(&self, id: u64) -> Option<&Update> {
        self.updates.iter().find(|u| u.id == id).map(|u| &**u)
    }

    #[must_use]
    pub fn latest(&self) -> &Update {
        self.updates.last().expect("there is at least one update")
    }

    #[must_use]
    pub fn is_open(&self) -> bool {
        self.latest().progress != Progress::Resolved
    }

    #[must_use]
    pub fn title(&self) -> &str {
        let mut updates = self.updates.iter().rev();
        updates.find_map(|u| u.title.as_deref()).unwrap_or_default()
    }

    #[must_use]
    pub fn services(&self) -> &[Arc<str>] {
        let mut updates = self.updates.iter().rev();
        updates
            .find_map(|u| u.services.as_deref())
            .unwrap_or_default()
    }

    /// When the current services were chosen, under the names that they had then.
    #[must_use]
    pub fn services_listed_at(&self) -> Wall {
        let update = self.updates.iter().rfind(|u| u.services.is_some());
        update.map_or(self.created(), |u| u.at)
    }

    #[must_use]
    pub fn impact(&self) -> Impact {
        self.updates
            .iter()
            .rev()
            .find_map(|u| u.impact)
            .unwrap_or_default()
    }

    #[must_use]
    pub fn worst_impact(&self) -> Impact {
        self.updates
            .iter()
            .filter_map(|u| u.impact)
            .max()
            .unwrap_or_default()
    }

    /// When the incident began: the last time that an update states, or else when the notice was posted. An
    /// incident that is said to have ended before that began no later.
    #[must_use]
    pub fn started(&self) -> Wall {
        let stated = self.updates.iter().rev().find_map(|u| u.started);
        stated
            .unwrap_or(self.created())
            .min(self.stated_end().unwrap_or(Wall(i64::MAX)))
    }

    /// When the incident ended, unless it is open: the last time that an update states, or else when it was resolved.
    #[must_use]
    pub fn ended(&self) -> Option<Wall> {
        self.stated_end().or_else(|| self.resolved())
    }

    /// An end from before the notice was reopened does not count.
    fn stated_end(&self) -> Option<Wall> {
        let updates = self.updates.iter().rev();
        updates
            .take_while(|u| u.progress == Progress::Resolved)
            .find_map(|u| u.ended)
    }

    /// The pages that show the notice; empty for the default page alone.
    #[must_use]
    pub fn pages(&self) -> &[Arc<str>] {
        &self.updates[0].pages
    }

    #[must_use]
    pub fn created(&self) -> Wall {
        self.updates[0].at
    }

    /// When the incident was resolved, unless it is open. A later post-mortem does not change this time.
    #[must_use]
    pub fn resolved(&self) -> Option<Wall> {
        let updates = self.updates.iter().rev();
        let trailing = updates.take_while(|u| u.progress == Progress::Resolved);
        trailing.last().map(|u| u.at)
    }

    /// The time of the notice's last update or correction. One millisecond is added per update after the first, so
    /// that the time also increases when a delayed update is sorted before the latest one.
    #[must_use]
    pub fn updated(&self) -> Wall {
        let later = i64::try_from(self.updates.len() - 1).unwrap_or(0);
        let corrections = self.updates.iter().filter_map(|u| u.corrected);
        let last = corrections.fold(self.latest().order, Wall::max);
        Wall(last.0.saturating_add(later))
    }

    fn is_deleted(&self) -> bool {
        self.update(Update::MARKER).is_some()
    }

    fn is_visible(&self) -> bool {
        self.update(Update::FIRST).is_some() && !self.is_deleted()
    }
}
