//! Keeps a copy of one kind of object by listing it and then watching for changes.
//!
//! A watch that the server ends is resumed from its last resource version. After any other ending
//! the objects are listed again, which also covers a server that was restored from a backup.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Duration;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::watch::Sender;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::client::{Client, Failure};
use super::{Object, Role, Selector};

/// Objects per page. Each may have 256 KiB of annotations.
const PAGE_OBJECTS: &str = "200";
const PAGES_MAX: usize = 5_000;
/// The maximum size of a page or an event.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The maximum size of all objects of a source.
const CACHE_BYTES_MAX: usize = 256 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum time between two lists or two watches. Tests have no server to protect.
const PAUSE_MIN: Duration = Duration::from_millis(if cfg!(test) { 10 } else { 1_000 });
const PAUSE_MAX: Duration = Duration::from_secs(16);
/// The number of attempts in quick succession after which an interruption counts as an error.
const INTERRUPTIONS_MAX: u32 = 3;

/// A namespace, or `None` for all, and a kind of object.
type Key = (Option<String>, Role);
/// The objects or the error of each watcher that has a result.
pub(super) type Cache = BTreeMap<Key, Result<Collection, String>>;

/// Objects by namespace and name.
#[derive(Default)]
pub(super) struct Collection {
    objects: BTreeMap<String, Arc<Object>>,
    bytes: usize,
}

impl Collection {
    pub(super) fn objects(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.objects.values()
    }

    pub(super) fn get(&self, namespace: &str, name: &str) -> Option<&Object> {
        let object = self.objects.get(&format!("{namespace}/{name}"));
        object.map(Arc::as_ref)
    }

    /// Returns whether a field that discovery uses has changed.
    pub(super) fn insert(&mut self, object: Object) -> bool {
        let object = Arc::new(object);
        let old = self.objects.insert(object.id(), Arc::clone(&object));
        self.bytes += object.size();
        self.bytes -= old.as_ref().map_or(0, |old| old.size());
        old != Some(object)
    }

    fn remove(&mut self, object: &Object) -> bool {
        let old = self.objects.remove(&object.id());
        self.bytes -= old.as_ref().map_or(0, |old| old.size());
        old.is_some()
    }
}

/// `kind` and `items` are required, so that no other JSON can pass for an empty list.
#[derive(Deserialize)]
struct Page {
    kind: String,
    metadata: PageMetadata,
    #[serde(deserialize_with = "Option::deserialize")]
    items: Option<Vec<Object>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageMetadata {
    resource_version: String,
    #[serde(default)]
    r#continue: String,
}

#[derive(Deserialize)]
struct Event {
    r#type: String,
    object: Value,
}

/// Maintains one entry of the cache.
pub(super) struct Watcher {
    pub(super) client: Arc<Client>,
    pub(super) key: Key,
    pub(super) selector: Selector,
    /// The duration of each watch.
    pub(super) refresh: Duration,
    pub(super) cache: Sender<Cache>,
}

impl Watcher {
    pub(super) async fn run(self) {
        let mut failures = 0;
        loop {
            let Err(failure) = self.follow(&mut failures).await;
            failures += 1;
            match failure {
                Failure::Interrupted(_) if failures < INTERRUPTIONS_MAX => {}
                Failure::Interrupted(error) | Failure::Error(error) => {
                    let place = self
                        .key
                        .0
                        .as_ref()
                        .map(|it| format!(" in namespace '{it}'"));
                    let resource = self.resource().1;
                    let place = place.unwrap_or_default();
                    self.publish(Err(format!("cannot read {resource}{place}: {error}")));
                }
            }
            sleep(PAUSE_MAX.min(PAUSE_MIN * (1 << (failures - 1).min(8)))).await;
        }
    }

    /// Lists and watches until a request fails. Resets `failures` once a watch has proved stable.
    async fn follow(&self, failures: &mut u32) -> Result<std::convert::Infallible, Failure> {
        let (collection, mut version) = self.list().await?;
        let mut listed = Some(collection);
        loop {
            let started = Instant::now();
            let result = self.watch(&mut version, &mut listed).await;
            if result.is_ok() || started.elapsed() > PAUSE_MAX {
                *failures = 0;
            }
            result?;
            sleep_until(started + PAUSE_MIN).await;
        }
    }

    /// Returns all objects and their resource version, or fails as a whole.
    async fn list(&self) -> Result<(Collection, String), Failure> {
        let mut collection = Collection::default();
        let mut next = String::new();
        for _ in 0..PAGES_MAX {
            let read = async {
                let query = [("limit", PAGE_OBJECTS), ("continue", &next)];
                let mut body = self.get(&query).await?;
                let bytes = body.read_to_end(MESSAGE_BYTES_MAX).await;
                bytes.map_err(Failure::Error)
            };
            let bytes = timeout(REQUEST_TIMEOUT, read).await;
            let bytes = bytes.map_err(|_| timed_out(REQUEST_TIMEOUT))??;

            let page: Page = serde_json::from_slice(&bytes).map_err(invalid)?;
            let expected = format!("{}list", self.key.1.name());
            if !page.kind.eq_ignore_ascii_case(&expected) {
                return Err(invalid("it is not a list of the requested kind"));
            }

            for object in page.items.into_iter().flatten() {
                collection.insert(object);
            }
            self.check_size(collection.bytes)?;

            next = page.metadata.r#continue;
            if next.is_empty() {
                return Ok((collection, page.metadata.resource_version));
            }
        }
        Err(invalid(format!("the list has more than {PAGES_MAX} pages")))
    }

