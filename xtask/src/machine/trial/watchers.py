"""The two nodes that watch the containers besides the packaged service.

`HOST` is the root's compose.yaml. `PROXIED` has no access to the socket, and uses flags and a socket proxy.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

import package
import workload
from image import socket_group
from node import Node, Target, volume_path
from steps import FILES, HAS_RELEASE, Failure, eventually, expect, run

HOST = Node("host", 7717)
PROXIED = Node("proxied", 7737)
PACKAGED = [package.NODE] if HAS_RELEASE else []
NODES = [HOST, PROXIED, *PACKAGED]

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
    workload.start("steady", workload.RESTART)
    workload.start("restored", f"{workload.RESTART} {workload.RARELY_CHECKED}")
    workload.start("old", script="exit 3")
    workload.start("old-labelled", "--label roundsman.check=true", "exit 3")


def compose(arguments: str) -> str:
    return run(f"docker compose --file {FILES}/compose.yaml {arguments}")


def start_host() -> None:
    # The folder has no Dockerfile, so Compose must take the loaded image.
    (FILES / ".env").write_text(f"DOCKER_GID={socket_group()}\n")
    compose("up --detach")
    HOST.wait_until_ready()
    HOST.read_token(HOST_VOLUME)
    HOST.add_sink()
    eventually(Target(HOST, "docker/steady").is_up)


def commands_of_the_guide_work() -> None:
    expect("docker/steady" in run("docker exec roundsman roundsman status"), "`roundsman status` lacks the container")
    expect("http://" in run("docker exec roundsman roundsman sign-in"), "`roundsman sign-in` printed no link")


def refused_ping_names_the_setting_of_the_host() -> None:
    # The machine has no procps, which the Debian package must pull in itself.
    run("busybox sysctl -w net.ipv4.ping_group_range='1 0'")
    target = HOST.add("ping", {"icmp": "172.17.0.1", "interval": "5s"})

    def follow_the_remedy() -> None:
        explanation = HOST.request("GET", f"{target.path}/explain").decode()
        remedy = re.search("run `(sysctl [^`]*)` on the host", explanation)
        if remedy is None:
            raise Failure(f"{target} does not give the remedy: {explanation}")
        command = json.loads(f'"{remedy[1]}"')
        run(f"busybox {command}")

    eventually(follow_the_remedy)
    eventually(target.is_up)
    HOST.request("DELETE", target.path)


def start_proxied() -> None:
    if not HAS_RELEASE:
        run("docker create --name unpacked --label roundsman.check=false roundsman")
        run("docker cp unpacked:/roundsman /usr/local/bin")
        run("docker rm --volumes unpacked")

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
