//! Stores the records of what status pages have sent, and sends their bulletins. See `docs/internals/bulletins.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Wall;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use health::alerting::Answer;
use health::bulletins::Record;
use health::{ApiItem, ItemId};
use net::http_client::HttpClient;
use notify::Bulletin;
use serde_json::Value;
use tokio::sync::{oneshot, watch};

use super::{NodeHandle, NodeRequest};

pub const SECTION: &str = "bulletins";

/// A page and a sink that it notifies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subscriber {
    /// The page's ID, which has no slash.
    pub page: Arc<str>,
    pub sink: Arc<str>,
}

/// When this node applied each subscription.
pub type Subscriptions = BTreeMap<Subscriber, Wall>;

impl Subscriber {
    /// The subscriber whose record has this name.
    #[must_use]
    pub fn of(item: &str) -> Option<Self> {
        let (page, sink) = item.split_once('/')?;
        let page = page.into();
        let sink = sink.into();
        Some(Self { page, sink })
    }

    #[must_use]
    pub fn item(&self) -> String {
        format!("{}/{}", self.page, self.sink)
    }
}

/// Delays a stop of the node, within the time for a stop, until it is dropped.
#[derive(Clone, Debug)]
pub struct PendingBulletin {
    _receiver: watch::Receiver<()>,
}

impl NodeHandle {
    /// Call this before deciding on a bulletin, and keep the result until its delivery is recorded.
    pub fn begin_bulletin(&self) -> PendingBulletin {
        PendingBulletin {
            _receiver: self.readiness.bulletins.subscribe(),
        }
    }

    pub(crate) fn has_pending_bulletins(&self) -> bool {
        !self.readiness.bulletins.is_closed()
    }

    /// Waits until no [`PendingBulletin`] is left.
    pub async fn finish_bulletins(&self) {
        self.readiness.bulletins.closed().await;
    }

    /// Notes the exact start of new subscriptions, which separates the backlog from the news.
    pub(crate) fn note_subscriptions(&self) {
        let before = self.applied.subscriptions();
        let mut all = Subscriptions::new();
        for page in self.pages() {
            for sink in &page.notify {
                let page = page.id().into();
                let sink = Arc::clone(sink);
                let subscriber = Subscriber { page, sink };
                let began = before.as_ref().and_then(|it| it.get(&subscriber).copied());
                all.insert(subscriber, began.unwrap_or_else(|| self.clock.wall()));
            }
        }
        self.applied.publish_subscriptions(Arc::new(all));
    }

    pub fn bulletin_record(&self, subscriber: &Subscriber) -> Option<Record> {
        let items = self.items();
        let text = items.get(SECTION, &subscriber.item())?.settings.as_str()?;
        Record::decode(&STANDARD.decode(text).ok()?).ok()
    }

    pub fn bulletin_records(&self, sink: &str) -> Vec<Record> {
        let all = self.applied.subscriptions().unwrap_or_default();
        let own = all.keys().filter(|it| *it.sink == *sink);
        own.filter_map(|it| self.bulletin_record(it)).collect()
    }

    /// Writes or deletes a record without waiting. The caller repeats a write that the store does not show.
    /// The returned channel completes once the write is durable or has failed.
    pub fn queue_bulletin_record(
        &self,
        subscriber: &Subscriber,
        record: Option<&Record>,
    ) -> oneshot::Receiver<health::Answer> {
        let item = record.map(|record| {
            let text = Value::from(STANDARD.encode(record.encode())).to_string();
            Arc::new(ApiItem {
                content: text.into_bytes().into(),
                by: Arc::clone(&self.identity.name),
                at: self.clock.wall(),
            })
        });
        let section = SECTION.into();
        let name = subscriber.item().into();
        let (reply, written) = oneshot::channel();
        let request = NodeRequest::Item(ItemId { section, name }, item, reply);
        self.requests.try_send(request);
        written
    }

    /// Sends a bulletin to the recipients of a sink that it has not `reached`, within the sink's timeout.
    pub async fn send_bulletin(
        &self,
        subscriber: &Subscriber,
        bulletin: &Bulletin,
        reached: Vec<u64>,
    ) -> Answer {
        let sinks = self.applied.sinks_owned();
        let Some(way) = sinks.iter().find(|it| it.sink.name == subscriber.sink) else {
            return Answer::Refused("the sink is no longer configured".into());
        };

        let guard = way.is_restricted.then(|| self.sink_guard());
        let client = Arc::new(HttpClient::new().restricted(guard));
        let origin = self.origin();
        let to = (Arc::clone(&subscriber.sink), reached);
        let timeout = way.sink.deadline;
        let delivery = way.channel.publish(to, bulletin, &origin, &client);
        let answer = tokio::time::timeout(timeout, delivery).await;
        let answer = answer.unwrap_or_else(|_| {
            let why = format!("no response within {timeout:?}").into();
            if way.channel.fans_out() && client.may_have_sent() {
                Answer::Doubtful(Vec::new(), why)
            } else {
                Answer::Lost(why)
            }
        });

        let page = &*subscriber.page;
        let sink = &*subscriber.sink;
        let (result, why) = super::deliveries::result_of(&answer);
        self.meters.alerted(sink, result);
        match why.map(|it| &**it) {
            None => tracing::info!(
                event = "bulletin_delivered",
                page,
                sink,
                "status page message delivered"
            ),
            Some(why) => tracing::warn!(
                event = "bulletin_failed",
                page,
                sink,
                result,
                why,
                "status page message not delivered"
            ),
        }
        answer
    }
}
