//! Delivers notifications and calls dead man's switches. Start reading at [`Dispatcher`].
//!
//! Each delivery has its own thread and timeout, so a slow sink, template or file delays no check
//! and no other sink. Every message gets exactly one result.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arc_swap::ArcSwap;
use base::{Duration, Wall};
use health::Connection;
use health::alerting::{Answer, Message};
use net::Guard;
use net::http_client::HttpClient;
use notify::{Alerting, recovery_of, test_message};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

use crate::handle::NodeHandle;

/// Enough threads for every sink's messages in flight, each with a DNS lookup.
const THREADS_MAX: usize = 2_048;
/// A failed call to a dead man's switch is repeated after this, unless its interval is shorter.
const SWITCH_RETRY: Duration = Duration::from_secs(10);

/// A message and the receiver of its result.
type Delivery = (Box<Message>, OnResult);

type OnResult = Box<dyn FnOnce(Answer) + Send>;

/// The thread that sends alerts.
pub struct Dispatcher {
    deliveries: UnboundedSender<Delivery>,
    config: Arc<ArcSwap<Alerting>>,
    client: Arc<HttpClient>,
    runtime: tokio::runtime::Handle,
    is_stopping: watch::Sender<bool>,
}

impl Dispatcher {
    /// Starts the thread, which ends when the dispatcher is dropped.
    pub fn start(handle: &Arc<NodeHandle>) -> std::io::Result<Self> {
        // The node limits the messages in flight, which bounds this queue.
        let (deliveries, inbox) = unbounded_channel();
        let config = Arc::new(ArcSwap::from_pointee(Alerting::default()));
        let client = Arc::new(HttpClient::new());
        let is_stopping = watch::Sender::new(false);
        let worker = Worker {
            is_stopping: is_stopping.clone(),
            handle: Arc::clone(handle),
            config: Arc::clone(&config),
            client: Arc::clone(&client),
        };

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .thread_name("alerts")
            .max_blocking_threads(THREADS_MAX)
            .build()?;
        let dispatcher = Self {
            deliveries,
            config,
            client,
            runtime: runtime.handle().clone(),
            is_stopping,
        };

        let thread = std::thread::Builder::new().name("alerts".into());
        thread.spawn(move || runtime.block_on(Arc::new(worker).work(inbox)))?;
        Ok(dispatcher)
    }

    pub(crate) fn configure(&self, alerting: Alerting) {
        self.config.store(Arc::new(alerting));
    }

    pub(crate) fn alerting(&self) -> Arc<Alerting> {
        self.config.load_full()
    }

    /// Sends a message. `done` is always called with the result.
    pub(crate) fn send(&self, message: Box<Message>, done: impl FnOnce(Answer) + Send + 'static) {
        let done: OnResult = Box::new(done);
        // The thread outlives `self`, so this cannot fail.
        let _ = self.deliveries.send((message, done));
    }

    /// Refuses all deliveries, present and future, that have not begun to send.
    pub(crate) fn cancel_unsent(&self) {
        self.is_stopping.send_replace(true);
    }

    /// Tests whether a server responds. The guards restrict the server and its proxy. `done` may block.
    pub(crate) fn test_connection(
        &self,
        dial: health::Dial,
        server_guard: Option<Guard>,
        proxy_guard: Option<Guard>,
        done: impl FnOnce((Option<std::net::IpAddr>, Connection)) + Send + 'static,
    ) {
        let client = self.client.for_delivery().restricted(server_guard);
        self.runtime.spawn(async move {
            let result = client.test(&dial, proxy_guard).await;
            tokio::task::spawn_blocking(move || done(result));
        });
    }

    /// Sends a test notification. Replies `None` if the sink does not exist.
    pub(crate) fn test(&self, sink: &str, now: Wall, reply: oneshot::Sender<Option<Answer>>) {
        let known = self.config.load();
        let Some(configured) = known
            .sinks
            .iter()
            .find(|configured| *configured.sink.name == *sink)
        else {
            let _ = reply.send(None);
            return;
        };

        let test = test_message(sink, now);
        // Some receivers keep an incident open until its recovery arrives, so the test sends one.
        let recovery = configured.channel.keeps_open().then(|| recovery_of(&test));
        let deliveries = self.deliveries.clone();
        let done = move |answer| {
            let may_have_arrived = matches!(answer, Answer::Delivered | Answer::Lost(_));
            if may_have_arrived && let Some(recovery) = recovery {
                let ignore_result: OnResult = Box::new(|_| ());
                let _ = deliveries.send((Box::new(recovery), ignore_result));
            }
            let _ = reply.send(Some(answer));
        };
        self.send(Box::new(test), done);
    }
}

