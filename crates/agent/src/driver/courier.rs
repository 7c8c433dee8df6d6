//! Alerts on their way out: a thread of its own, so that no sink delays a check or another sink.
//!
//! The node says what to tell whom and keeps one message under way for each sink; here each gets its
//! deadline and its answer goes back to the node. Start reading at [`Courier`].
//! Does not know why anything is told, nor how it looks.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use base::{Duration, Wall};
use health::alerting::{Answer, Message};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::alerts::{Alerting, Origin, over, sample};
use crate::front::Front;
use crate::post::Postman;

/// A message, and who hears what became of it.
struct Parcel {
    message: Box<Message>,
    done: Done,
}

type Done = Box<dyn FnOnce(Answer) + Send>;

/// The thread that sends alerts.
#[derive(Debug)]
pub(crate) struct Courier {
    parcels: UnboundedSender<Parcel>,
    ways: Arc<ArcSwap<Alerting>>,
}

impl Courier {
    /// Starts the thread; it ends with the courier.
    pub(crate) fn start(front: &Arc<Front>) -> std::io::Result<Self> {
        // One message for each sink, and tests that people ask for: what waits here is bounded by them.
        let (parcels, inbox) = unbounded_channel();
        let ways = Arc::new(ArcSwap::from_pointee(Alerting::default()));
        let office = Office {
            front: Arc::clone(front),
            ways: Arc::clone(&ways),
            postman: Arc::new(Postman::new()),
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let thread = std::thread::Builder::new().name("alerts".into());
        thread.spawn(move || runtime.block_on(Arc::new(office).work(inbox)))?;
        Ok(Self { parcels, ways })
    }

    /// Takes another config.
    pub(crate) fn configure(&self, alerting: Alerting) {
        self.ways.store(Arc::new(alerting));
    }

    /// The config in effect.
    pub(crate) fn alerting(&self) -> Arc<Alerting> {
        self.ways.load_full()
    }

    /// Sends a message; `done` hears of it in any case.
    pub(crate) fn send(&self, message: Box<Message>, done: impl FnOnce(Answer) + Send + 'static) {
        let done = Box::new(done);
        // The thread ends with this process alone.
        let _ = self.parcels.send(Parcel { message, done });
    }

    /// Sends somebody's test to a sink; `None` when there is no such sink.
    pub(crate) fn test(&self, sink: &str, now: Wall, reply: oneshot::Sender<Option<Answer>>) {
        let known = self.ways.load();
        let Some(way) = known.sinks.iter().find(|way| *way.sink.name == *sink) else {
            let _ = reply.send(None);
            return;
        };
        let test = sample(sink, now);
        let over = way.channel.keeps_open().then(|| over(&test));
        let parcels = self.parcels.clone();
        let done = move |answer| {
            if let Some(over) = over.filter(|_| answer == Answer::Heard) {
                let (message, done) = (Box::new(over), Box::new(|_| ()));
                let _ = parcels.send(Parcel { message, done });
            }
            let _ = reply.send(Some(answer));
        };
        self.send(Box::new(test), done);
    }
}

struct Office {
    front: Arc<Front>,
    ways: Arc<ArcSwap<Alerting>>,
    postman: Arc<Postman>,
}

impl Office {
    async fn work(self: Arc<Self>, mut inbox: UnboundedReceiver<Parcel>) {
        let mut called: BTreeMap<Arc<str>, tokio::time::Instant> = BTreeMap::new();
        let mut second = tokio::time::interval(Duration::from_secs(1));
        loop {
            tokio::select! {
                parcel = inbox.recv() => match parcel {
                    Some(Parcel { message, done }) => {
                        let office = Arc::clone(&self);
                        tokio::spawn(async move { done(office.deliver(&message).await) });
                    }
                    None => return,
                },
                _ = second.tick() => self.call_while_well(&mut called),
            }
        }
    }

    async fn deliver(&self, message: &Message) -> Answer {
        let ways = self.ways.load_full();
        let way = ways.sinks.iter().find(|way| way.sink.name == message.sink);
        let Some(way) = way else {
            return Answer::Refused("the sink is gone from the config".into());
        };
        let origin = self.origin();
        let delivery = way.channel.deliver(message, &origin, &self.postman);
        let answer = tokio::time::timeout(way.sink.deadline, delivery).await;
        let answer = answer.unwrap_or_else(|_| {
            Answer::Lost(format!("no answer within {:?}", way.sink.deadline).into())
        });
        self.note(message, &answer);
        answer
    }

    fn origin(&self) -> Origin {
        Origin {
            node: Arc::clone(&self.front.identity.name),
            page: self.front.page(),
            now: self.front.clock.wall(),
        }
    }

    fn note(&self, message: &Message, answer: &Answer) {
        let sink = &*message.sink;
        let count = message.items.len();
        let (result, why) = match answer {
            Answer::Heard => ("heard", None),
            Answer::Refused(why) | Answer::Rejected(why) | Answer::Partial(_, why) => {
                ("refused", Some(why))
            }
            Answer::Lost(why) => ("lost", Some(why)),
            Answer::Later(_, why) => ("postponed", Some(why)),
        };
        self.front.meters.alerted(sink, result);
        match why {
            None => tracing::info!(sink, count, act = ?message.act, "alert was heard"),
            Some(why) => tracing::warn!(
                sink,
                count,
                result,
                why = &**why,
                "alert was not heard; it is tried again, here or by the next node"
            ),
        }
    }

    /// Dead man's switches: called by one node, while it sees the cluster and no sink fails.
    fn call_while_well(self: &Arc<Self>, called: &mut BTreeMap<Arc<str>, tokio::time::Instant>) {
        let ways = self.ways.load();
        let board = self.front.board.load();
        let is_well =
            board.sinks.iter().all(|sink| sink.failure.is_none()) && self.front.is_ready();
        let now = tokio::time::Instant::now();
        for way in &ways.sinks {
            let Some(every) = way.every else {
                continue;
            };
            let standing = board.sinks.iter().find(|s| s.name == way.sink.name);
            let is_mine = standing.is_some_and(|standing| {
                let sender = standing.sender.as_deref();
                self.front.view.load().fleet().is_none()
                    || sender == Some(&*self.front.identity.name)
            });
            let last = called.get(&way.sink.name);
            let is_due = last.is_none_or(|last| now.duration_since(*last) >= every);
            if is_mine && is_due && is_well {
                called.insert(Arc::clone(&way.sink.name), now);
                let (office, message) = (
                    Arc::clone(self),
                    sample(&way.sink.name, self.front.clock.wall()),
                );
                tokio::spawn(async move { office.deliver(&message).await });
            }
        }
    }
}
