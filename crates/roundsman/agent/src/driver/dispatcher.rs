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
use health::alerting::{AlertStatus, Answer, Message};
use net::Guard;
use net::http_client::HttpClient;
use notify::{Alerting, SinkConfig, recovery_of, test_message};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::job_tokens;
use crate::handle::NodeHandle;

/// Enough threads for every sink's messages in flight, each with a DNS lookup.
const THREADS_MAX: usize = 2_048;
/// A failed call to a dead man's switch is repeated after this, unless its interval is shorter.
const SWITCH_RETRY: Duration = Duration::from_secs(10);

/// A message and the receiver of its result.
type Delivery = (Box<Message>, OnResult);

type OnResult = Box<dyn FnOnce(Answer) + Send>;

/// The address rules for a connection test. `None` allows every address.
#[derive(Default)]
pub(crate) struct DialGuards {
    pub(crate) server: Option<Guard>,
    pub(crate) proxy: Option<Guard>,
}

/// Replaces `Lost`, which says only that the message may have arrived, with a more exact answer
/// where one is known. The answer decides how the node retries. `may_be_partial` says that a
/// delivery to several recipients has timed out.
fn refine_lost(answer: Answer, client: &HttpClient, may_be_partial: bool) -> Answer {
    match answer {
        // Nothing was sent, so the message has certainly not arrived.
        Answer::Lost(why) if !client.may_have_sent() => Answer::Refused(why),
        // Each retry would be a duplicate for the recipients that were reached before the timeout.
        // `Doubtful` makes the node retry slowly.
        Answer::Lost(why) if may_be_partial => {
            let surely_reached = Vec::new();
            Answer::Doubtful(surely_reached, why)
        }
        other => other,
    }
}

pub(super) fn find_sink<'a>(alerting: &'a Alerting, name: &str) -> Option<&'a SinkConfig> {
    alerting
        .sinks
        .iter()
        .find(|configured| *configured.sink.name == *name)
}

/// The thread that sends alerts.
pub struct Dispatcher {
    deliveries: UnboundedSender<Delivery>,
    config: Arc<ArcSwap<Alerting>>,
    client: Arc<HttpClient>,
    runtime: tokio::runtime::Handle,
    is_stopping: watch::Sender<bool>,
}

impl Dispatcher {
    /// Starts the thread that sends alerts. The thread ends when the dispatcher is dropped.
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

    /// Tests whether a server responds. `done` gets the address that was tried and the result, and
    /// may block.
    pub(crate) fn test_connection(
        &self,
        dial: health::Dial,
        guards: DialGuards,
        done: impl FnOnce((Option<std::net::IpAddr>, Connection)) + Send + 'static,
    ) {
        let client = self.client.for_delivery().restricted(guards.server);
        self.runtime.spawn(async move {
            let result = client.test(&dial, guards.proxy).await;
            tokio::task::spawn_blocking(move || done(result));
        });
    }

    /// Sends a test notification, and replies with its result. Replies `None` if the sink does not
    /// exist.
    pub(crate) fn test(&self, sink: &str, now: Wall, reply: oneshot::Sender<Option<Answer>>) {
        let config = self.config.load();
        let Some(configured) = find_sink(&config, sink) else {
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
        let answer = match catch_unwind(AssertUnwindSafe(run)) {
            Ok(Ok(answer)) => answer,
            Ok(Err(_timeout)) => Answer::Lost(format!("no response within {timeout:?}").into()),
            Err(_panic) => Answer::Lost("internal error; see the log".into()),
        };
        done(answer);
    });
}

/// Why a message is sent, which decides how its failure is logged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// An alert, or a call to a dead man's switch. It is retried after a failure.
    Regular,
    Test,
}

impl Purpose {
    fn of(message: &Message) -> Self {
        if message.items.iter().any(notify::is_test) {
            Self::Test
        } else {
            Self::Regular
        }
    }
}