struct Worker {
    is_stopping: watch::Sender<bool>,
    handle: Arc<NodeHandle>,
    config: Arc<ArcSwap<Alerting>>,
    client: Arc<HttpClient>,
}

/// Runs a delivery on its own thread. `done` gets a result even after a timeout or a panic.
fn dispatch(
    delivery: impl Future<Output = Answer> + Send + 'static,
    timeout: Duration,
    done: impl FnOnce(Answer) + Send + 'static,
) {
    tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Handle::current();
        let run = || runtime.block_on(tokio::time::timeout(timeout, delivery));
        done(match catch_unwind(AssertUnwindSafe(run)) {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Answer::Lost(format!("no response within {timeout:?}").into()),
            Err(_) => Answer::Lost("internal error; see the log".into()),
        });
    });
}

/// The latest call to a dead man's switch.
struct Call {
    at: Instant,
    result: oneshot::Receiver<Answer>,
    retry_after: Duration,
}

impl Call {
    /// Whether the next call is due: after `every`, or earlier if this one has failed.
    fn is_due(&mut self, now: Instant, every: Duration) -> bool {
        match self.result.try_recv() {
            Ok(Answer::Delivered) | Err(_) => {}
            Ok(Answer::Later(wait, _)) => self.retry_after = wait,
            Ok(_) => self.retry_after = SWITCH_RETRY,
        }
        now.duration_since(self.at) >= every.min(self.retry_after)
    }
}

