//! The settings of a sink that decide how its notifications read.

use jiff::tz::TimeZone;

use crate::template::Template;

/// The time zone and the templates of a sink.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Style {
    pub(crate) zone: TimeZone,
    pub(crate) title: Option<String>,
    pub(crate) body: Option<String>,
}

impl Style {
    pub(crate) const fn new(zone: TimeZone) -> Self {
        Self {
            zone,
            title: None,
            body: None,
        }
    }

    pub(crate) fn without_templates(&self) -> Self {
        Self::new(self.zone.clone())
    }

    pub(crate) const fn has_templates(&self) -> bool {
        self.title.is_some() || self.body.is_some()
    }

    pub(crate) fn templates(&self) -> impl Iterator<Item = Template> {
        let sources = self.title.iter().chain(&self.body);
        sources.cloned().map(Template::Text)
    }
}
