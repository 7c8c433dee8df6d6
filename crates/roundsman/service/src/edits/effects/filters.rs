//! Everything that selects targets by name, title, group or label, in one form.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Wall;
use config::replicated::Resolved;
use config::status_page::{LABEL, StatusPage};
use health::alerting::{self, Matcher, Patterns, Quieting, Silence, Sink};
use health::{Definition, Pause, Selector};
use notify::MaintenanceWindow;

use crate::items::{NAMED_PAGES, PAGE, PAGES, SINKS, Section, WINDOWS};
use crate::targets::pauses::describe_one;
use crate::targets::routing::Routing;

const ALERT_NAME: &str = "alertname";

/// What a filter belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Sink,
    Window,
    Silence(Arc<Silence>),
    Pause(BTreeMap<Arc<str>, Arc<str>>, Arc<Pause>),
    Page(Arc<StatusPage>),
}

/// Which alerts of a target a filter selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    None,
    /// A matcher on `alertname` accepts some warnings, but no outage.
    Warnings,
    /// Outages, and normally all other alerts.
    All,
}

/// The rule by which one sink, window, silence, pause or status page selects targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    pub(crate) kind: Kind,
    /// Unique among the filters of one kind.
    name: Arc<str>,
    /// `None` if it has no matchers, so that only the rule of its kind applies.
    pub(crate) matchers: Option<Box<[Matcher]>>,
}

impl Filter {
    pub(crate) fn of_sink(sink: &Sink) -> Self {
        Self {
            kind: Kind::Sink,
            name: Arc::clone(&sink.name),
            matchers: (!sink.matches_none).then(|| sink.of.clone()),
        }
    }

    /// `None` if the window is over.
    fn of_window(window: &MaintenanceWindow, now: Wall) -> Option<Self> {
        window.why_over(now).is_none().then(|| Self {
            kind: Kind::Window,
            name: Arc::clone(&window.name),
            matchers: Some(window.of.clone()),
        })
    }

    /// `None` if the silence is over, or is an acknowledgement, which follows its target.
    fn of_silence(silence: &Arc<Silence>, now: Wall) -> Option<Self> {
        (silence.kind == Quieting::Silence && now < silence.until).then(|| Self {
            kind: Kind::Silence(Arc::clone(silence)),
            name: Arc::clone(&silence.id),
            matchers: Some(silence.of.clone()),
        })
    }

    /// `None` for the pause of one target, which follows that target.
    fn of_pause(selector: &Selector, pause: &Arc<Pause>) -> Option<Self> {
        let Selector::Labels(labels) = selector else {
            return None;
        };

        Some(Self {
            kind: Kind::Pause(labels.clone(), Arc::clone(pause)),
            name: describe_one(selector).into(),
            matchers: None,
        })
    }

    fn of_page(page: &StatusPage) -> Self {
        let selection = page.selection.as_ref();
        // A new title or logo is no change of the filter.
        let listing = StatusPage {
            name: page.name.clone(),
            targets: page.targets.clone(),
            ..StatusPage::default()
        };

        Self {
            kind: Kind::Page(Arc::new(listing)),
            name: page.id().into(),
            matchers: selection.map(|selection| selection.matchers().into()),
        }
    }

    /// `None` if the item selects no targets, such as a channel for customers.
    pub(super) fn of_item(item: &Resolved, now: Wall) -> Option<Self> {
        match item {
            Resolved::Sink(config) => {
                let has_alerts = config.sink.subscriptions.has_alerts();
                has_alerts.then(|| Self::of_sink(&config.sink))
            }
            Resolved::Window(window) => Self::of_window(window, now),
            Resolved::Page(page) => Some(Self::of_page(page)),
            Resolved::List(_) => None,
        }
    }

    pub(crate) fn selects(&self, target: &Definition) -> bool {
        let label = |name: &str| {
            let mut labels = target.labels.iter();
            labels.find_map(|(key, value)| (**key == *name).then_some(&**value))
        };

        let is_selected = match &self.kind {
            Kind::Sink => target.notify().contains(&self.name),
            Kind::Window | Kind::Silence(_) => false,
            Kind::Pause(labels, pause) => {
                let has = |(key, value): (&Arc<str>, &Arc<str>)| {
                    label(key) == Some(value)
                        || &**key == "group" && target.group.as_ref() == Some(value)
                };
                labels.iter().all(has) && !pause.except.contains(&target.name)
            }
            Kind::Page(page) => {
                let names = (&*target.name, target.title());
                page.public_name(names, label(LABEL)).is_some()
            }
        };

        let mut matchers = self.matchers.iter().flatten();
        is_selected || self.matchers.is_some() && matchers.all(|it| accepts(it, target))
    }

    pub(crate) fn reach(&self, target: &Definition) -> Reach {
        if !self.selects(target) {
            return Reach::None;
        }

        let patterns = Patterns(notify::pattern_matches);
        let is_ticked = self
            .sink()
            .is_some_and(|sink| target.notify().contains(sink));
        let mut alert_names = self.alert_names();
        if is_ticked || alert_names.all(|it| it.selects(target, alerting::Kind::Outage, patterns)) {
            Reach::All
        } else {
            Reach::Warnings
        }
    }

