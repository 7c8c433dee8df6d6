//! Adds status pages that publish only the targets that an import adds, and take no address that is in use.

use std::collections::HashSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use config::replicated::Resolved;
use config::status_page::{GROUP_LABEL, LABEL, StatusPage};
use config_reader::Diagnostic;
use health::Definition;

use super::{Item, Outcome, Run};
use crate::edits::pages;
use crate::items::{NAMED_PAGES, PAGES};
use crate::published::public_name;

/// The name of an imported default page, if labels already publish targets at `/status`.
const MOVED: &str = "imported";

impl Run {
    /// Keeps an imported default page, and the labels that belong to it, off the node's own.
    pub(super) fn place_pages(&mut self, mut items: Vec<Item>) -> Vec<Item> {
        let default = items.iter_mut().find(|it| it.section.key == PAGES.key);
        let Some(default) = default.filter(|item| item.is_confined) else {
            return items;
        };

        let bare = StatusPage::default();
        if PAGES.get(&self.handle, &default.name).is_err() {
            let view = self.handle.view_owned();
            if view.rows(None).all(|row| public_name(&bare, row).is_none()) {
                return items;
            }
            default.section = NAMED_PAGES;
            default.rename(MOVED);
            self.outcomes.name(default.at, MOVED);
        }

        let mut labelled = Vec::new();
        for target in self
            .new
            .iter_mut()
            .filter(|it| shown_as(&bare, &it.definition).is_some())
        {
            let labels = target
                .definition
                .labels
                .iter()
                .filter(|(name, _)| ![LABEL, GROUP_LABEL].contains(&&**name));
            target.definition.labels = labels.cloned().collect();
            labelled.push(target.at);
        }
        self.outcomes.warn_about(labelled, unpublished(&bare));
        items
    }

    pub(super) async fn add_pages(&mut self, items: Vec<Item>) {
        let mut added = Vec::new();
        for item in items {
            let at = item.at;
            let outcome = self.add_page(item, &mut added).await;
            self.outcomes.settle(at, outcome);
        }
    }

    async fn add_page(
        &mut self,
        mut item: Item,
        added: &mut Vec<StatusPage>,
    ) -> Result<Outcome, Diagnostic> {
        let Resolved::Page(source) = item.parse()? else {
            unreachable!("the sections have only pages")
        };
        let is_added = added.iter().any(|it| it.name == source.name);
        if !is_added && let Some(current) = current_page(&self.handle, &item) {
            return Ok(self.compare_page(&source, &current));
        }

        let mut page = StatusPage::clone(&source);
        if item.is_confined {
            self.narrow(&mut page);
            self.compare_publication(&source, &page);
            let was_empty = source.targets.is_empty() && source.selection.is_none();
            if !was_empty
                && self
                    .new
                    .iter()
                    .all(|it| shown_as(&page, &it.definition).is_none())
            {
                return Ok(Outcome::Skipped(
                    "the page shows no target that this import adds",
                ));
            }
            self.drop_risky_host(&mut page);
        }

        if let Some(error) = added.iter().find_map(|it| page.collision(it)) {
            return Err(error.into());
        }

        // In a preview, the node does not have the sinks of the request.
        let own_sinks = Vec::from_iter(
            page.notify
                .extract_if(.., |it| self.sink_names.contains_key(&**it)),
        );
        pages::admit(&self.handle, &self.author, &page)?;
        page.notify.extend(
            own_sinks
                .iter()
                .filter_map(|it| self.sink_names[&**it].clone()),
        );

        let changed = page.to_json();
        for key in ["targets", "groups", "match", "host", "notify"] {
            match changed.get(key) {
                Some(value) => item.settings[key] = value.clone(),
                None => item.remove(key),
            }
        }
        item.parse()?;
        self.put(&item).await?;

        if self.outcomes.result.items[item.at].saved_as.is_some() {
            self.outcomes.warn(format!(
                "the status page is imported at {}, because /status already shows other targets",
                page.path
            ));
        }
        added.push(page);
        Ok(Outcome::Added)
    }

