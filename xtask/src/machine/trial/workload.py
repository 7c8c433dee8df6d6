"""The containers that are monitored, all made from busybox."""

from __future__ import annotations

import json
import shlex
import shutil
import tempfile
from pathlib import Path

from steps import run

# Every container has this in its environment.
SECRET = "hunter2-secret"
# Process 1 ignores a signal for which it has no handler.
IDLE = "trap exit TERM; while :; do sleep 86400 & wait; done"
SERVE = f"httpd -p 8080 -h /www; {IDLE}"


def import_images() -> None:
    """Creates three versions. The second takes longer to start than `fall` checks, and the third never works."""
    ready = f": >/ready; {IDLE}"
    for version, script in enumerate([ready, f"sleep 70; {ready}", IDLE], start=1):
        with tempfile.TemporaryDirectory() as folder:
            root = Path(folder, "root")
            for name in ("bin", "www"):
                (root / name).mkdir(parents=True)
            shutil.copy("/bin/busybox", root / "bin")
            for program in ("sh", "sleep", "tail", "test", "httpd"):
                (root / "bin" / program).symlink_to("busybox")
            (root / "www/healthz").write_text("ok")
            (root / "main").write_text(script)
            archive = shutil.make_archive(f"{folder}/image", "tar", root)
            run(f"docker import {archive} app:{version}")


def start(name: str, options: str = "", script: str = IDLE) -> None:
    # Under emulation, a network and a seccomp filter each take seconds to set up.
    options += " --runtime crun --security-opt seccomp=unconfined" + (
        "" if "--expose" in options else " --network host"
    )
    command = f"sh -c {shlex.quote(script)}"
    run(f"docker run --detach --name {name} --env SECRET={SECRET} {options} app:1 {command}")


def compose(project: str, version: int, arguments: str) -> None:
    """Runs Compose on a project whose service `web` has this version of the image."""
    web = {
        "image": f"app:{version}",
        "command": "sh /main",
        "restart": "unless-stopped",
        "runtime": "crun",
        "network_mode": "host",
        "security_opt": ["seccomp=unconfined"],
        "environment": {"SECRET": SECRET},
        "healthcheck": {"test": ["CMD", "test", "-e", "/ready"], "interval": "20s"},
    }
    file = Path(f"/root/{project}.yaml")
    file.write_text(json.dumps({"name": project, "services": {"web": web}}))
    run(f"docker compose --file {file} {arguments}")
