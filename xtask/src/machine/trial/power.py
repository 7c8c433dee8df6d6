"""A power cut right after acknowledged writes."""

from __future__ import annotations

import json
import os
import sys
import termios
from pathlib import Path

import package
from image import RECEIVER
from node import Target
from steps import eventually, expect, run
from watchers import HOST

NODES = [package.NODE, HOST]
TOKENS = Path("/root/tokens.json")
NAME = "before the power cut"


def write() -> None:
    TOKENS.write_text(json.dumps({node.name: node.token for node in NODES}))
    run("systemctl enable --now rebalanser-log")
    # From here on, only what the programs flush themselves reaches the disk.
    os.sync()
    eventually(lambda: run(f"rebalanser add {package.GROUP} last-queue"))
    for node in NODES:
        node.add(NAME, RECEIVER)


def cut() -> None:
    termios.tcdrain(sys.stdout)
    # This resets the machine without flushing its cache, and QEMU then exits.
    Path("/proc/sysrq-trigger").write_text("b")


def nodes_start_and_have_their_writes() -> None:
    tokens = json.loads(TOKENS.read_text())
    for node in NODES:
        node.token = tokens[node.name]
        node.wait_until_ready()
        eventually(Target(node, NAME).is_up)
        eventually(Target(node, "docker/steady").is_up)
        node.add("after the power cut", RECEIVER)


def rebalanser_starts_and_has_its_write() -> None:
    eventually(lambda: expect("last-queue" in run(f"rebalanser status {package.GROUP}"), "the resource is lost"))
