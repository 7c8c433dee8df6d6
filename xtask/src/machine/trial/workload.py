"""The containers that are monitored, all made from busybox."""

from __future__ import annotations

import itertools
import json
import os
import shlex
import shutil
import signal
import tempfile
import time
from datetime import datetime
from pathlib import Path

from steps import expect, run

# Every container has this in its environment.
SECRET = "hunter2-secret"
# Process 1 ignores a signal for which it has no handler.
IDLE = "trap exit TERM; while :; do sleep 86400 & wait; done"
SERVE = f"httpd -p 8080 -h /www; {IDLE}"
# These end at `trigger`.
CRASHES = f"trap 'exit 3' USR1; {IDLE}"
FINISHES = f"trap 'exit 0' USR1; {IDLE}"

RESTART = "--restart unless-stopped"
# Healthy at once, and then not checked again during a scenario.
RARELY_CHECKED = "--health-cmd 'exit 0' --health-interval 1h --health-start-period 1m --health-start-interval 5s"

PORTS = itertools.count(18000)

# A service of a Compose file.
Service = dict[str, object]


def import_images() -> None:
    """Creates three versions. The second takes longer to start than `fall` checks, and the third never works."""
    ready = f": >/ready; {IDLE}"
    for version, script in enumerate([ready, f"sleep 70; {ready}", IDLE], start=1):
        with tempfile.TemporaryDirectory() as folder:
            root = Path(folder, "root")
            for name in ("bin", "www"):
                (root / name).mkdir(parents=True)
            shutil.copy("/bin/busybox", root / "bin")
            for program in ("sh", "sleep", "tail", "test", "httpd", "wget"):
                (root / "bin" / program).symlink_to("busybox")
            (root / "www/healthz").write_text("ok")
            (root / "main").write_text(script)
            archive = shutil.make_archive(f"{folder}/image", "tar", root)
            run(f"docker import {archive} app:{version}")


def port() -> str:
    """The option that publishes an unused port."""
    return f"--publish {next(PORTS)}:8080"


def command(name: str, options: str, script: str) -> str:
    """The `docker run` of a script."""
    # Under emulation, a network and a seccomp filter each take seconds to set up.
    needs_network = "--expose" in options or "--publish" in options
    network = "bridge" if needs_network else "host"
    fast = f"--runtime crun --security-opt seccomp=unconfined --network {network}"
    return f"docker run --name {name} --env SECRET={SECRET} {options} {fast} app:1 sh -c {shlex.quote(script)}"


def start(name: str, options: str = "", script: str = IDLE) -> None:
    run(command(name, f"--detach {options}", script))


def unit(name: str, script: str) -> str:
    """The command that runs a service with `--rm` from a systemd unit."""
    docker = command(name, f"--rm {port()}", script)
    return f"systemd-run --collect --unit {name} {docker}"


def trigger(container: str) -> None:
    """Sends SIGUSR1. After `docker kill`, the daemon would take the exit for a stop, and not restart the container."""
    process = int(run(f"docker inspect --format {{{{.State.Pid}}}} {container}"))
    # The number 0 would signal this process's own group.
    expect(process > 0, f"the container {container} does not run")
    os.kill(process, signal.SIGUSR1)


def started(container: str) -> float:
    """The Unix time of the container's last start."""
    text = run(f"docker inspect --format {{{{.State.StartedAt}}}} {container}")
    return datetime.fromisoformat(text).timestamp()


def wait_for_age(container: str, seconds: float) -> None:
    remaining = started(container) + seconds - time.time()
    time.sleep(max(remaining, 0))


def service(script: str, **settings: object) -> Service:
    return {
        "image": "app:1",
        "command": ["sh", "-c", script],
        "runtime": "crun",
        "network_mode": "host",
        "security_opt": ["seccomp=unconfined"],
        "environment": {"SECRET": SECRET},
        **settings,
    }


def release(version: int) -> dict[str, Service]:
    """A project whose service `web` has this version of the image."""
    check = {"test": ["CMD", "test", "-e", "/ready"], "interval": "20s"}
    web = service("exec sh /main", image=f"app:{version}", restart="unless-stopped", healthcheck=check)
    return {"web": web}


def write_project(name: str, services: dict[str, Service]) -> Path:
    file = Path(f"/root/{name}.yaml")
    file.write_text(json.dumps({"name": name, "services": services}))
    return file


def compose(name: str, services: dict[str, Service], arguments: str) -> None:
    file = write_project(name, services)
    run(f"docker compose --file {file} {arguments}")
