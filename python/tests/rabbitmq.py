"""Debian's RabbitMQ on loopback, with all its state in a sandbox."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
from collections.abc import Iterator

from conftest import TIMEOUT_S, Sandbox, until

SERVER = os.environ.get("ROUNDSMAN_TEST_RABBITMQ", "/usr/lib/rabbitmq/bin/rabbitmq-server")
#: One scheduler, which sleeps instead of spinning when it is idle, and no listener outside loopback.
ERLANG_FLAGS = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}"


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


class Broker:
    def __init__(self, sandbox: Sandbox, mapper_port: int) -> None:
        self.sandbox = sandbox
        self.port = free_port()
        self.url = f"amqp://guest:guest@127.0.0.1:{self.port}/"
        folder = sandbox.folder
        (folder / "rabbitmq.conf").write_text(f"listeners.tcp.1 = 127.0.0.1:{self.port}\n")
        self.environment = {
            "PATH": os.environ["PATH"],
            "LANG": "C.UTF-8",
            "HOME": folder,
            "ERL_EPMD_PORT": str(mapper_port),
            "RABBITMQ_NODENAME": "test@localhost",
            "RABBITMQ_DIST_PORT": str(free_port()),
            "RABBITMQ_CONFIG_FILE": folder / "rabbitmq.conf",
            "RABBITMQ_CONF_ENV_FILE": folder / "none",
            "RABBITMQ_ENABLED_PLUGINS_FILE": folder / "plugins",
            "RABBITMQ_MNESIA_BASE": folder / "data",
            "RABBITMQ_LOG_BASE": folder,
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_SCHEDULER_BIND_TYPE": "u",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": ERLANG_FLAGS,
        }

    def start(self) -> None:
        self.process = self.sandbox.spawn("broker", [SERVER], env=self.environment, start_new_session=True)
        until(lambda: self.process.poll() is not None or is_listening(self.port))
        assert self.process.poll() is None, self.sandbox.log("broker")

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(TIMEOUT_S)


@contextlib.contextmanager
def running(sandbox: Sandbox) -> Iterator[Broker]:
    # Erlang would start a port mapper that detaches and stays.
    port = free_port()
    sandbox.spawn("epmd", ["epmd", "-address", "127.0.0.1", "-port", str(port)], start_new_session=True)
    try:
        until(lambda: is_listening(port))
        broker = Broker(sandbox, port)
        broker.start()
        yield broker
    finally:
        for process in sandbox.processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
