//! Consumes RabbitMQ queues in order, with one consumer per queue across a group of processes.
//!
//! Each resource of the group is the name of a queue. Start reading at [`Consumer::consume`], and
//! put your own code in [`Consumer::process`].

use std::sync::Arc;
use std::time::Duration;

use amqprs::channel::{
    BasicAckArguments, BasicConsumeArguments, BasicQosArguments, Channel, ConsumerMessage,
    QueueDeclareArguments,
};
use amqprs::connection::{Connection, OpenConnectionArguments};
use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use jiff::fmt::friendly::SpanParser;
use rebalanser::{Ending, Group, Work};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{sleep, timeout};

/// How long a request to the broker may take, and how often an idle subscription is verified.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Consumes this member's share of the group's RabbitMQ queues, and prints each message as JSON.
#[derive(Parser)]
struct Arguments {
    /// The broker
    #[arg(long, value_name = "URL", env = "AMQP_URL", hide_env_values = true)]
    #[arg(default_value = "amqp://guest:guest@127.0.0.1:5672")]
    amqp: String,
    /// The group's registry
    #[arg(long, value_name = "URL", env = "REBALANSER_REGISTRY")]
    #[arg(hide_env_values = true, default_value = "log://127.0.0.1:7440")]
    registry: String,
    /// The group's name
    #[arg(long)]
    group: String,
    /// This member's name, unique in the group
    #[arg(long)]
    name: String,
    /// How long a member may be silent before others take its queues [default: the registry's]
    #[arg(long, value_name = "TIME", value_parser = |text: &str| SpanParser::new().parse_unsigned_duration(text))]
    ttl: Option<Duration>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let logs = tracing_subscriber::fmt().with_writer(std::io::stderr);
    logs.init();
    let broker = OpenConnectionArguments::try_from(&*arguments.amqp);
    let consumer = Arc::new(Consumer {
        broker: broker.context("--amqp must look like amqp://USER:PASSWORD@HOST:PORT/VHOST")?,
        member: arguments.name.clone(),
    });
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    let group = Group::new(registry::open(&arguments.registry)?, &arguments.group);
    let mut config = group.config().named(&arguments.name);
    if let Some(ttl) = arguments.ttl {
        config = config.with_ttl(ttl);
    }
    let member = group.try_join_with(config, move |work| Arc::clone(&consumer).run(work))?;
    let ending = tokio::select! {
        ending = member.ended() => ending,
        _ = terminate.recv() => member.leave().await,
        _ = interrupt.recv() => member.leave().await,
    };
    match ending {
        Ending::Left => Ok(()),
        other => bail!("{other}"),
    }
}

struct Consumer {
    broker: OpenConnectionArguments,
    member: String,
}

impl Consumer {
    /// Runs while this member owns a queue. After an error, the library calls it again with backoff. After
    /// three in a row, it moves the queue to another member.
    async fn run(self: Arc<Self>, work: Work) -> Result<()> {
        self.print(&work, "started", "");
        let result = self.consume(&work).await;
        if let Err(error) = &result {
            self.print(&work, "failed", &format!("{error:#}"));
        }

        self.print(&work, "stopped", "");
        result
    }

    /// Processes one message at a time until the queue moves to another member.
    async fn consume(&self, work: &Work) -> Result<()> {
        // With a connection per queue, a failure returns only this queue's message to the broker.
        let connection = tokio::select! {
            opened = request(Connection::open(&self.broker)) => opened,
            // A silent broker must not delay a handover.
            () = work.stopped() => return Ok(()),
        };
        let connection = connection.context("cannot connect to the broker")?;
        let channel = request(connection.open_channel(None)).await?;
        let mut messages = subscribe(&channel, work.resource()).await?;

        loop {
            let next = tokio::select! {
                biased;
                () = work.stopped() => break,
                next = timeout(TIMEOUT, messages.recv()) => next,
            };
            let Ok(message) = next else {
                verify_subscription(&channel, work.resource()).await?;
                continue;
            };

            let message = message.context("the broker closed the channel")?;
            let tag = message.deliver.context("no delivery tag")?.delivery_tag();
            // A message that has begun is finished and acknowledged, so a handover repeats nothing.
            self.process(work, &message.content.unwrap_or_default())
                .await?;
            request(channel.basic_ack(BasicAckArguments::new(tag, false))).await?;
        }

        // The queue is released when this function returns. By then, the broker must have put the
        // prefetched message back at the head of the queue.
        request(channel.close()).await?;
        request(connection.close()).await
    }

    /// Your code. It must be idempotent, because a crash repeats the message that was in progress.
    /// Pass `work.token()` along with writes, so that a database can reject a former owner.
    async fn process(&self, work: &Work, body: &[u8]) -> Result<()> {
        self.print(work, "message", &String::from_utf8_lossy(body));
        sleep(Duration::from_millis(20)).await;
        Ok(())
    }

    #[expect(clippy::print_stdout, reason = "the output of the example")]
    fn print(&self, work: &Work, event: &str, text: &str) {
        let (member, queue, token) = (&self.member, work.resource(), work.token());
        let line = json!({
            "event": event, "member": member, "queue": queue, "token": token, "text": text,
        });
        println!("{line}");
    }
}

/// Declares the queue if it is missing, and becomes its only consumer.
async fn subscribe(channel: &Channel, queue: &str) -> Result<UnboundedReceiver<ConsumerMessage>> {
    let declare = QueueDeclareArguments::durable_client_named(queue);
    let declared = request(channel.queue_declare(declare)).await;
    declared.context("cannot declare a durable classic queue; see the broker's log")?;
    request(channel.basic_qos(BasicQosArguments::new(0, 1, false))).await?;
    // A paused or partitioned former owner may still hold an unacknowledged message. `exclusive`
    // makes the broker refuse this consumer until that message is back, which preserves the order.
    let mut consume = BasicConsumeArguments::new(queue, "");
    consume.exclusive(true);
    let subscribed = request(channel.basic_consume_rx(consume)).await;
    let (_, messages) = subscribed.context("cannot subscribe; is another consumer connected?")?;
    Ok(messages)
}

/// An idle consumer cannot otherwise distinguish an empty queue from a deleted one.
async fn verify_subscription(channel: &Channel, queue: &str) -> Result<()> {
    let mut inspect = QueueDeclareArguments::new(queue);
    inspect.passive(true);
    let state = request(channel.queue_declare(inspect)).await;
    let state = state.context("the queue or the connection is gone")?;
    let is_subscribed = state.is_some_and(|(_, _, consumers)| consumers > 0);
    ensure!(is_subscribed, "the broker cancelled the subscription");
    Ok(())
}

async fn request<T>(call: impl Future<Output = Result<T, amqprs::error::Error>>) -> Result<T> {
    let response = timeout(TIMEOUT, call).await;
    Ok(response.with_context(|| format!("no response from the broker within {TIMEOUT:?}"))??)
}
