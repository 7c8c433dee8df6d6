"""Runs the scenarios inside the virtual machine: `main.py first|second|third [TEXT...]`.

The first boot ends with a reboot, and the second with a power cut. With TEXT, only the scenarios whose names contain
one are run.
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
import reboot
import receiver
import routine
import watchers
import workload
from steps import HAS_RELEASE, Failure


@dataclass
class Setup:
    """A step that later ones need. It always runs, and its failure ends the trial."""

    step: Callable[[], None]


# Stages run one after the other. The lanes of a stage run concurrently, each with its steps in order.
Lane = list["Callable[[], None] | Setup"]

FIRST_BOOT: list[list[Lane]] = [
    [
        [Setup(package.install), package.starts_and_reloads],
        [
            Setup(workload.import_images),
            Setup(containers.start_long_runs),
            Setup(routine.start_long_runs),
            Setup(watchers.start_early_containers),
            Setup(image.load),
        ],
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
        [watchers.refused_ping_names_the_setting_of_the_host],
        [containers.restarted_crash_warns],
        [containers.restarted_lack_of_memory_warns],
        [containers.crash_pages_and_does_not_vanish],
        [containers.crash_under_rm_pages],
        [containers.crash_after_ten_minutes_pages],
        [containers.unit_that_crashes_after_a_deployment_pages],
        [containers.crash_loop_pages_and_stays_down, containers.unit_that_keeps_starting_its_container_pages],
        [containers.lack_of_memory_is_named],
        [containers.failed_health_check_pages],
        [containers.lasting_pause_pages],
        [containers.failed_compose_job_pages],
        [containers.failed_start_gives_the_reason],
        [containers.removal_warns_once],
        [containers.removal_with_a_label_pages],
        [containers.removal_with_a_port_label_is_one_alert],
        [containers.earlier_exit_counts_only_with_a_label, containers.labels_add_checks_or_opt_out],
        [containers.new_image_that_never_becomes_healthy_pages],
        [routine.restart_by_hand_sends_nothing],
        [routine.brief_pause_sends_nothing],
        [routine.failed_commands_send_nothing],
        [routine.failed_build_step_sends_nothing],
        [routine.interactive_shell_sends_nothing],
        [routine.migration_pages_nobody],
        [routine.long_backup_pages_nobody_and_leaves],
        [routine.stopped_unit_pages_nobody],
        [routine.scaling_down_pages_nobody],
        [routine.new_image_keeps_the_history_and_pages_nobody],
    ],
    [
        [
            outage.restart_with_live_restore_sends_nothing,
            outage.frozen_daemon_is_one_alert,
            outage.new_socket_asks_for_a_restart_of_the_node,
            outage.stopped_daemon_is_one_alert,
        ]
    ],
    [[watchers.only_permitted_requests_reach_the_proxy, watchers.no_environment_is_kept, Setup(reboot.prepare)]],
]
SECOND_BOOT: list[list[Lane]] = [
    [[reboot.waiting_application_sends_nothing], [reboot.service_that_does_not_return_pages_after_grace]],
    [[Setup(power.write)]],
]
THIRD_BOOT: list[list[Lane]] = [
    [[power.cut_has_lost_what_was_not_flushed]],
    [[power.nodes_start_and_have_their_writes], [power.rebalanser_starts_and_has_its_write]],
]

# These and all steps of `package` need other files of a release than roundsman's image.
NEEDS_RELEASE = [
    image.containerfile_gives_the_same_config,
    image.rebalanser_serves_a_log,
    power.rebalanser_starts_and_has_its_write,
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
            needs_release = step in NEEDS_RELEASE or step.__module__ == package.__name__
            if needs_release and not HAS_RELEASE:
                continue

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
    receiver.start()
    if boot != "first":
        previous = reboot.TOKENS if boot == "second" else power.WRITTEN
        if not previous.exists():
            sys.exit("the setup of an earlier boot has failed")
        reboot.recall_tokens()

    stages = {"first": FIRST_BOOT, "second": SECOND_BOOT, "third": THIRD_BOOT}
    trial = Trial([] if boot == "third" else only)
    trial.run(stages[boot])
    trial.conclude()

    if trial.can_continue and boot == "first":
        reboot.begin()
    if trial.can_continue and boot == "second":
        power.cut()
    sys.exit(bool(trial.failed))


if __name__ == "__main__":
    main()
