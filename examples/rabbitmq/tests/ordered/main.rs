//! The example against a real broker, while members join, leave and are killed.
//!
//! If each member joins a separate group, it fails with "two consumers" at the second join.

mod broker;
mod history;

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use amqprs::BasicProperties;
use amqprs::channel::{BasicPublishArguments, Channel, QueueDeclareArguments};
use amqprs::connection::{Connection, OpenConnectionArguments};
use anyhow::{Result, anyhow, ensure};
use rebalanser::Group;
use registry::log::{Member, Settings};
use testkit::{Process, Signal, Wait, command};
use tokio::runtime::Runtime;

use history::{CUT_OFF, History};

const QUEUES: [&str; 6] = ["q0", "q1", "q2", "q3", "q4", "q 5"];
/// Messages per queue before each step: enough for several seconds of work.
const BATCH: u64 = 150;

#[derive(Clone, Copy, Debug)]
enum Step {
    Join,
    Leave,
    Kill,
}

#[test]
#[ignore = "needs rabbitmq-server, and takes a minute"]
fn every_message_is_processed_in_order_by_one_consumer_at_a_time() {
    with_broker(join_leave_and_kill);
}

#[test]
#[ignore = "needs rabbitmq-server, and takes a minute"]
fn the_queues_of_a_member_that_cannot_reach_the_broker_move_to_the_others() {
    with_broker(|test| {
        // Connections to it succeed and then stay silent, so each attempt takes the whole timeout.
        let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
        test.spawn(CUT_OFF, silent.local_addr()?.port())?;
        wait("it has started every queue", || {
            Ok(test.history()?.queues.len() == QUEUES.len())
        })?;

        test.publish()?;
        test.join()?;
        wait("the other member processes every queue", || {
            let mut queues = test.history()?.queues.into_values();
            Ok(queues.all(|queue| queue.last > 0))
        })
    });
}

fn with_broker(scenario: fn(&mut Test<'_>) -> Result<()>) {
    // The script of the same name in `PATH` insists on the system's user and directories.
    let server = "/usr/lib/rabbitmq/bin/rabbitmq-server";
    let Some(server) = testkit::program("ROUNDSMAN_TEST_RABBITMQ", server) else {
        return;
    };
    if !testkit::enter_network() {
        return;
    }

    let mut folder = tempfile::tempdir().expect("cannot create a temporary directory");
    folder.disable_cleanup(true);
    let run = || {
        let port = testkit::free_address().port();
        let _broker = broker::start(&server, folder.path(), port)?;
        scenario(&mut Test::new(folder.path(), port)?)
    };
    let logs = folder.path().display();
    run().unwrap_or_else(|error| panic!("{error:#}\nlogs: {logs}"));
    folder.disable_cleanup(false);
}

#[expect(clippy::print_stderr, reason = "the summary of a manual run")]
fn join_leave_and_kill(test: &mut Test<'_>) -> Result<()> {
    use Step::{Join, Kill, Leave};
    for step in [
        Join, Join, Join, Kill, Join, Leave, Join, Join, Kill, Kill, Join, Leave, Join, Kill,
    ] {
        test.publish()?;
        match step {
            Join => test.join()?,
            Leave => test.leave()?,
            Kill => test.kill()?,
        }
    }
    wait("every message is processed", || {
        let queues = test.history()?.queues.into_values();
        Ok(queues.filter(|queue| queue.last == test.published).count() == QUEUES.len())
    })?;
    while let Some((_, member)) = test.members.pop_front() {
        terminate(member)?;
    }
    // Without consumers, a message that was never acknowledged would be counted here.
    ensure!(test.declare()? == 0, "the broker still has messages");
    let History { repeats, .. } = test.history()?;
    ensure!(repeats > 0, "no kill interrupted a message");
    let total = test.published * QUEUES.len() as u64;
    eprintln!("{total} messages in order, {repeats} repeated after a kill");
    Ok(())
}

struct Test<'a> {
    folder: &'a Path,
    port: u16,
    registry: String,
    /// The oldest member comes first.
    members: VecDeque<(String, Process)>,
    joined: usize,
    /// The number of messages in each queue so far.
    published: u64,
    channel: Channel,
    // Dropping these needs the runtime, so they come first.
    _connection: Connection,
    _log: Member,
    runtime: &'static Runtime,
    _entered: tokio::runtime::EnterGuard<'static>,
}

