//! Adds many items at once, for `POST /v1/import` and the upload in the web UI.
//!
//! Only `pending` changes an existing item, so an import can be repeated, also after it was interrupted.
//! The sinks, windows and pages of an import with targets apply only to the targets that it adds, unless
//! their author has written a filter. See [`Origin`].
//! A preview takes the same steps as a save, without the writes. Start reading at `Run::steps`.

mod names;
mod origin;
mod outcomes;
pub mod own_files;
mod pages;
mod pending;
mod sinks;
pub mod spool;
mod targets;
mod windows;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use agent::handle::NodeHandle;
use api::{ImportItem, ImportRequest};
use base::Duration;
use config::items::node_of;
use config::replicated::{Resolved, STATUS_PAGE};
use config_reader::{Diagnostic, message};
use health::ApiItem;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::spawn_blocking;

use super::{Author, Editor};
use crate::error::{Error, ErrorKind};
use crate::items::{ItemKind, PAGE, Section};
use crate::state::Service;
pub use origin::Origin;
use outcomes::Outcome;
pub use outcomes::Outcomes;
use targets::Target;

/// 20,000 targets, with room for the most sinks, windows and pages.
const ITEMS_MAX: usize = 20_701;
/// The most bytes of JSON in one import.
pub const JSON_MAX: usize = 16 << 20;
const TURN_WAIT: Duration = Duration::from_secs(30);
const TARGETS: &str = "targets";

/// Proves that no other import is in memory.
pub type Turn = Arc<OwnedSemaphorePermit>;

/// Waits until no other import is in memory.
pub async fn turn(service: &Service) -> Result<Turn, Error> {
    let permit =
        tokio::time::timeout(TURN_WAIT, Arc::clone(&service.imports).acquire_owned()).await;
    let busy = message!("another import is running").with_advice("try again when it has ended");
    let permit = permit.ok().and_then(Result::ok).map(Arc::new);
    permit.ok_or_else(|| Error::new(ErrorKind::Busy, busy))
}

/// Plans an import and, unless it is a dry run, saves it. Returns the outcome of each item.
pub async fn import(
    service: &Arc<Service>,
    turn: Turn,
    request: ImportRequest,
    origin: Origin,
    author: Author,
) -> Result<Outcomes, Error> {
    if request.items.len() > ITEMS_MAX {
        let detail = message!("too many items (limit: {ITEMS_MAX})")
            .with_advice("split the file, or convert it to a config file with `roundsman import`");
        return Err(Error::new(ErrorKind::TooLarge, detail));
    }

    let service = Arc::clone(service);
    // The task goes on if the client disconnects, which would otherwise leave targets without their sinks.
    // It has a thread of its own, because it parses and compares thousands of targets between its waits.
    let task = spawn_blocking(move || {
        let _turn = turn;
        let run = Run {
            handle: Arc::clone(&service.handle),
            author,
            editor: None,
            outcomes: Outcomes::of(&request.items),
            origin,
            new: Vec::new(),
            existing: Vec::new(),
            sink_names: HashMap::new(),
            previewed: HashMap::new(),
        };
        Handle::current().block_on(run.steps(&service, request))
    });
    task.await.map_err(|_| {
        Error::new(
            ErrorKind::Internal,
            message!("the import was interrupted").with_advice("repeat it"),
        )
    })
}

struct Run {
    handle: Arc<NodeHandle>,
    author: Author,
    /// `None` in a preview.
    editor: Option<Editor>,
    outcomes: Outcomes,
    origin: Origin,
    new: Vec<Target>,
    /// The targets of the request whose names the node has.
    existing: Vec<targets::Existing>,
    /// The name on the node of each sink of the request, or `None` if it has failed.
    sink_names: HashMap<String, Option<Arc<str>>>,
    /// How many items a preview would have added to each section.
    previewed: HashMap<&'static str, usize>,
}

