"""The failures of containers, which cause an outage or a warning."""

from __future__ import annotations

import shlex

import workload
from node import Target
from steps import attempt, each, eventually, expect, run, throughout
from watchers import PROXIED
from watching import (
    BEYOND_GRACE_SECONDS,
    LONG_RUN_SECONDS,
    PROMPT_SECONDS,
    discovered,
    established,
    probed,
    stay_down,
    wait_for_one_warning,
    wait_for_page,
    wait_for_recovery,
    wait_until_up,
    watch,
)
from workload import CRASHES, IDLE, RESTART, SERVE

LITTLE_MEMORY = "--memory 32m --memory-swap 32m"
# On a busy machine, Docker misses the lack of memory if the container ends at once, and reports only the status.
LEAKS = f"trap 'tail /dev/zero; sleep 5; exit 137' USR1; {IDLE}"


def start_long_runs() -> None:
    """Starts the containers that must have run for ten minutes, so that the setup counts towards that."""
    workload.start("veteran", script=CRASHES)
    workload.start("forgotten", RESTART)


def restart_warns(container: str, cause: str, reason: str) -> None:
    targets = established(container)
    workload.trigger(container)

    wait_for_one_warning(targets, cause)
    for target in targets:
        target.is_up()
        history = target.node.request("GET", f"{target.path}/history").decode()
        expect(cause in history or reason in history, f"the history of {target} lacks the restart: {history}")


def restarted_crash_warns() -> None:
    workload.start("stumbler", RESTART, CRASHES)
    restart_warns("stumbler", "status 3", "container_exited_3")


def restarted_lack_of_memory_warns() -> None:
    workload.start("leaky", f"{RESTART} {LITTLE_MEMORY}", LEAKS)
    restart_warns("leaky", "out of memory", "container_out_of_memory")


def crash_pages_and_does_not_vanish() -> None:
    workload.start("crash", workload.port(), CRASHES)
    targets = established("crash") + probed("crash")
    workload.trigger("crash")

    wait_for_page(targets, "container_exited_3", PROMPT_SECONDS)
    stay_down(targets, 120)

    run("docker start crash")
    wait_for_recovery(targets)


def crash_under_rm_pages() -> None:
    workload.start("fleeting", f"--rm {workload.port()}", CRASHES)
    targets = established("fleeting")
    workload.trigger("fleeting")
    wait_for_page(targets, "container_exited_3", PROMPT_SECONDS)


def crash_after_ten_minutes_pages() -> None:
    targets = established("veteran", LONG_RUN_SECONDS)
    workload.trigger("veteran")
    wait_for_page(targets, "container_exited_3", PROMPT_SECONDS)


def unit_that_crashes_after_a_deployment_pages() -> None:
    run(workload.unit("deployed", IDLE))
    targets = wait_until_up(discovered("deployed"))

    # As one command, so that those of other scenarios cannot delay the start beyond `grace`.
    deployment = f"systemctl stop deployed && {workload.unit('deployed', 'exit 3')}"
    run(f"sh -c {shlex.quote(deployment)}")
    wait_for_page(targets, "container_exited_3")
    stay_down(targets, BEYOND_GRACE_SECONDS)


def unit_that_keeps_starting_its_container_pages() -> None:
    workload.start("revived", workload.port(), "sleep 30; exit 1")
    run("systemd-run --unit revived --property Restart=always docker start --attach revived")
    wait_for_page(discovered("revived"), "container_restarting")
    run("systemctl stop revived")


def crash_loop_pages_and_stays_down() -> None:
    # Most checks find it running, because Docker restarts it at once after a run of more than 10 s.
    workload.start("loop", "--restart always", "sleep 15; exit 1")
    targets = [*discovered("loop"), PROXIED.add("probe/loop", {"docker": "loop"})]
    wait_for_page(targets, "container_restarting")
    stay_down(targets, 60)
    run("docker stop --time 0 loop")


def lack_of_memory_is_named() -> None:
    workload.start("hungry", f"{workload.port()} {LITTLE_MEMORY}", LEAKS)
    targets = established("hungry") + probed("hungry")
    workload.trigger("hungry")
    wait_for_page(targets, "container_out_of_memory", PROMPT_SECONDS)


