"""Programs on real client libraries, with RabbitMQ and PostgreSQL. This is the campaign's suite `consumers`.

The programs follow their libraries' conventions and the manual. Do not adapt them to the package.
All members append their output to one file, so work overlaps if a token appears there after a larger one.
"""

from __future__ import annotations

import collections
import contextlib
import http.client
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pika
import postgres
import pytest
import rabbitmq
import yaml
from conftest import PROGRAM, ROOT, TIMEOUT_S, Sandbox, until

EXAMPLE = ROOT / "examples/rabbitmq-python/consumer.py"
PROGRAMS = [EXAMPLE, *sorted(Path(__file__).with_name("programs").glob("*.py"))]
#: A process per resource must also exit after the grace period, which takes seconds on a busy machine.
MODES = [pytest.param(["--multiplex"], id="multiplex"), pytest.param(["--stop-timeout=20s"], id="processes")]
OUTPUT = re.compile(r"(orders-\d) \(token (\d+)\): (?:(began|handled) b'(\d+)'|scheduled)")
QUEUES = [f"orders-{number}" for number in range(6)]
#: The seconds between two messages of a queue. Tasks and threads take longer, so every stop finds some in progress.
INTERVAL_S = 0.4


class Trial:
    """A group whose queues receive numbered messages whenever the test waits."""

    def __init__(self, sandbox: Sandbox, broker: rabbitmq.Broker) -> None:
        self.sandbox = sandbox
        self.broker = broker
        self.members: dict[str, subprocess.Popen[bytes]] = {}
        #: The number of messages that each queue has received.
        self.published = 0
        self.connect()
        for queue in QUEUES:
            self.channel.queue_delete(queue)
            self.channel.queue_declare(queue, durable=True)

    def connect(self) -> None:
        self.channel = pika.BlockingConnection(pika.URLParameters(self.broker.url)).channel()

    def call(self, *arguments: str) -> bytes:
        return subprocess.check_output([PROGRAM, *arguments], env=self.sandbox.environment, timeout=TIMEOUT_S)

    def join(self, name: str, program: Path, flags: list[str]) -> None:
        command = [PROGRAM, "run", "--name", name, *flags, "--", sys.executable, "-B", str(program)]
        self.members[name] = self.sandbox.spawn("members", command)

    def leave(self, name: str) -> None:
        member = self.members.pop(name)
        member.terminate()
        self.publish_until(f"{name} exits", lambda: member.poll() is not None)
        assert member.returncode == 0

    def publish_until(self, description: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        persistent = pika.BasicProperties(delivery_mode=pika.DeliveryMode.Persistent)
        while not condition():
            assert time.monotonic() < deadline, f"stuck: timed out waiting until {description}"
            for queue in QUEUES:
                self.channel.basic_publish("", queue, str(self.published), persistent)
            self.published += 1
            self.channel.connection.sleep(INTERVAL_S)

    def handled(self, queue: str) -> list[int]:
        """The queue's handled messages, in order. Fails if its owners have overlapped."""
        numbers = []
        latest = 0
        for resource, token, event, number in OUTPUT.findall(self.sandbox.log("members")):
            if resource != queue:
                continue
            assert int(token) >= latest, f"overlap: token {token} used {queue} after token {latest}"
            latest = int(token)
            if event == "handled":
                numbers.append(int(number))
        return numbers

    def consumer_count(self, queue: str) -> int:
        return self.channel.queue_declare(queue, passive=True).method.consumer_count

    def is_balanced(self, queues: list[str]) -> bool:
        resources = json.loads(self.call("status", "--json"))["resources"]
        counts = collections.Counter(resource["member"] for resource in resources if resource["served"])
        shares = [counts[name] for name in self.members]
        return sum(shares) == len(queues) and max(shares) - min(shares) <= 1

    def expect_progress(self, queues: list[str]) -> None:
        """Waits for messages that are not yet published, because stuck work can count as served."""
        target = self.published + 5
        for queue in queues:
            self.publish_until(
                f"new messages of {queue} are handled",
                lambda queue=queue: any(number >= target for number in self.handled(queue)),
            )

    def settle(self, queues: list[str]) -> None:
        self.publish_until(f"{list(self.members)} share {queues}", lambda: self.is_balanced(queues))
        self.expect_progress(queues)

    def remove_and_add(self, removed: str, queues: list[str]) -> None:
        self.call("remove", removed)
        self.publish_until(f"{removed} has no consumer", lambda: self.consumer_count(removed) == 0)
        self.settle([queue for queue in queues if queue != removed])
        self.call("add", removed)
        self.settle(queues)

    def expect_no_loss(self, queues: list[str]) -> None:
        def missing() -> list[str]:
            expected = set(range(self.published))
            return [f"{queue}/{number}" for queue in queues for number in expected.difference(self.handled(queue))]

        # The assertion below names the messages.
        with contextlib.suppress(AssertionError):
            until(lambda: not missing())
        lost = missing()
        assert not lost, f"lost {len(lost)} messages: {lost}"


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[rabbitmq.Broker]:
    with rabbitmq.running(Sandbox(tmp_path_factory.mktemp("broker"))) as broker:
        yield broker


@pytest.fixture
def trial(sandbox: Sandbox, broker: rabbitmq.Broker) -> Iterator[Trial]:
    with postgres.running(sandbox) as server:
        server.query("CREATE TABLE messages (queue text, body bytea)")
        sandbox.environment["AMQP_URL"] = broker.url
        # `run` would remove the login from a copy of the registry's URL.
        sandbox.environment["DATABASE_URL"] = f"host=127.0.0.1 port={server.port} user=app dbname=postgres"
        sandbox.environment["REBALANSER_REGISTRY"] = postgres.url(server)
        sandbox.environment["REBALANSER_GROUP"] = "orders"
        folders = [os.path.dirname(PROGRAM), os.path.dirname(sys.executable), os.environ["PATH"]]
        sandbox.environment["PATH"] = os.pathsep.join(folders)
        trial = Trial(sandbox, broker)
        yield trial

        # Workers must not survive into the next test, which uses the same queues.
        for member in trial.members.values():
            member.terminate()
        for member in trial.members.values():
            member.wait(TIMEOUT_S)
        trial.channel.connection.close()


@pytest.mark.parametrize("flags", MODES)
@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.stem)
def test_joins_leaves_and_removals(trial: Trial, program: Path, flags: list[str]) -> None:
    queues = QUEUES[:4]
    # The first queue runs alone, so that it opens whatever the program opens on demand.
    trial.call("add", queues[0])
    trial.join("ann", program, flags)
    trial.settle(queues[:1])
    trial.call("add", *queues[1:])
    trial.settle(queues)
    trial.remove_and_add(queues[0], queues)

    trial.join("ben", program, flags)
    trial.settle(queues)
    # Queues return to a process that has had them before, and then leave it again.
    trial.leave("ben")
    trial.settle(queues)
    trial.join("cat", program, flags)
    trial.settle(queues)
    trial.leave("ann")
    trial.settle(queues)
    trial.remove_and_add(queues[-1], queues)

    trial.expect_no_loss(queues)
    log = trial.sandbox.log("members")
    assert not re.findall(".*command_killed.*", log)
    if program == EXAMPLE:
        assert not re.findall("Traceback|.*command_failed.*", log)
        if "--multiplex" in flags:
            assert log.count("command_started") == 3, "a member has restarted its process"
        for queue in queues:
            assert trial.handled(queue) == list(range(trial.published))


