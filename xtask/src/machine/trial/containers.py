"""What happens to containers, as `docker_sd` and the `docker` probe report it."""

from __future__ import annotations

import shlex

import workload
from node import Target
from steps import each, eventually, expect, run, throughout
from watchers import HOST, PROXIED

# The default `grace`, and time for three checks and an alert.
BEYOND_GRACE_SECONDS = 120 + 45
# Many programs take longer than an interval to stop, and then exit with a failure.
IDLE_UNTIL_FAILURE = "trap 'sleep 25; exit 143' TERM; sleep 86400 & wait"


def discovered(container: str) -> list[Target]:
    return [Target(node, f"docker/{container}") for node in (HOST, PROXIED)]


def wait_until_up(targets: list[Target]) -> list[Target]:
    for target in targets:
        eventually(target.is_up)
    return targets


def watch(container: str) -> list[Target]:
    """Returns the discovered targets of a running container, and a probe of it, once all are up."""
    return wait_until_up([*discovered(container), PROXIED.add(f"probe/{container}", {"docker": container})])


def wait_for_page(targets: list[Target], reason: str) -> None:
    eventually(each(targets, lambda target: target.has_state("down", reason)))
    eventually(each(targets, Target.was_paged))


def wait_for_recovery(targets: list[Target]) -> None:
    eventually(each(targets, Target.has_recovered))


def leave_quietly(targets: list[Target]) -> None:
    # Half of `grace` allows for the time that the removal has taken.
    throughout(60, each(targets, Target.read))
    eventually(each(targets, Target.is_absent))
    for target in targets:
        target.was_never_paged()


def crash_pages_and_does_not_vanish() -> None:
    workload.start("crash", script=f"trap 'exit 3' USR1; {workload.IDLE}")
    targets = watch("crash")
    run("docker kill --signal USR1 crash")
    wait_for_page(targets, "container_exited_3")
    throughout(120, each(targets, lambda target: target.has_state("down")))
    run("docker start crash")
    wait_for_recovery(targets)


def unit(name: str, script: str) -> str:
    """The command that runs a container with `--rm` from a systemd unit."""
    options = "--runtime crun --security-opt seccomp=unconfined --network host"
    command = f"docker run --rm --name {name} {options} app:1 sh -c {shlex.quote(script)}"
    return f"systemd-run --collect --unit {name} {command}"


def stopped_unit_pages_nobody() -> None:
    run(unit("retired", IDLE_UNTIL_FAILURE))
    targets = wait_until_up(discovered("retired"))
    run("systemctl stop retired")
    leave_quietly(targets)


def unit_that_crashes_after_a_deployment_pages() -> None:
    run(unit("deployed", workload.IDLE))
    targets = wait_until_up(discovered("deployed"))
    # As one command, so that those of other scenarios cannot delay the start beyond `grace`.
    deployment = f"systemctl stop deployed && {unit('deployed', 'exit 3')}"
    run(f"sh -c {shlex.quote(deployment)}")
    wait_for_page(targets, "container_exited_3")
    throughout(BEYOND_GRACE_SECONDS, each(targets, lambda target: target.has_state("down")))


def unit_that_keeps_starting_its_container_pages() -> None:
    workload.start("revived", script="sleep 30; exit 1")
    run("systemd-run --unit revived --property Restart=always docker start --attach revived")
    wait_for_page(discovered("revived"), "container_restarting")
    run("systemctl stop revived")


def crash_loop_pages_and_stays_down() -> None:
    # Most checks find it running, because Docker restarts it at once after a run of more than 10 s.
    workload.start("loop", "--restart always", "sleep 15; exit 1")
    targets = [*discovered("loop"), PROXIED.add("probe/loop", {"docker": "loop"})]
    wait_for_page(targets, "container_restarting")
    throughout(60, each(targets, lambda target: target.has_state("down")))
    run("docker stop --time 0 loop")


def lack_of_memory_is_named() -> None:
    workload.start("hungry", "--memory 32m --memory-swap 32m", f"trap 'exec tail /dev/zero' USR1; {workload.IDLE}")
    targets = watch("hungry")
    run("docker kill --signal USR1 hungry")
    wait_for_page(targets, "container_out_of_memory")


def pause_pages() -> None:
    workload.start("sleepy")
    targets = watch("sleepy")
    run("docker pause sleepy")
    wait_for_page(targets, "container_paused")
    run("docker unpause sleepy")
    wait_for_recovery(targets)


def one_off_pages_nobody() -> None:
    workload.start("job", script=f"trap 'exit 0' USR1; {workload.IDLE}")
    targets = wait_until_up(discovered("job"))
    run("docker kill --signal USR1 job")
    leave_quietly(targets)


def removal_pages_nobody() -> None:
    workload.start("plain", "--restart unless-stopped")
    targets = wait_until_up(discovered("plain"))
    run("docker rm --force plain")
    leave_quietly(targets)


def removal_with_a_label_pages() -> None:
    workload.start("wanted", "--label roundsman.check=true")
    targets = watch("wanted")
    run("docker rm --force wanted")
    wait_for_page(targets, "container_not_found")
    throughout(60, each(targets, lambda target: target.has_state("down")))


def earlier_exit_counts_only_with_a_label() -> None:
    eventually(each(discovered("old-labelled"), lambda target: target.has_state("down", "container_exited_3")))
    for target in discovered("old"):
        target.is_absent()


def labels_add_checks_or_opt_out() -> None:
    workload.start("private", "--label roundsman.check=false")
    workload.start("site", "--expose 8080 --label roundsman.check=/healthz", workload.SERVE)
    workload.start("broken-site", "--expose 8080 --label roundsman.check=/missing", workload.SERVE)
    wait_until_up(discovered("site") + discovered("site:8080") + discovered("broken-site"))
    wait_for_page(discovered("broken-site:8080"), "status_404")
    for target in discovered("private"):
        target.is_absent()


def new_image_keeps_the_history_and_pages_nobody() -> None:
    workload.compose("shop", 1, "up --detach")
    targets = watch("shop-web-1")
    histories = [target.transitions() for target in targets]
    group = Target(HOST, "docker/shop-web-1").read()["group"]
    expect(group == "shop", f"the group should be the project, shop, but is {group}")
    workload.compose("shop", 2, "up --detach")
    workload.compose("shop", 2, "run --detach --name shop-task web sh -c 'sleep 30; exit 1'")

    def is_quiet() -> None:
        for target in targets:
            target.was_never_paged()
        for target in discovered("shop-task"):
            target.is_absent()

    throughout(BEYOND_GRACE_SECONDS, is_quiet)
    for target, history in zip(wait_until_up(targets), histories):
        target.has_kept(history)
    workload.compose("shop", 2, "down --remove-orphans")
    leave_quietly(discovered("shop-web-1"))


def new_image_that_never_becomes_healthy_pages() -> None:
    workload.compose("blog", 1, "up --detach")
    targets = watch("blog-web-1")
    workload.compose("blog", 3, "up --detach")
    wait_for_page(targets, "container_unhealthy")
    workload.compose("blog", 1, "up --detach")
    wait_for_recovery(targets)
