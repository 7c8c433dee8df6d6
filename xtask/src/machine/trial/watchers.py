"""The two nodes that watch the containers besides the packaged service.

`HOST` is docker-host.yaml. `PROXIED` has no access to the socket, and uses flags and a socket proxy.
"""

from __future__ import annotations

import re
from pathlib import Path

import package
import workload
from image import socket_group
from node import Node, Target, volume_path
from steps import FILES, eventually, expect, run

HOST = Node("host", 7717)
PROXIED = Node("proxied", 7737)
NODES = [HOST, PROXIED, package.NODE]

HOST_VOLUME = "monitoring_data"
PROXIED_FOLDER = Path("/var/lib/proxied")
PROXY_LOG = Path("/root/proxy.log")
PROXY = """
global
    log stdout format raw local0
defaults
    mode http
    log global
    timeout connect 5s
    timeout client 10m
    timeout server 10m
listen docker
    bind 127.0.0.1:2375
    log-format "request %HM %HU"
    http-request deny unless { method GET } { path_reg ^(/v[0-9.]+)?/(_ping|events|containers/) }
    server engine /run/docker.sock
"""


def start_early_containers() -> None:
    """Starts the containers that precede every node."""
    workload.start("steady", "--restart unless-stopped")
    workload.start("old", script="exit 3")
    workload.start("old-labelled", "--label roundsman.check=true", "exit 3")


def compose(arguments: str) -> str:
    return run(f"env DOCKER_GID={socket_group()} docker compose --file {FILES}/compose/docker-host.yaml {arguments}")


def start_host() -> None:
    compose("up --detach")
    HOST.wait_until_ready()
    HOST.read_token(HOST_VOLUME)
    HOST.add_sink()
    eventually(Target(HOST, "docker/steady").is_up)


def commands_of_the_guide_work() -> None:
    expect("docker/steady" in run("docker exec roundsman roundsman status"), "`roundsman status` lacks the container")
    expect("http://" in run("docker exec roundsman roundsman sign-in"), "`roundsman sign-in` printed no link")


def start_proxied() -> None:
    Path("/root/proxy.cfg").write_text(PROXY)
    run(f"systemd-run --unit proxy --property StandardOutput=append:{PROXY_LOG} haproxy -db -f /root/proxy.cfg")
    unit = f"--unit proxied --uid nobody --property StateDirectory={PROXIED_FOLDER.name}"
    flags = f"--data-dir {PROXIED_FOLDER} --listen 127.0.0.1:{PROXIED.port} --docker tcp://127.0.0.1:2375 --docker-sd"
    run(f"systemd-run {unit} roundsman run {flags}")
    PROXIED.wait_until_ready()
    PROXIED.token = (PROXIED_FOLDER / "token").read_text().strip()
    PROXIED.add_sink()
    eventually(Target(PROXIED, "docker/steady").is_up)


def logs(node: Node) -> str:
    if node is HOST:
        return run("docker logs roundsman")
    return run(f"journalctl --output cat --unit {'proxied' if node is PROXIED else 'roundsman'}")


def host_is_recreated_on_its_volume() -> None:
    target = Target(HOST, "docker/steady")
    history = target.transitions()
    compose("up --detach --force-recreate")
    eventually(target.is_up)
    eventually(lambda: target.has_kept(history))
    HOST.request("POST", "/v1/alerts/receiver/test")
    target.was_never_paged()


def only_permitted_requests_reach_the_proxy() -> None:
    requests = {line for line in PROXY_LOG.read_text().splitlines() if line.startswith("request ")}
    expect(any("/containers/steady" in line for line in requests), f"the proxy saw no inspection: {requests}")
    permitted = re.compile(r"request GET (/v[0-9.]+)?/(_ping|(events|containers/json)\?.*|containers/[^/]+/json)")
    # HAProxy logs a connection that ends before a request as a bad request.
    others = {line for line in requests if not permitted.fullmatch(line) and "<BADREQ>" not in line}
    expect(not others, f"the node sent {others}")


def no_environment_is_kept() -> None:
    expect(workload.SECRET in run("docker inspect steady"), "the containers lack the secret")
    places: dict[str, bytes] = {}
    # The last minutes of history are in /dev/shm.
    for folder in (volume_path(HOST_VOLUME), PROXIED_FOLDER, Path("/var/lib/roundsman"), Path("/dev/shm")):
        places.update({str(file): file.read_bytes() for file in folder.rglob("*") if file.is_file()})
    expect(any(b"docker/steady" in content for content in places.values()), "the stored data cannot be searched")
    for node in NODES:
        places[f"the log of {node.name}"] = logs(node).encode()
        places[f"the notifications of {node.name}"] = str(node.messages()).encode()
        paths = ["/", "/metrics", "/v1/incidents", "/v1/events?follow=false", "/v1/export?secrets=true", "/v1/backup"]
        paths += [Target(node, name).path + part for name in node.names() for part in ("", "/explain", "/history")]
        for path in paths:
            places[f"{path} of {node.name}"] = node.request("GET", path)
    leaks = [place for place, content in places.items() if workload.SECRET.encode() in content]
    expect(not leaks, f"a container's environment is in {leaks}")