    /// Applies events until the server ends the watch. `listed` is published only once the watch is
    /// accepted, so that a missing `watch` permission is a steady error.
    async fn watch(
        &self,
        version: &mut String,
        listed: &mut Option<Collection>,
    ) -> Result<(), Failure> {
        // The server ends the watch on time, so a connection that outlasts it is dead.
        let duration = self
            .refresh
            .clamp(Duration::from_secs(1), Duration::from_hours(1));
        let limit = duration + duration.min(REQUEST_TIMEOUT);
        let deadline = Instant::now() + limit;
        let seconds = duration.as_secs().to_string();

        let query = [
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("resourceVersion", version),
            ("timeoutSeconds", &seconds),
        ];
        let wait = limit.min(REQUEST_TIMEOUT);
        let body = timeout(wait, self.get(&query)).await;
        let mut body = body.map_err(|_| timed_out(wait))??;
        if let Some(collection) = listed.take() {
            self.publish(Ok(collection));
        }

        let mut line = Vec::new();
        loop {
            let chunk = timeout_at(deadline, body.chunk()).await;
            let chunk = chunk.map_err(|_| timed_out(limit))?;
            let Some(chunk) = chunk.map_err(Failure::Interrupted)? else {
                return if line.is_empty() {
                    Ok(())
                } else {
                    Err(Failure::Interrupted(
                        "the watch ended within an event".into(),
                    ))
                };
            };

            for part in chunk.split_inclusive(|&byte| byte == b'\n') {
                line.extend_from_slice(part);
                if line.len() > MESSAGE_BYTES_MAX {
                    return Err(invalid("an event is larger than 64 MiB"));
                }
                if line.ends_with(b"\n") {
                    let event = serde_json::from_slice(&std::mem::take(&mut line));
                    *version = self.apply(event.map_err(invalid)?)?;
                }
            }
        }
    }

    /// Returns the event's resource version.
    fn apply(&self, Event { r#type, object }: Event) -> Result<String, Failure> {
        if r#type == "ERROR" {
            let code = object["code"].as_u64().unwrap_or(500);
            return Err(Failure::of_status(code, &object));
        }

        let version = object["metadata"]["resourceVersion"].as_str();
        let version = version.ok_or_else(|| invalid("an event has no resource version"))?;
        let version = version.to_owned();
        let is_deleted = match &*r#type {
            "BOOKMARK" => return Ok(version),
            "ADDED" | "MODIFIED" => false,
            "DELETED" => true,
            _ => return Err(invalid("an event has an unknown type")),
        };
        let object: Object = serde_json::from_value(object).map_err(invalid)?;

        let mut bytes = 0;
        self.cache.send_if_modified(|cache| {
            let Some(Ok(collection)) = cache.get_mut(&self.key) else {
                return false;
            };
            let is_changed = if is_deleted {
                collection.remove(&object)
            } else {
                collection.insert(object)
            };
            bytes = collection.bytes;
            is_changed
        });
        self.check_size(bytes).map(|()| version)
    }

    /// Fails if the cache would be too large with `bytes` for this watcher.
    fn check_size(&self, bytes: usize) -> Result<(), Failure> {
        let cache = self.cache.borrow();
        let others = cache.iter().filter(|(key, _)| **key != self.key);
        let others = others.filter_map(|(_, entry)| Some(entry.as_ref().ok()?.bytes));
        if bytes + others.sum::<usize>() > CACHE_BYTES_MAX {
            let message = "the objects exceed 256 MiB; set 'namespaces' or 'selectors'";
            return Err(Failure::Error(message.to_owned()));
        }
        Ok(())
    }

    fn publish(&self, entry: Result<Collection, String>) {
        let insert = |cache: &mut Cache| drop(cache.insert(self.key.clone(), entry));
        self.cache.send_modify(insert);
    }

    /// The API group and the resource name.
    const fn resource(&self) -> (&'static str, &'static str) {
        match self.key.1 {
            Role::Service => ("/api/v1", "services"),
            Role::Pod => ("/api/v1", "pods"),
            Role::EndpointSlice => ("/apis/discovery.k8s.io/v1", "endpointslices"),
            Role::Ingress => ("/apis/networking.k8s.io/v1", "ingresses"),
        }
    }

    async fn get(&self, query: &[(&str, &str)]) -> Result<net::http_client::StreamedBody, Failure> {
        let (group, resource) = self.resource();
        let path = match &self.key.0 {
            Some(namespace) => format!("{group}/namespaces/{namespace}/{resource}"),
            None => format!("{group}/{resource}"),
        };
        let Selector { label, field } = &self.selector;
        let selectors = [("labelSelector", &**label), ("fieldSelector", &**field)];
        self.client.get(&path, &[query, &selectors].concat()).await
    }
}

fn invalid(reason: impl std::fmt::Display) -> Failure {
    let reason: String = reason.to_string().chars().take(300).collect();
    Failure::Error(format!("invalid response: {reason}"))
}

fn timed_out(limit: Duration) -> Failure {
    Failure::Error(format!("request timed out after {limit:?}"))
}
