"""Finds the targets of a container on both nodes that discover it, and waits for what they report."""

from __future__ import annotations

import workload
from node import Target
from steps import LIMIT_SECONDS, each, eventually, throughout
from watchers import HOST, PROXIED

# The default. A shorter one would end while a command waits for those of other scenarios.
GRACE_SECONDS = 120
# Allows for three checks and an alert.
BEYOND_GRACE_SECONDS = GRACE_SECONDS + 45
# An alert within this time has not waited for `grace`.
PROMPT_SECONDS = 100
# After ten minutes, a container is a target even without a sign that it is a service.
LONG_RUN_SECONDS = 600


def discovered(container: str) -> list[Target]:
    return [Target(node, f"docker/{container}") for node in (HOST, PROXIED)]


def wait_until_up(targets: list[Target]) -> list[Target]:
    for target in targets:
        eventually(target.is_up)
    return targets


def established(container: str, seconds: float = GRACE_SECONDS) -> list[Target]:
    """Returns the discovered targets of a container, once it has run for this long and they are up."""
    workload.wait_for_age(container, seconds)
    return wait_until_up(discovered(container))


def probed(container: str) -> list[Target]:
    """Adds a `docker` probe of a running container, and returns it once it is up."""
    probe = PROXIED.add(f"probe/{container}", {"docker": container})
    return wait_until_up([probe])


def watch(container: str) -> list[Target]:
    return wait_until_up(discovered(container)) + probed(container)


def wait_for_page(targets: list[Target], reason: str, seconds: float = LIMIT_SECONDS) -> None:
    eventually(each(targets, Target.was_paged), seconds)
    eventually(each(targets, lambda target: target.has_state("down", reason)))


def wait_for_recovery(targets: list[Target]) -> None:
    eventually(each(targets, Target.has_recovered))


def wait_for_one_warning(targets: list[Target], cause: str = "") -> None:
    eventually(each(targets, lambda target: target.was_warned_once(cause)))
    throughout(60, each(targets, lambda target: target.was_warned_once(cause)))


def stay_down(targets: list[Target], seconds: float) -> None:
    throughout(seconds, each(targets, lambda target: target.has_state("down")))


def page_nobody(targets: list[Target]) -> None:
    """Permits warnings."""
    throughout(BEYOND_GRACE_SECONDS, each(targets, Target.was_never_paged))


def send_nothing(targets: list[Target], seconds: float = BEYOND_GRACE_SECONDS) -> None:
    throughout(seconds, each(targets, Target.was_never_reported))