def failed_health_check_pages() -> None:
    check = "--health-cmd 'test ! -e /sick' --health-interval 30s --health-retries 1"
    workload.start("sick", f"{RESTART} {check}", f"trap ': >/sick' USR1; {IDLE}")
    targets = established("sick")
    workload.trigger("sick")
    wait_for_page(targets, "container_unhealthy", 30 + PROMPT_SECONDS)

    # Its health checks would only slow the machine down.
    run("docker stop sick")


def lasting_pause_pages() -> None:
    workload.start("sleepy", RESTART)
    targets = established("sleepy") + probed("sleepy")
    run("docker pause sleepy")
    wait_for_page(targets, "container_paused", PROMPT_SECONDS)

    run("docker unpause sleepy")
    wait_for_recovery(targets)


def failed_compose_job_pages() -> None:
    workload.compose("import", {"job": workload.service(CRASHES)}, "up --detach")
    targets = established("import-job-1")
    workload.trigger("import-job-1")
    wait_for_page(targets, "container_exited_3", PROMPT_SECONDS)


def failed_start_gives_the_reason() -> None:
    service = workload.service(IDLE, restart="unless-stopped")
    workload.compose("wiki", {"app": service}, "up --detach")
    targets = wait_until_up(discovered("wiki-app-1"))

    service["command"] = ["no-such-program"]
    file = workload.write_project("wiki", {"app": service})
    update = attempt(f"docker compose --file {file} up --detach")
    expect(update.returncode != 0, f"Docker started a missing program: {update.stdout}")
    eventually(each(targets, lambda target: target.was_paged("no-such-program")))


def removal_warns_once() -> None:
    # A container's age counts up to the last check that has seen it, so one must run after the ten minutes.
    targets = established("forgotten", LONG_RUN_SECONDS + 45)
    run("docker rm --force forgotten")
    wait_for_one_warning(targets)


def removal_with_a_label_pages() -> None:
    workload.start("wanted", "--label roundsman.check=true")
    targets = watch("wanted")
    run("docker rm --force wanted")
    wait_for_page(targets, "container_not_found")
    stay_down(targets, 60)


def removal_with_a_port_label_is_one_alert() -> None:
    labels = {"roundsman.check": "/healthz"}
    project = {"web": workload.service(SERVE, network_mode="bridge", expose=[8080], labels=labels)}
    workload.compose("forum", project, "up --detach")
    targets = established("forum-web-1")
    checks = wait_until_up(discovered("forum-web-1:8080"))

    def check_has_no_alert_of_its_own(check: Target) -> None:
        for message in check.node.messages():
            names = {item["name"] for item in message["items"]}
            is_alone = check.name in names and "docker/forum-web-1" not in names
            expect(not is_alone, f"{check} has an alert of its own: {message['title']}")

    workload.compose("forum", project, "down")
    wait_for_page(targets, "container_not_found")
    throughout(60, each(checks, check_has_no_alert_of_its_own))


def earlier_exit_counts_only_with_a_label() -> None:
    eventually(each(discovered("old-labelled"), lambda target: target.has_state("down", "container_exited_3")))
    for target in discovered("old"):
        target.is_absent()


def labels_add_checks_or_opt_out() -> None:
    workload.start("private", f"{RESTART} --label roundsman.check=false")
    workload.start("site", "--expose 8080 --label roundsman.check=/healthz", SERVE)
    workload.start("broken-site", "--expose 8080 --label roundsman.check=/missing", SERVE)
    wait_until_up(discovered("site") + discovered("site:8080") + discovered("broken-site"))
    wait_for_page(discovered("broken-site:8080"), "status_404")
    for target in discovered("private"):
        target.is_absent()


def new_image_that_never_becomes_healthy_pages() -> None:
    workload.compose("blog", workload.release(1), "up --detach")
    targets = watch("blog-web-1")

    workload.compose("blog", workload.release(3), "up --detach")
    wait_for_page(targets, "container_unhealthy")

    workload.compose("blog", workload.release(1), "up --detach")
    wait_for_recovery(targets)