def test_a_queue_that_always_fails_does_not_stop_the_others(
    trial: Trial, record_property: Callable[[str, object], None]
) -> None:
    bad, *healthy = QUEUES
    trial.call("add", *QUEUES)
    trial.join("ann", Path(__file__).with_name("programs") / "close_after_loop.py", ["--multiplex"])
    trial.settle(QUEUES)
    trial.channel.basic_publish("", bad, "not a number")
    trial.publish_until("the queue has failed four times", lambda: trial.sandbox.log("members").count("failed:") >= 4)

    # A queue works if it has handled the latest message.
    samples = []
    for _ in range(int(60 / INTERVAL_S)):
        target = trial.published + 1
        trial.publish_until("a message is published", lambda target=target: trial.published == target)
        samples += [max(trial.handled(queue)) == target - 1 for queue in healthy]
    share = sum(samples) / len(samples)
    record_property("share of the time in which the healthy queues worked", f"{share:.1%}")
    assert share >= 0.98
    trial.expect_no_loss(healthy)

    trial.leave("ann")
    assert not re.findall(".*command_killed.*", trial.sandbox.log("members"))


def test_the_example_survives_a_killed_member_and_a_restart_of_the_broker(trial: Trial) -> None:
    trial.call("add", *QUEUES)
    trial.join("ann", EXAMPLE, ["--multiplex"])
    trial.join("ben", EXAMPLE, ["--multiplex"])
    trial.settle(QUEUES)
    trial.members.pop("ann").kill()
    trial.settle(QUEUES)

    trial.channel.connection.close()
    trial.broker.stop()
    trial.broker.start()
    trial.connect()
    trial.settle(QUEUES)
    trial.expect_no_loss(QUEUES)


