"""Everyday work with containers, which pages nobody."""

from __future__ import annotations

import os
import shlex
import subprocess
import tempfile
from pathlib import Path

import workload
from node import Target
from steps import attempt_concurrently, each, eventually, expect, run
from watchers import HOST
from watching import LONG_RUN_SECONDS, discovered, established, page_nobody, send_nothing, wait_until_up, watch
from workload import FINISHES, IDLE, RARELY_CHECKED, RESTART

# Many programs take longer than an interval to stop, and then exit with a failure.
IDLE_UNTIL_FAILURE = "trap 'sleep 25; exit 143' TERM; sleep 86400 & wait"
# Lasts long enough for discovery to list the container.
FAILS_SOON = "sleep 20; exit 1"

KEYBOARD, TERMINAL = os.openpty()


def shell_has_state(expected: str) -> None:
    state = run("docker inspect --format '{{.State.Status}} {{.State.ExitCode}}' shell")
    expect(state == expected, f"the shell should be {expected}, but is {state}")


def start_long_runs() -> None:
    """Starts the containers that must have run for ten minutes, so that the setup counts towards that."""
    workload.start("backup", script=FINISHES)

    # A client that passes SIGTERM on to the shell would delay the reboot.
    options = f"--interactive --tty --sig-proxy=false {workload.port()}"
    shell = workload.command("shell", options, "sh")
    subprocess.Popen(shlex.split(shell), stdin=TERMINAL, stdout=TERMINAL, stderr=TERMINAL)
    eventually(lambda: shell_has_state("running 0"))


def restart_by_hand_sends_nothing() -> None:
    workload.start("tended", RESTART)
    targets = established("tended")
    run("docker restart tended")
    send_nothing(targets)


def brief_pause_sends_nothing() -> None:
    workload.start("snapshot", f"{RESTART} {RARELY_CHECKED}")
    targets = established("snapshot")
    run("sh -c 'docker pause snapshot && sleep 2 && docker unpause snapshot'")
    send_nothing(targets)


def fails(command: str, status: int) -> None:
    result = attempt_concurrently(command)
    expect(result.returncode == status, f"`{command}` exited with {result.returncode}: {result.stdout}")


def failed_commands_send_nothing() -> None:
    fails(workload.command("typo", "", "no-such-command"), 127)
    fails("docker run --name missing --network none app:1 no-such-program", 127)
    fails(workload.command("ad-hoc", "--rm", FAILS_SOON), 1)
    send_nothing(discovered("typo") + discovered("missing") + discovered("ad-hoc"))


def failed_build_step_sends_nothing() -> None:
    step = f": build step; {FAILS_SOON}"
    with tempfile.TemporaryDirectory() as context:
        Path(context, "Dockerfile").write_text(f"FROM app:1\nRUN {step}\n")
        # Only the classic builder runs its steps in containers.
        fails(f"env DOCKER_BUILDKIT=0 docker build --network none {context}", 1)

    listed = run("docker ps --all --no-trunc --format '{{.Names}} {{.Command}}'")
    names = [line.split()[0] for line in listed.splitlines() if step in line]
    expect(len(names) == 1, f"the build should leave one container: {listed}")
    send_nothing(discovered(names[0]))


def interactive_shell_sends_nothing() -> None:
    workload.wait_for_age("shell", LONG_RUN_SECONDS + 30)
    os.write(KEYBOARD, b"exit 1\n")
    eventually(lambda: shell_has_state("exited 1"))
    send_nothing(discovered("shell"))


def migration_pages_nobody() -> None:
    workload.compose("schema", {"migrate": workload.service(FINISHES)}, "up --detach")
    targets = wait_until_up(discovered("schema-migrate-1"))
    workload.trigger("schema-migrate-1")
    page_nobody(targets)


def long_backup_pages_nobody_and_leaves() -> None:
    targets = established("backup", LONG_RUN_SECONDS)
    workload.trigger("backup")
    page_nobody(targets)
    eventually(each(targets, Target.is_absent))


def stopped_unit_pages_nobody() -> None:
    run(workload.unit("retired", IDLE_UNTIL_FAILURE))
    targets = wait_until_up(discovered("retired"))
    run("systemctl stop retired")
    page_nobody(targets)


def scaling_down_pages_nobody() -> None:
    project = {"worker": workload.service(IDLE, restart="unless-stopped")}
    workload.compose("pool", project, "up --detach --scale worker=2")
    targets = established("pool-worker-1") + established("pool-worker-2")
    workload.compose("pool", project, "up --detach --scale worker=1")
    page_nobody(targets)


def new_image_keeps_the_history_and_pages_nobody() -> None:
    workload.compose("shop", workload.release(1), "up --detach")
    targets = watch("shop-web-1")
    histories = [target.transitions() for target in targets]
    group = Target(HOST, "docker/shop-web-1").read()["group"]
    expect(group == "shop", f"the group should be the project, shop, but is {group}")

    update = workload.release(2)
    workload.compose("shop", update, "up --detach")
    workload.compose("shop", update, f"run --detach --name shop-task web sh -c '{FAILS_SOON}'")
    send_nothing(targets + discovered("shop-task"))
    for target, history in zip(wait_until_up(targets), histories):
        target.has_kept(history)

    workload.compose("shop", update, "down --remove-orphans")
    page_nobody(discovered("shop-web-1"))
