"""A power cut right after acknowledged writes."""

from __future__ import annotations

import os
import sys
import termios
from pathlib import Path

import package
from image import RECEIVER
from node import Target
from steps import HAS_RELEASE, each, eventually, expect, run, throughout
from watchers import HOST, PACKAGED

NODES = [*PACKAGED, HOST]
WRITTEN = Path("/root/written")
UNFLUSHED = Path("/root/unflushed")
NAME = "before the power cut"


def write() -> None:
    for node in NODES:
        node.wait_until_ready()
    if HAS_RELEASE:
        run("systemctl enable --now rebalanser-log")
    WRITTEN.touch()

    # From here on, only what the programs flush themselves reaches the disk.
    os.sync()
    if HAS_RELEASE:
        eventually(lambda: run(f"rebalanser add {package.GROUP} last-queue"))
    for node in NODES:
        node.add(NAME, RECEIVER)


def cut() -> None:
    termios.tcdrain(sys.stdout)
    UNFLUSHED.write_text("lost")
    # This resets the machine without flushing its cache, and QEMU then exits.
    Path("/proc/sysrq-trigger").write_text("b")


def nodes_start_and_have_their_writes() -> None:
    for node in NODES:
        node.wait_until_ready()
        eventually(Target(node, NAME).is_up)
        eventually(Target(node, "docker/steady").is_up)
        node.add("after the power cut", RECEIVER)
    steady = [Target(node, "docker/steady") for node in NODES]
    throughout(60, each(steady, Target.was_never_down))


def cut_has_lost_what_was_not_flushed() -> None:
    expect(not UNFLUSHED.exists() or not UNFLUSHED.read_text(), "the power cut has lost nothing, so it proves nothing")


def rebalanser_starts_and_has_its_write() -> None:
    eventually(lambda: expect("last-queue" in run(f"rebalanser status {package.GROUP}"), "the resource is lost"))