    /// Removes all but the new targets from `page`.
    fn narrow(&self, page: &mut StatusPage) {
        let new = || self.new.iter().map(|it| &it.definition);
        let names: HashSet<&str> = new().flat_map(|it| [&*it.name, it.title()]).collect();
        page.targets.retain(|name, _| names.contains(&**name));

        let view = self.handle.view_owned();
        let mut others = view.rows(None).filter(|row| !names.contains(row.name()));
        if let Some(selection) = page
            .selection
            .take_if(|it| others.any(|row| it.selects(&row.definition())))
        {
            for target in new().filter(|it| selection.selects(it)) {
                page.targets.entry(Arc::clone(&target.name)).or_default();
            }
        }

        let shown: HashSet<String> = new()
            .filter_map(|it| shown_as(page, it))
            .map(str::to_owned)
            .collect();
        page.groups.retain_mut(|(_, services)| {
            let was_empty = services.is_empty();
            services.retain(|it| shown.contains(&**it) || names.contains(&**it));
            was_empty || !services.is_empty()
        });
    }

    fn compare_page(&mut self, source: &StatusPage, current: &StatusPage) -> Outcome {
        self.compare_publication(source, current);
        let missing = self.new.iter().filter(|it| {
            shown_as(source, &it.definition).is_some()
                && shown_as(current, &it.definition).is_none()
        });
        self.outcomes
            .warn_about(missing.map(|it| it.at), unpublished(current));
        if source.title == current.title
            && source.description == current.description
            && source.footer == current.footer
        {
            Outcome::Exists
        } else {
            Outcome::Skipped("a status page with other settings is already at this address")
        }
    }

    fn compare_publication(&mut self, source: &StatusPage, actual: &StatusPage) {
        let differing = self.existing.iter().filter(|it| {
            shown_as(source, &it.source.definition).is_some()
                != shown_as(actual, &it.current).is_some()
        });
        self.outcomes.warn_about(
            differing.map(|it| it.source.at),
            format!("these targets already exist, and the file publishes them differently at {}; they stay as they are", actual.path),
        );
    }

    /// Other tools serve everything at a page's domain, whereas a node serves only the page there.
    fn drop_risky_host(&mut self, page: &mut StatusPage) {
        let Some(host) = page.host.clone() else {
            return;
        };

        let view = self.handle.view_owned();
        let new = self.new.iter().map(|it| it.definition.probe.tag());
        let mut tags = new.chain(view.rows(None).map(health::Row::probe_tag));
        let own = self.author.host.as_deref().filter(|it| is_domain(it));
        let is_api_url = page
            .displacement(self.handle.url().as_deref(), &StatusPage::default())
            .is_some();
        let risk = if tags.any(|tag| probes::kind_of(tag) == "push") {
            "push URLs"
        } else if is_api_url || own.is_none_or(|it| page.has_host(it)) {
            "the web UI"
        } else {
            return;
        };

        page.host = None;
        self.outcomes.warn(format!(
            "the domain '{host}' of the status page at {} is not imported, because {risk} would not \
             work there; if only the page uses it, set it as the page's host",
            page.path
        ));
    }
}

/// An IP address or a name such as `localhost` does not show which domain the author uses otherwise.
fn is_domain(authority: &str) -> bool {
    let url = url::Url::parse(&format!("http://{authority}")).ok();
    let domain = url.as_ref().and_then(url::Url::domain);
    domain.is_some_and(|it| it.contains('.') && !it.split('.').any(|label| label == "localhost"))
}

fn unpublished(page: &StatusPage) -> String {
    format!(
        "the status page at {} already exists, so these targets are not added to it; edit the page to publish them",
        page.path
    )
}

fn shown_as<'a>(page: &'a StatusPage, target: &'a Definition) -> Option<&'a str> {
    let label = target
        .labels
        .iter()
        .find(|(name, _)| &**name == LABEL)
        .map(|(_, value)| &**value);
    page.public_name((&target.name, target.title()), label)
        .or_else(|| {
            page.selection
                .as_ref()?
                .selects(target)
                .then(|| target.title())
        })
}

fn current_page(handle: &NodeHandle, item: &Item) -> Option<Arc<StatusPage>> {
    let listed = item.section.get(handle, &item.name).ok()?;
    if listed.source == "api"
        && let Some(stored) = handle.items().get(item.section.key, &item.name)
        && let Some(Ok(Resolved::Page(page))) = &stored.resolved
    {
        return Some(Arc::clone(page));
    }
    if item.section.key == PAGES.key {
        return Some(handle.status_page_owned());
    }
    let found = handle
        .named_pages()
        .iter()
        .find(|it| it.id() == item.name)
        .cloned();
    Some(
        found.unwrap_or_else(|| {
            Arc::new(StatusPage::unavailable(&item.name, &listed.settings.into()))
        }),
    )
}
