"""The wheel in `ROUNDSMAN_TEST_WHEEL`, as a new user installs it. `cargo xtask packaged` runs this file."""

import os
import re
import subprocess
import sys
from pathlib import Path

import postgres
from conftest import ROOT, TIMEOUT_S, Sandbox, until


def test_the_wheel_alone_runs_the_first_example_of_the_manual(sandbox: Sandbox) -> None:
    wheel = Path(os.environ["ROUNDSMAN_TEST_WHEEL"]).resolve()
    manual = (ROOT / "docs/rebalanser/python.md").read_text()
    source, console = re.search(r"```python\n(.*?)```.*?```console\n(.*?)```", manual, re.DOTALL).groups()
    assert ROOT not in sandbox.folder.parents
    (sandbox.folder / "worker.py").write_text(source)
    (sandbox.folder / wheel.name).symlink_to(wheel)
    venv = sandbox.folder / "venv"
    subprocess.run([sys.executable, "-m", "venv", venv], check=True)
    sandbox.environment = {"PATH": str(venv / "bin"), "PIP_NO_INDEX": "1"}

    with postgres.running(sandbox) as server:
        console, urls = re.subn(r"postgres://\S+", postgres.url(server), console)
        assert urls == 1
        *setup, last = (line.removeprefix("$ ") for line in console.splitlines())
        member = sandbox.spawn("member", ["/bin/sh", "-ec", "\n".join([*setup, f"exec {last}"])])
        expected = ["processing q1", "processing q2"]
        until(lambda: member.poll() is not None or all(line in sandbox.log("member") for line in expected))
        assert member.poll() is None
        member.terminate()
        assert member.wait(TIMEOUT_S) == 0
    assert not re.search("Traceback|command_(killed|failed)", sandbox.log("member"))

    subprocess.run([venv / "bin/python", "-m", "rebalanser", "--version"], env={"PATH": ""}, cwd=venv, check=True)
    licences = venv.glob("lib/*/site-packages/rebalanser-*.dist-info/licenses/*")
    assert {file.name for file in licences} == {"LICENSE-APACHE", "LICENSE-MIT", "THIRD-PARTY-NOTICES.txt"}