/// A sink, window or page of the request.
#[derive(Clone)]
struct Item {
    /// Its position in the request.
    at: usize,
    section: Section,
    name: String,
    settings: Value,
    /// Whether it must apply only to the targets that the import adds.
    is_confined: bool,
}

impl Item {
    fn parse(&self) -> Result<Resolved, Diagnostic> {
        config::items::parse(self.section.key, &self.name, node_of(&self.settings))
            .map_err(Diagnostic::join)
    }

    fn remove(&mut self, key: &str) {
        if let Some(settings) = self.settings.as_object_mut() {
            settings.remove(key);
        }
    }

    fn rename(&mut self, name: &str) {
        self.remove("name");
        name.clone_into(&mut self.name);
    }
}

impl Run {
    async fn steps(mut self, service: &Service, request: ImportRequest) -> Outcomes {
        let items = self.read(request.items);
        let of_kind =
            |kind| Vec::from_iter(items.iter().filter(|it| it.section.kind == kind).cloned());

        // Lookups can be slow, so they precede the lock.
        self.check_target_addresses().await;
        let sinks = sinks::check(&self.handle, of_kind(ItemKind::Sink)).await;
        if !request.dry_run {
            self.editor = Some(Editor::begin(service, self.author.clone()).await);
        }
        self.set_existing_aside();

        // A sink or a window must be there before the first check of its targets.
        self.add_sinks(sinks).await;
        self.admit_targets();
        self.add_windows(of_kind(ItemKind::Window)).await;
        let pages = self.place_pages(of_kind(ItemKind::Page));
        self.add_targets().await;
        self.add_pages(pages).await;
        self.outcomes
    }

    /// Parses the targets, and returns the other items.
    fn read(&mut self, items: Vec<ImportItem>) -> Vec<Item> {
        // Without targets, the filters in the request can only be meant for those of the node.
        let has_targets = items.iter().any(|item| item.section == TARGETS);
        let mut others = Vec::new();
        let mut taken = HashSet::new();

        for (at, item) in items.into_iter().enumerate() {
            let settings = Value::from(item.settings.0);
            let name = if item.section == STATUS_PAGE {
                PAGE.to_owned()
            } else {
                item.name
            };
            let section = Section::named(&item.section).filter(|it| it.kind != ItemKind::Settings);
            match section {
                None if item.section == TARGETS => self.read_target(at, &name, &settings),
                None => self
                    .outcomes
                    .fail(at, format!("there is no section '{}'", item.section).into()),
                Some(section) if taken.insert((section.key, name.clone())) => {
                    // Such an item is saved under another name. With its filter, it would apply to the node's
                    // targets beside the item that has the name.
                    let is_copy = matches!(section.kind, ItemKind::Sink | ItemKind::Window)
                        && section.get(&self.handle, &name).is_ok();
                    let is_confined =
                        has_targets && (is_copy || !self.origin.keeps_filter(&settings));
                    others.push(Item {
                        at,
                        section,
                        name,
                        settings,
                        is_confined,
                    });
                }
                Some(_) => self.outcomes.fail(at, names::duplicate(&name)),
            }
        }
        others
    }

    /// Adds an item under a name that is free. A preview only applies the limits.
    async fn put(&mut self, item: &Item) -> Result<Outcome, Diagnostic> {
        let Item {
            section,
            name,
            settings,
            ..
        } = item;
        let previewed = self.previewed.entry(section.key).or_default();
        if *previewed + self.handle.items().section(section.key).count() >= section.limit {
            return Err(format!("there are too many (limit: {})", section.limit).into());
        }
        if settings.to_string().len() > ApiItem::CONTENT_MAX {
            let limit = ApiItem::CONTENT_MAX >> 10;
            return Err(format!("the settings are too large (limit: {limit} KiB)").into());
        }

        if let Some(editor) = &self.editor {
            editor.put_item(*section, name, settings.clone()).await?;
        } else {
            *previewed += 1;
        }
        Ok(Outcome::Added)
    }
}