/// The latest call to a dead man's switch.
struct Call {
    at: Instant,
    result: oneshot::Receiver<Answer>,
    /// How long after `at` a failed call is repeated. This is `Duration::MAX` until the call has
    /// failed.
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
    /// Delivers the messages from `inbox`. Once a second, also calls the dead man's switches that
    /// are due. Returns when the dispatcher is dropped.
    async fn work(self: Arc<Self>, mut inbox: UnboundedReceiver<Delivery>) {
        let mut last_calls = BTreeMap::new();
        let mut every_second = tokio::time::interval(Duration::from_secs(1));
        every_second.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            tokio::select! {
                delivery = inbox.recv() => match delivery {
                    Some((message, done)) => {
                        let purpose = Purpose::of(&message);
                        self.deliver(*message, purpose, done);
                    }
                    None => return,
                },
                now = every_second.tick() => self.call_switches(now, &mut last_calls),
            }
        }
    }

    /// Starts to deliver a message. Its result is recorded, and then passed to `done`.
    fn deliver(self: &Arc<Self>, mut message: Message, purpose: Purpose, done: OnResult) {
        job_tokens::mark_alerts(&self.handle, &mut message);

        // `sink` is `None` if a config change has removed the sink since the message was queued.
        let sink = find_sink(&self.config.load(), &message.sink).cloned();
        let timeout = sink
            .as_ref()
            .map_or(Duration::MAX, |configured| configured.sink.deadline);
        let has_many_recipients = sink
            .as_ref()
            .is_some_and(|configured| configured.channel.fans_out());

        let client = self.client_for(sink.as_ref());
        let message = Arc::new(message);
        let delivery = self.send_unless_stopping(sink, Arc::clone(&message), Arc::clone(&client));

        let worker = Arc::clone(self);
        let started = std::time::Instant::now();
        dispatch(delivery, timeout, move |answer| {
            // A timeout can strike after only some of the recipients have got the message.
            let has_timed_out = started.elapsed() >= timeout;
            let may_be_partial = has_many_recipients && has_timed_out;
            let answer = refine_lost(answer, &client, may_be_partial);
            worker.record(&message, &answer, purpose);
            done(answer);
        });
    }

    /// Returns the client for one delivery. A sink that was created through the API is trusted less
    /// than one from a file, and gets a client that is restricted to the allowed addresses.
    fn client_for(&self, sink: Option<&SinkConfig>) -> Arc<HttpClient> {
        let is_restricted = sink.is_some_and(|configured| configured.is_restricted);
        let address_rules = is_restricted.then(|| self.handle.sink_guard());
        Arc::new(self.client.for_delivery().restricted(address_rules))
    }

    /// Returns the future that sends a message to its sink. A shutdown cancels the delivery only if
    /// nothing has been sent yet.
    fn send_unless_stopping(
        &self,
        sink: Option<SinkConfig>,
        message: Arc<Message>,
        client: Arc<HttpClient>,
    ) -> impl Future<Output = Answer> + use<> {
        let origin = self.handle.origin();
        let mut is_stopping = self.is_stopping.subscribe();
        async move {
            let Some(sink) = sink else {
                return Answer::Refused("the sink is no longer configured".into());
            };
            let should_cancel = async {
                let is_shutting_down = is_stopping.wait_for(|&stopping| stopping).await.is_ok();
                is_shutting_down && !client.may_have_sent()
            };

            // If `should_cancel` yields `false`, `select!` keeps waiting for the delivery.
            tokio::select! {
                biased;
                true = should_cancel => Answer::Refused("the node is stopping".into()),
                answer = sink.deliver(&message, &origin, &client) => answer,
            }
        }
    }

    /// Records the result of a delivery in the metrics, in the sink's status and in the log.
    fn record(&self, message: &Message, answer: &Answer, purpose: Purpose) {
        let sink = &*message.sink;
        let count = message.items.len();
        let (result, failure) = crate::handle::deliveries::result_of(answer);
        self.handle.meters().alerted(sink, result);
        let deliveries = self.handle.applied().deliveries();
        deliveries.record(&message.sink, self.handle.clock().wall(), failure);

        match failure {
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
            Some(why) if purpose == Purpose::Test => tracing::warn!(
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

    /// Calls the dead man's switches that are due and assigned to this node. Such a switch is a
    /// sink that raises its own alarm when the calls stop.
    ///
    /// A call states that alerting works, so no call is made unless the node is ready and all sinks
    /// work.
    fn call_switches(self: &Arc<Self>, now: Instant, last_calls: &mut BTreeMap<Arc<str>, Call>) {
        let config = self.config.load();
        // Forget the switches that are no longer configured.
        last_calls.retain(|name, _| find_sink(&config, name).is_some());

        let alert_status = self.handle.alert_status();
        let do_all_sinks_work = alert_status.is_delivered();
        let does_alerting_work = do_all_sinks_work && self.handle.is_ready();
        if !does_alerting_work {
            return;
        }

        for configured in &config.sinks {
            // Only a dead man's switch has an interval.
            let Some(interval) = configured.every else {
                continue;
            };
            let name = &configured.sink.name;
            let is_due = self.may_call_switch(&alert_status, name)
                && last_calls
                    .get_mut(name)
                    .is_none_or(|last| last.is_due(now, interval));
            if is_due {
                let call = self.call_switch(name, now);
                last_calls.insert(Arc::clone(name), call);
            }
        }
    }

    /// Whether this node is the one to tell a switch that alerting works.
    fn may_call_switch(&self, alert_status: &AlertStatus, name: &str) -> bool {
        let mut sinks = alert_status.sinks.iter();
        let Some(status) = sinks.find(|status| *status.name == *name) else {
            return false;
        };
        // A node that cannot reach the sink, or does not know yet which alerts are due, cannot
        // vouch for alerting.
        let can_vouch = !status.is_avoided;
        can_vouch && self.is_sender(status.sender.as_deref())
    }

    /// Whether this node is the `sender` of a sink. A standalone node sends to all sinks.
    fn is_sender(&self, sender: Option<&str>) -> bool {
        let is_standalone = self.handle.view().cluster_view().is_none();
        is_standalone || sender == Some(&*self.handle.identity().name)
    }

    /// Starts one call to a dead man's switch.
    fn call_switch(self: &Arc<Self>, sink: &str, now: Instant) -> Call {
        let (reply, result) = oneshot::channel();
        let message = test_message(sink, self.handle.clock().wall());
        let done: OnResult = Box::new(|answer| drop(reply.send(answer)));
        self.deliver(message, Purpose::Regular, done);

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