impl<'a> Test<'a> {
    fn new(folder: &'a Path, port: u16) -> Result<Self> {
        let runtime: &Runtime = Box::leak(Box::new(Runtime::new()?));
        let entered = runtime.enter();
        let address = testkit::free_address().to_string();
        let log = runtime.block_on(Member::start(Settings {
            listen: address.clone(),
            join: Vec::new(),
            folder: folder.join("registry"),
        }))?;
        runtime.block_on(log.ready());
        let registry = format!("log://{address}");
        runtime.block_on(Group::new(registry::open(&registry)?, "orders").add(QUEUES))?;
        wait("the broker listens", || {
            Ok(std::net::TcpStream::connect(("127.0.0.1", port)).is_ok())
        })?;
        let login = OpenConnectionArguments::new("127.0.0.1", port, "guest", "guest");
        let connection = runtime.block_on(Connection::open(&login))?;
        let test = Self {
            folder,
            port,
            registry,
            members: VecDeque::new(),
            joined: 0,
            published: 0,
            channel: runtime.block_on(connection.open_channel(None))?,
            _connection: connection,
            _log: log,
            runtime,
            _entered: entered,
        };
        test.declare()?;
        Ok(test)
    }

    /// Declares the queues, and returns the number of messages that wait in them.
    fn declare(&self) -> Result<u32> {
        let mut waiting = 0;
        for queue in QUEUES {
            let declare = QueueDeclareArguments::durable_client_named(queue);
            let state = self.runtime.block_on(self.channel.queue_declare(declare))?;
            waiting += state.map_or(0, |(_, messages, _)| messages);
        }
        Ok(waiting)
    }

    fn publish(&mut self) -> Result<()> {
        for _ in 0..BATCH {
            self.published += 1;
            for queue in QUEUES {
                self.runtime.block_on(self.channel.basic_publish(
                    BasicProperties::default(),
                    self.published.to_string().into_bytes(),
                    BasicPublishArguments::new("", queue),
                ))?;
            }
        }
        Ok(())
    }

    fn join(&mut self) -> Result<()> {
        self.joined += 1;
        let name = format!("m{}", self.joined);
        self.spawn(&name, self.port)?;
        self.wait_until_busy(&name)
    }

    /// Starts a member that expects the broker on `port`.
    fn spawn(&mut self, name: &str, port: u16) -> Result<()> {
        let member = Process::spawn(
            command(env!("CARGO_BIN_EXE_rebalanser-rabbitmq"))
                .args(["--group", "orders", "--name", name, "--ttl", "5s"])
                .args(["--registry", &self.registry])
                .arg(format!("--amqp=amqp://guest:guest@127.0.0.1:{port}"))
                .stdout(self.output()?)
                .stderr(File::create(self.folder.join(format!("{name}.log")))?),
        );
        self.members.push_back((name.to_owned(), member));
        Ok(())
    }

    fn leave(&mut self) -> Result<()> {
        let (name, member) = self.members.pop_front().expect("a member");
        self.wait_until_busy(&name)?;
        terminate(member)
    }

    fn kill(&mut self) -> Result<()> {
        let (name, member) = self.members.pop_front().expect("a member");
        self.wait_until_busy(&name)?;
        drop(member);
        let line = format!("{{\"event\":\"killed\",\"member\":\"{name}\"}}\n");
        Ok(self.output()?.write_all(line.as_bytes())?)
    }

    /// Waits until a member has processed several more messages, so that every step hits live work.
    fn wait_until_busy(&mut self, name: &str) -> Result<()> {
        let count = |history: &History| history.processed.get(name).copied().unwrap_or(0);
        let before = count(&self.history()?);
        wait(&format!("{name} processes messages"), || {
            let history = self.history()?;
            let mut queues = history.queues.values();
            if queues.any(|queue| queue.last == self.published) {
                self.publish()?;
            }
            Ok(count(&history) >= before + 20)
        })
    }

    fn output(&self) -> Result<File> {
        let path = self.folder.join("output.jsonl");
        Ok(File::options().create(true).append(true).open(path)?)
    }

    fn history(&self) -> Result<History> {
        History::check(&fs::read_to_string(self.folder.join("output.jsonl"))?)
    }
}

fn terminate(mut member: Process) -> Result<()> {
    member.signal(Signal::TERM);
    wait("the member exits", || Ok(member.0.try_wait()?.is_some()))?;
    let status = member.0.wait()?;
    ensure!(status.success(), "the member ended with {status}");
    Ok(())
}

/// Waits until `done` returns true. An error ends the wait at once.
fn wait(what: &str, mut done: impl FnMut() -> Result<bool>) -> Result<()> {
    Wait::secs(120).every_ms(200).poll(|| match done() {
        Ok(false) => Err(anyhow!("timed out: {what}")),
        result => Ok(result.map(drop)),
    })?
}