def test_the_documented_commands_run_the_example(trial: Trial) -> None:
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/rebalanser/rabbitmq.md").read_text(), re.DOTALL)
    block = next(block for block in blocks if "rebalanser run" in block)
    assert EXAMPLE.name in block
    # The fixture replaces the lines that install the packages and name the servers.
    add, run = re.findall("^rebalanser .*", block, re.MULTILINE)
    trial.members["ann"] = trial.sandbox.spawn("members", ["sh", "-ec", f"{add}\nexec {run}"], cwd=ROOT)
    trial.expect_progress(QUEUES[:4])


def start_pod(trial: Trial, name: str) -> None:
    """Runs the Deployment's command with local paths and a local port, and waits until its probes pass."""
    config, deployment = yaml.safe_load_all(EXAMPLE.with_name("deployment.yaml").read_text())
    container = deployment["spec"]["template"]["spec"]["containers"][0]
    volume = trial.sandbox.folder / name
    volume.mkdir()
    for file, content in config["data"].items():
        (volume / file).write_text(content)

    port = rabbitmq.free_port()
    replacements = {
        "/app/consumer.py": str(EXAMPLE),
        f"$({container['env'][0]['name']})": name,
        f":{container['ports'][0]['containerPort']}": f"127.0.0.1:{port}",
        container["volumeMounts"][0]["mountPath"]: str(volume),
    }
    command = container["command"]
    for old, new in replacements.items():
        command = [argument.replace(old, new) for argument in command]
    trial.members[name] = trial.sandbox.spawn("members", command)

    def passes(probe: str) -> bool:
        request = container[probe]["httpGet"]
        assert request["port"] == container["ports"][0]["name"]
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as client:
            client.request("GET", request["path"])
            return client.getresponse().status == 200

    trial.publish_until(f"{name} listens", lambda: rabbitmq.is_listening(port))
    trial.publish_until(f"{name} is ready", lambda: passes("livenessProbe") and passes("readinessProbe"))


def test_a_rollout_of_the_deployment_handles_each_message_once(trial: Trial) -> None:
    for number in range(3):
        start_pod(trial, f"old-{number}")
    trial.expect_progress(QUEUES)
    trial.call("rebalance")
    trial.settle(QUEUES)
    for number in range(3):
        start_pod(trial, f"new-{number}")
        trial.leave(f"old-{number}")
        trial.settle(QUEUES)

    trial.expect_no_loss(QUEUES)
    for queue in QUEUES:
        assert trial.handled(queue) == list(range(trial.published))


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_single_active_consumer_gives_all_queues_to_one_consumer(broker: rabbitmq.Broker, kind: str) -> None:
    """The manual makes this statement about RabbitMQ."""
    queues = [f"{kind}-{number}" for number in range(12)]
    arguments = {"x-single-active-consumer": True, "x-queue-type": kind}
    receivers = []
    channels = {}
    for name in ["first", "second", "third"]:
        channel = pika.BlockingConnection(pika.URLParameters(broker.url)).channel()
        channels[name] = channel
        for queue in queues:
            channel.queue_declare(queue, durable=True, arguments=arguments)
            channel.basic_consume(queue, lambda *_, name=name: receivers.append(name), auto_ack=True)
    for queue in queues:
        channels["third"].basic_publish("", queue, "message")

    def has_received_all() -> bool:
        for channel in channels.values():
            channel.connection.process_data_events()
        return len(receivers) == len(queues)

    until(has_received_all)
    for channel in channels.values():
        channel.connection.close()
    assert set(receivers) == {"first"}