impl Worker {
    async fn work(self: Arc<Self>, mut inbox: UnboundedReceiver<Delivery>) {
        let mut calls = BTreeMap::new();
        let mut second = tokio::time::interval(Duration::from_secs(1));
        second.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            tokio::select! {
                delivery = inbox.recv() => match delivery {
                    Some((message, done)) => {
                        let is_test = message.items.iter().any(notify::is_test);
                        self.deliver(*message, is_test, done);
                    }
                    None => return,
                },
                now = second.tick() => self.call_switches(now, &mut calls),
            }
        }
    }

    /// Starts to deliver a message. Its result is recorded, and then passed to `done`.
    fn deliver(self: &Arc<Self>, message: Message, is_test: bool, done: OnResult) {
        let config = self.config.load();
        let configured = config
            .sinks
            .iter()
            .find(|configured| configured.sink.name == message.sink)
            .cloned();
        let timeout = configured
            .as_ref()
            .map_or(Duration::MAX, |configured| configured.sink.deadline);
        let fans_out = configured
            .as_ref()
            .is_some_and(|configured| configured.channel.fans_out());
        let is_restricted = configured
            .as_ref()
            .is_some_and(|configured| configured.is_restricted);

        let guard = is_restricted.then(|| self.handle.sink_guard());
        let client = Arc::new(self.client.for_delivery().restricted(guard));
        let origin = self.handle.origin();

        let worker = Arc::clone(self);
        let message = Arc::new(message);
        let sent = Arc::clone(&message);
        let progress = Arc::clone(&client);
        let mut is_stopping = self.is_stopping.subscribe();
        let delivery = async move {
            let Some(configured) = configured else {
                return Answer::Refused("the sink is no longer configured".into());
            };
            // A shutdown cancels only a delivery that has not begun to send.
            let cancelled = async {
                is_stopping.wait_for(|&stopping| stopping).await.is_ok() && !client.may_have_sent()
            };
            tokio::select! {
                biased;
                true = cancelled => Answer::Refused("the node is stopping".into()),
                answer = configured.deliver(&sent, &origin, &client) => answer,
            }
        };

        let started = std::time::Instant::now();
        dispatch(delivery, timeout, move |answer| {
            let answer = match answer {
                // Nothing was sent, so the message has certainly not arrived.
                Answer::Lost(why) if !progress.may_have_sent() => Answer::Refused(why),
                // Some of the recipients may have been reached before the timeout.
                Answer::Lost(why) if fans_out && started.elapsed() >= timeout => {
                    Answer::Doubtful(Vec::new(), why)
                }
                other => other,
            };
            worker.record(&message, &answer, is_test);
            done(answer);
        });
    }

    fn record(&self, message: &Message, answer: &Answer, is_test: bool) {
        let sink = &*message.sink;
        let count = message.items.len();
        let (result, why) = crate::handle::deliveries::result_of(answer);
        self.handle.meters().alerted(sink, result);
        let deliveries = self.handle.applied().deliveries();
        deliveries.record(&message.sink, self.handle.clock().wall(), why);

        match why {
            None => {
                tracing::info!(event = "notification_delivered", sink, count, act = ?message.act, "alert delivered")
            }
            Some(why) if matches!(answer, Answer::Rejected(_)) => tracing::error!(
                event = "notification_rejected",
                sink,
                count,
                result,
                why = &**why,
                "alert rejected by the sink"
            ),
            Some(why) if is_test => tracing::warn!(
                event = "notification_failed",
                sink,
                count,
                result,
                why = &**why,
                "test notification not delivered"
            ),
            Some(why) => tracing::warn!(
                event = "notification_failed",
                sink,
                count,
                result,
                why = &**why,
                "alert not delivered; this node or another will retry"
            ),
        }
    }

    /// Calls the dead man's switches that are assigned to this node, while it is ready and all
    /// that is due has been delivered.
    fn call_switches(self: &Arc<Self>, now: Instant, calls: &mut BTreeMap<Arc<str>, Call>) {
        let config = self.config.load();
        let alert_status = self.handle.alert_status();
        let is_healthy = alert_status.is_delivered() && self.handle.is_ready();
        calls.retain(|name, _| {
            config
                .sinks
                .iter()
                .any(|configured| configured.sink.name == *name)
        });

        for configured in &config.sinks {
            let Some(every) = configured.every else {
                continue;
            };

            let status = alert_status
                .sinks
                .iter()
                .find(|sink| sink.name == configured.sink.name);
            let is_healthy = is_healthy && status.is_some_and(|status| !status.is_avoided);
            let is_mine = status.is_some_and(|status| {
                let sender = status.sender.as_deref();
                self.handle.view().cluster_view().is_none()
                    || sender == Some(&*self.handle.identity().name)
            });

            let last = calls.get_mut(&configured.sink.name);
            if is_mine && is_healthy && last.is_none_or(|last| last.is_due(now, every)) {
                let call = self.call_switch(&configured.sink.name, now);
                calls.insert(Arc::clone(&configured.sink.name), call);
            }
        }
    }

    fn call_switch(self: &Arc<Self>, sink: &str, now: Instant) -> Call {
        let (reply, result) = oneshot::channel();
        let message = test_message(sink, self.handle.clock().wall());
        let is_test = false;
        self.deliver(
            message,
            is_test,
            Box::new(|answer| drop(reply.send(answer))),
        );

        Call {
            at: now,
            result,
            retry_after: Duration::MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_delivery_that_blocks_hangs_or_panics_gets_a_result_and_delays_no_other() {
        let (done, mut results) = unbounded_channel();
        let done = || {
            let done = done.clone();
            move |answer| done.send(answer).unwrap()
        };
        let (release, blocked) = std::sync::mpsc::channel();
        let minute = Duration::from_mins(1);
        dispatch(
            async move { blocked.recv_timeout(minute).unwrap() },
            minute,
            done(),
        );
        dispatch(std::future::pending(), Duration::from_millis(1), done());
        dispatch(async { panic!("planted") }, minute, done());
        for _ in 0..2 {
            assert!(matches!(results.recv().await, Some(Answer::Lost(_))));
        }
        release.send(Answer::Delivered).unwrap();
        assert_eq!(results.recv().await, Some(Answer::Delivered));
    }

    #[test]
    fn a_failed_call_to_a_dead_mans_switch_is_repeated_early() {
        let at = Instant::now();
        let every = Duration::from_hours(1);
        for (answer, due) in [
            (Answer::Delivered, every),
            (Answer::Lost("".into()), SWITCH_RETRY),
        ] {
            let (reply, result) = oneshot::channel();
            reply.send(answer).unwrap();
            let mut call = Call {
                at,
                result,
                retry_after: Duration::MAX,
            };
            assert!(!call.is_due(at + due / 2, every) && call.is_due(at + due, every));
        }
    }
}
