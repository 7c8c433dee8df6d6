"""The manual's worker that stores a checkpoint in PostgreSQL."""

from __future__ import annotations

import re
import signal
import sys

import postgres
from conftest import ROOT, TIMEOUT_S, Sandbox, until
from test_program import examples


def test_an_owner_that_was_paused_cannot_overwrite_the_checkpoint_of_the_next(sandbox: Sandbox) -> None:
    page = "docs/rebalanser/python.md"
    [source] = [source for source in examples(page) if "psycopg" in source]
    [schema] = re.findall(r"```sql\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    (sandbox.folder / "worker.py").write_text(source)

    with postgres.running(sandbox) as server:
        server.query(schema)
        sandbox.environment.update(DATABASE_URL=postgres.url(server), REBALANSER_MEMBER="m", REBALANSER_RESOURCE="q1")

        def position() -> int:
            return int(server.query("SELECT position FROM checkpoints") or 0)

        sandbox.environment["REBALANSER_TOKEN"] = "7"
        paused = sandbox.spawn("paused", [sys.executable, "worker.py"])
        until(lambda: position() >= 1)
        paused.send_signal(signal.SIGSTOP)

        sandbox.environment["REBALANSER_TOKEN"] = "8"
        later = sandbox.spawn("later", [sys.executable, "worker.py"])
        until(lambda: position() >= 4)
        later.terminate()
        assert later.wait(TIMEOUT_S) == 0
        saved = position()

        paused.send_signal(signal.SIGCONT)
        assert paused.wait(TIMEOUT_S) == 1
        assert position() == saved
    assert "a later owner has claimed q1" in sandbox.log("paused")
    assert "q1 at 1\n" not in sandbox.log("later")
