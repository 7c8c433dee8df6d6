"""Runs the scenarios inside the virtual machine: `main.py first|second [TEXT...]`.

The first boot ends with a power cut. With TEXT, only the scenarios whose names contain one are run.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import containers
import image
import outage
import package
import power
import receiver
import watchers
import workload
from steps import Failure


@dataclass
class Setup:
    """A step that later ones need. It always runs, and its failure ends the trial."""

    step: Callable[[], None]


# Stages run one after the other. The lanes of a stage run concurrently, each with its steps in order.
Lane = list["Callable[[], None] | Setup"]

FIRST_BOOT: list[list[Lane]] = [
    [
        [Setup(package.install), package.starts_and_reloads],
        [Setup(image.load), Setup(workload.import_images), Setup(watchers.start_early_containers)],
    ],
    [
        [
            Setup(package.configure_docker),
            package.socket_without_permission_gives_the_remedy,
            Setup(package.grant_socket),
            package.rebalanser_runs_a_command_for_a_resource,
        ],
        [image.container_without_a_host_name_is_recreated_on_its_volume, image.cluster_is_recreated_on_its_volumes],
        [image.containerfile_gives_the_same_config, image.rebalanser_serves_a_log],
    ],
    [
        [Setup(watchers.start_host), watchers.commands_of_the_guide_work, watchers.host_is_recreated_on_its_volume],
        [Setup(watchers.start_proxied)],
    ],
    [
        [containers.crash_pages_and_does_not_vanish],
        [containers.stopped_unit_pages_nobody],
        [containers.unit_that_crashes_after_a_deployment_pages],
        [containers.crash_loop_pages_and_stays_down, containers.unit_that_keeps_starting_its_container_pages],
        [containers.lack_of_memory_is_named, containers.pause_pages],
        [containers.one_off_pages_nobody],
        [containers.removal_pages_nobody],
        [containers.removal_with_a_label_pages],
        [containers.earlier_exit_counts_only_with_a_label, containers.labels_add_checks_or_opt_out],
        [containers.new_image_keeps_the_history_and_pages_nobody],
        [containers.new_image_that_never_becomes_healthy_pages],
    ],
    [[outage.frozen_daemon_is_one_alert, outage.stopped_daemon_is_one_alert]],
    [[watchers.only_permitted_requests_reach_the_proxy, watchers.no_environment_is_kept]],
]
SECOND_BOOT: list[list[Lane]] = [
    [[power.cut_has_lost_what_was_not_flushed]],
    [[power.nodes_start_and_have_their_writes], [power.rebalanser_starts_and_has_its_write]],
]


class Trial:
    def __init__(self, only: list[str]) -> None:
        self.only = only
        self.began = time.monotonic()
        self.failed: list[str] = []
        self.can_continue = True

    def run(self, stages: list[list[Lane]]) -> None:
        for lanes in stages:
            with ThreadPoolExecutor(len(lanes)) as pool:
                list(pool.map(self.run_lane, lanes))

    def run_lane(self, lane: Lane) -> None:
        for entry in lane:
            step = entry.step if isinstance(entry, Setup) else entry
            name = f"{step.__module__}.{step.__name__}"
            is_selected = isinstance(entry, Setup) or not self.only or any(text in name for text in self.only)
            if is_selected and self.can_continue and not self.passes(name, step) and isinstance(entry, Setup):
                self.can_continue = False

    def passes(self, name: str, step: Callable[[], None]) -> bool:
        try:
            step()
        except Exception as error:
            self.failed.append(name)
            self.report(f"FAILED {name}: {error if isinstance(error, Failure) else traceback.format_exc()}")
            return False
        self.report(f"ok     {name}")
        return True

    def report(self, text: str) -> None:
        # One write keeps the lines of concurrent lanes apart.
        sys.stdout.write(f"{time.monotonic() - self.began:5.0f} s  {text}\n")

    def conclude(self) -> None:
        if not self.failed:
            # The line that xtask waits for.
            print(os.environ["PASSED"])
            return
        for node in watchers.NODES:
            print(f"--- The notifications and the end of the log of {node.name}")
            for message in node.messages():
                print(message["time"], message["event"], message["title"], [it["name"] for it in message["items"]])
            with contextlib.suppress(Failure):
                print(*watchers.logs(node).splitlines()[-40:], sep="\n")
        print("failed:", *self.failed, sep="\n  ")


def main() -> None:
    boot, *only = sys.argv[1:]
    trial = Trial(only)
    receiver.start()
    if boot == "first":
        trial.run([*FIRST_BOOT, [[Setup(power.write)]]])
        trial.conclude()
        if trial.can_continue:
            power.cut()
    elif power.TOKENS.exists():
        trial.only = []
        trial.run(SECOND_BOOT)
        trial.conclude()
    sys.exit(bool(trial.failed) or not power.TOKENS.exists())


if __name__ == "__main__":
    main()