    /// The matchers that select kinds of alerts instead of targets.
    pub(crate) fn alert_names(&self) -> impl Iterator<Item = &Matcher> {
        let matchers = self.matchers.iter().flatten();
        matchers.filter(|matcher| &*matcher.name == ALERT_NAME)
    }

    /// The name of the sink, if the filter belongs to one.
    pub(super) fn sink(&self) -> Option<&Arc<str>> {
        (self.kind == Kind::Sink).then_some(&self.name)
    }

    /// The section and the name of the item that has this filter; `None` for a silence or a pause.
    pub(crate) fn item(&self) -> Option<(Section, &str)> {
        match &self.kind {
            Kind::Sink => Some((SINKS, &self.name)),
            Kind::Window => Some((WINDOWS, &self.name)),
            Kind::Page(page) if page.name.is_none() => Some((PAGES, PAGE)),
            Kind::Page(_) => Some((NAMED_PAGES, &self.name)),
            Kind::Silence(_) | Kind::Pause(..) => None,
        }
    }

    /// Whether the node can change the matchers, because they do not come from a config file.
    pub(super) fn is_stored(&self, handle: &NodeHandle) -> bool {
        let is_from_api = |(section, name): (Section, &str)| {
            let item = section.get(handle, name);
            item.is_ok_and(|item| item.source == "api")
        };

        self.matchers.is_some() && self.item().is_none_or(is_from_api)
    }

    /// What the filter's owner does to the targets that it selects.
    pub(super) const fn verb(&self) -> &'static str {
        match self.kind {
            Kind::Sink => "receives the alerts of",
            Kind::Window | Kind::Silence(_) | Kind::Pause(..) => "covers",
            Kind::Page(_) => "shows",
        }
    }

    fn has_same_owner(&self, other: &Self) -> bool {
        let kinds = [self, other].map(|filter| std::mem::discriminant(&filter.kind));

        kinds[0] == kinds[1] && self.name == other.name
    }
}

/// Names the owner of the filter, as in "the notification 'pager'".
impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match &self.kind {
            Kind::Sink => write!(f, "the notification '{name}'"),
            Kind::Window => write!(f, "the maintenance window '{name}'"),
            Kind::Silence(silence) => write!(f, "the silence '{}'", silence.title()),
            Kind::Pause(..) => write!(f, "the pause of {name}"),
            Kind::Page(_) => write!(f, "the status page '{name}'"),
        }
    }
}

/// Whether a matcher accepts any kind of alert that the target can have.
pub(super) fn accepts(matcher: &Matcher, target: &Definition) -> bool {
    let patterns = Patterns(notify::pattern_matches);
    if &*matcher.name != ALERT_NAME {
        return matcher.selects(target, alerting::Kind::Outage, patterns);
    }

    let mut kinds = alerting::Kind::ALL.iter().filter(|kind| !kind.is_fault());
    kinds.any(|kind| matcher.selects(target, *kind, patterns))
}

/// The accepted values, unless the matcher is a negation or a real pattern.
pub fn accepted_values(matcher: &Matcher) -> Option<Vec<String>> {
    let values = notify::config::listed_values(matcher);
    let mut characters = matcher.value.chars();
    while let Some(character) = characters.next().filter(|_| matcher.is_regex) {
        match character {
            '\\' if characters.next()?.is_ascii_punctuation() => {}
            '\\' | '.' | '*' | '+' | '?' | '(' | '[' | '{' | '^' | '$' => return None,
            _ => {}
        }
    }
    matcher.is_equal.then_some(values)
}

/// A set of filters with different owners.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filters(Vec<Filter>);

impl Filters {
    pub(crate) fn of(handle: &NodeHandle) -> Self {
        let now = handle.clock().wall();
        let mut all = Vec::from_iter(Routing::of(handle).sinks().iter().map(Filter::of_sink));

        let windows = handle.applied().windows();
        all.extend(windows.iter().filter_map(|it| Filter::of_window(it, now)));

        let alert_status = handle.alert_status();
        let silences = alert_status.quiet.silences.values();
        all.extend(silences.filter_map(|silence| Filter::of_silence(silence, now)));

        let view = handle.view();
        let pauses = view.pauses().iter();
        all.extend(pauses.filter_map(|(selector, pause)| Filter::of_pause(selector, pause)));

        all.extend(handle.pages().iter().map(|page| Filter::of_page(page)));
        Self(all)
    }

    /// The filter of the item that the API has stored under this name, if there is one.
    pub(crate) fn stored(handle: &NodeHandle, section: &str, name: &str) -> Self {
        let items = handle.items();
        let item = items.get(section, name);
        let resolved = item.and_then(|item| item.resolved.as_ref()?.as_ref().ok());
        let filter = resolved.and_then(|item| Filter::of_item(item, handle.clock().wall()));

        Self(Vec::from_iter(filter))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Filter> {
        self.0.iter()
    }

    /// The filter that has the same owner as `filter`.
    pub(super) fn find(&self, filter: &Filter) -> Option<&Filter> {
        self.iter().find(|other| other.has_same_owner(filter))
    }

    /// Puts `new` in the place of an item's filter.
    pub(super) fn replace(&mut self, section: &str, name: &str, new: impl Iterator<Item = Filter>) {
        self.0.retain(|filter| {
            let item = filter.item();
            item.is_none_or(|(own_section, own_name)| {
                (own_section.key, own_name) != (section, name)
            })
        });
        self.0.extend(new);
    }
}
