"""Workers inside gunicorn and uvicorn, whose master process outlives them."""

from __future__ import annotations

import json
import os
import re
import signal
import sys

import pytest
from conftest import TIMEOUT_S, Group, Sandbox, until
from test_protocol import Start, stopped

APPLICATION = """
    import contextlib

    async def consume(work):
        # The helper outlives a worker that is killed. It holds the lock for as long as it uses the resource.
        lock = open(work.resource + ".lock", "w")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            note("overlap", work.resource)
        with lock:
            helper = await asyncio.create_subprocess_exec("sleep", "100", stdout=lock, start_new_session=True)
        note("start", work.resource, os.getpid())
        await work.wait()
        helper.kill()
        await helper.wait()

    options = {"release_on_return": not os.path.exists("restarts")}

    async def asgi(scope, receive, send):
        await receive()
        serving = asyncio.create_task(rebalanser.serve(consume, **options))
        await send({"type": "lifespan.startup.complete"})
        note("boot", token=os.getppid())
        await receive()
        serving.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await serving
        await send({"type": "lifespan.shutdown.complete"})

    def wsgi():
        threading.Thread(target=rebalanser.run, args=(consume,), kwargs=options, daemon=True).start()
        note("boot", token=os.getppid())
        return print
"""

SERVERS = {
    "gunicorn": ["--workers=3", "--bind=unix:socket", "--no-control-socket", "worker:wsgi()"],
    "uvicorn": ["--workers=3", "--uds=socket", "--lifespan=on", "--timeout-worker-healthcheck=60", "worker:asgi"],
}


@pytest.mark.parametrize("server", SERVERS)
def test_a_web_server_survives_handovers_and_its_dead_worker_is_noticed(
    group: Group, sandbox: Sandbox, server: str
) -> None:
    def workers(member: str) -> dict[str, int]:
        """The process that last started each resource."""
        return {resource: pid for _, resource, pid, name in sandbox.events("start") if name == member}

    def is_served_without(pid: int) -> bool:
        return all(workers("ann")[resource] != pid for resource in kept)

    group.add("a", "b", "c", "d")
    plain = sandbox.script("import fcntl", APPLICATION, "if __name__ == '__main__': rebalanser.run(consume, **options)")
    group.join("ann", [sys.executable, "-m", server, *SERVERS[server]], "--multiplex")
    until(lambda: len(workers("ann")) == 4 and len(sandbox.events("boot")) >= 3)
    [first] = set(workers("ann").values())

    group.join("bob", plain, "--multiplex")
    until(lambda: len(workers("bob")) == 2)
    kept = set("abcd") - set(workers("bob"))
    assert len(sandbox.events("start")) == 6

    os.kill(first, signal.SIGTERM)
    until(lambda: is_served_without(first))
    assert len({master for _, _, master, _ in sandbox.events("boot")}) == 1, "the web server was restarted"

    [second] = {workers("ann")[resource] for resource in kept}
    started = len(sandbox.events("start"))
    os.kill(second, signal.SIGKILL)
    until(lambda: {event[1] for event in sandbox.events("start")[started:]} >= kept)
    assert sandbox.events("overlap") == []
    assert "command_line_ignored" not in sandbox.log("ann")


@pytest.mark.parametrize("server", SERVERS)
def test_without_the_promise_a_web_server_is_restarted_and_the_log_names_the_option(
    group: Group, sandbox: Sandbox, server: str
) -> None:
    group.add("a", "b")
    sandbox.open_gate("restarts")
    sandbox.script("import fcntl; os.environ['REBALANSER_STOP_TIMEOUT_MS'] = '1000'", APPLICATION)
    group.join("ann", [sys.executable, "-m", server, *SERVERS[server]], "--multiplex")
    until(lambda: len(sandbox.events("start")) == 2)

    group.call("remove", "a").check_returncode()
    until(lambda: len(sandbox.events("start")) == 3)

    until(lambda: len({master for _, _, master, _ in sandbox.events("boot")}) == 2)
    assert "release_on_return=True" in sandbox.log("ann")
    assert not re.search("command_(killed|failed)|resource_failed", sandbox.log("ann"))


def test_resources_are_unserved_when_no_process_takes_over(group: Group, sandbox: Sandbox) -> None:
    def is_served() -> bool:
        [resource] = json.loads(group.call("status", "--json").stdout)["resources"]
        return resource["served"]

    group.add("a")
    command = sandbox.script("""
        if os.fork() == 0:
            rebalanser.run(lambda work: (note("start", token=os.getpid()), work.wait()), release_on_return=True)
        else:
            time.sleep(100)
    """)
    group.join("ann", command, "--multiplex")
    until(lambda: sandbox.events() and is_served())
    os.kill(sandbox.events()[0][2], signal.SIGTERM)
    until(lambda: not is_served())


def test_an_exit_stops_the_work_of_a_daemon_thread_before_it_joins_executors(start: Start, sandbox: Sandbox) -> None:
    worker = start("""
        def block(work):
            open("started", "w").close()
            while not work.is_stopped:
                time.sleep(0.01)

        async def consume(work):
            await asyncio.to_thread(block, work)
            await asyncio.to_thread(note, "cleanup")

        threading.Thread(target=rebalanser.run, args=(consume,), daemon=True).start()
        gate("started")
    """)
    worker.send("start")
    assert worker.receive() == {"type": "restart"}
    assert worker.process.wait(TIMEOUT_S) == 0
    assert sandbox.events("cleanup")


def test_the_work_of_a_daemon_thread_continues_while_another_thread_keeps_the_process(
    start: Start, sandbox: Sandbox
) -> None:
    worker = start("""
        def application():
            threading.main_thread().join()
            note("alone")
            gate("exit")

        threading.Thread(target=lambda: rebalanser.run(lambda work: None, release_on_return=True), daemon=True).start()
        threading.Thread(target=application).start()
        gate("return")
    """)
    worker.send("start")
    assert worker.receive() == stopped(completed=True)
    sandbox.open_gate("return")
    until(sandbox.events)
    worker.send("start", "b")
    assert worker.receive() == stopped("b", completed=True)
