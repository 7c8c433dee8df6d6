"""The images and the Compose file of a cluster, used as the manual describes."""

from __future__ import annotations

import json
from pathlib import Path

import receiver
from node import Node, Target
from steps import FILES, each, eventually, expect, run, throughout

CLUSTER = f"docker compose --file {FILES}/compose/compose.yaml"
# A target that is always up. One from the API may not use loopback.
RECEIVER = {"http": receiver.URL, "interval": "5s"}


def load() -> None:
    for archive in FILES.glob("*-container*.tar"):
        run(f"docker load --input {archive}")


def socket_group() -> int:
    return Path("/run/docker.sock").stat().st_gid


def is_healthy(container: str) -> None:
    status = run(f"docker inspect --format {{{{.State.Health.Status}}}} {container}")
    expect(status == "healthy", f"the container {container} is {status}")


def containerfile_gives_the_same_config() -> None:
    run(f"docker build --file {FILES}/container/Containerfile --tag built {FILES}/container")
    built, loaded = (image["Config"] for image in json.loads(run("docker image inspect built roundsman")))
    # The builder also records its previous step.
    differences = {key for key in {*built, *loaded} - {"Image"} if built.get(key) != loaded.get(key)}
    expect(not differences, f"{differences} differ between the built image, {built}, and the loaded one, {loaded}")
    run("docker run --rm --network none --entrypoint roundsman built --version")


def container_without_a_host_name_is_recreated_on_its_volume() -> None:
    node = Node("single", 7727)
    start = f"docker run --detach --name single --publish {node.port}:7717 --volume single:/data roundsman"
    run(start)
    node.wait_until_ready()
    node.read_token("single")
    target = node.add("kept", RECEIVER)
    eventually(target.is_up)
    history = target.transitions()
    eventually(lambda: is_healthy("single"))
    for program in ("roundsman", "/roundsman"):
        expect("kept" in run(f"docker exec single {program} status"), f"`{program} status` lacks the target")
    expect("http://" in run("docker exec single roundsman sign-in"), "`roundsman sign-in` printed no link")

    run("docker stop single")
    status = run("docker inspect --format {{.State.ExitCode}} single")
    expect(status == "0", f"`docker stop` ended the node with status {status}")
    run("docker rm single")
    run(start)
    eventually(target.is_up)
    eventually(lambda: target.has_kept(history))
    # The new host name must not make the earlier token invalid, nor leave a dead member behind.
    eventually(node.add("later", RECEIVER).is_up)
    has_members(node, 1)
    run("docker rm --force single")


def has_members(node: Node, count: int) -> None:
    members = {member["name"]: member["state"] for member in node.get("/v1/members")["items"]}
    expect(list(members.values()) == ["alive"] * count, f"{node.name} should have {count} live members: {members}")


def cluster_is_recreated_on_its_volumes() -> None:
    key = run("docker run --rm roundsman keygen")
    (FILES / "compose/cluster.key").write_text(key)
    run(f"{CLUSTER} up --detach")
    nodes = [Node(f"node{number}", 7720 + number) for number in (1, 2, 3)]
    first, _, last = nodes
    for node in nodes:
        node.wait_until_ready()
        node.read_token(f"roundsman_{node.name}")
    eventually(each(nodes, lambda node: has_members(node, 3)))
    eventually(each(nodes, lambda node: Target(first, node.name).is_up()))
    expect("node3" in run(f"{CLUSTER} exec -T node1 roundsman members"), "`roundsman members` lacks node3")
    first.add("kept", {"tcp": "node1:7717"})
    target = Target(last, "kept")
    eventually(target.is_up)
    history = target.transitions()

    run(f"{CLUSTER} down")
    run(f"{CLUSTER} --file {write_socket_override(nodes[:2])} up --detach")
    eventually(each(nodes, lambda node: has_members(node, 3)))
    eventually(target.is_up)
    eventually(lambda: target.has_kept(history))
    first.request("DELETE", target.path)
    each_node_checks_only_its_own_daemon(last)
    run(f"{CLUSTER} down")


def write_socket_override(nodes: list[Node]) -> Path:
    """Gives these nodes the daemon, as if each were on a Docker host of its own."""
    service = {
        "environment": {"ROUNDSMAN_DOCKER": "/run/docker.sock", "ROUNDSMAN_DOCKER_SD": "true"},
        "group_add": [str(socket_group())],
        "volumes": ["/run/docker.sock:/run/docker.sock"],
    }
    override = FILES / "compose/socket.yaml"
    override.write_text(json.dumps({"services": {node.name: service for node in nodes}}))
    return override


def each_node_checks_only_its_own_daemon(observer: Node) -> None:
    first, second = (Target(observer, f"docker/steady@node{number}") for number in (1, 2))
    eventually(first.is_up)
    eventually(second.is_up)
    Target(observer, "docker/steady@node3").is_absent()
    run(f"{CLUSTER} kill node1")
    eventually(lambda: first.has_state("unknown"))
    throughout(30, lambda: first.has_state("unknown"))
    second.is_up()


def rebalanser_serves_a_log() -> None:
    run("docker run --detach --name log --env REBALANSER_INSECURE=true rebalanser")
    group = "--registry log://127.0.0.1:7440 --group trial"
    eventually(lambda: run(f"docker exec log rebalanser add {group} queue-1"))
    expect("queue-1" in run(f"docker exec log /rebalanser status {group}"), "`rebalanser status` lacks the resource")
    run("docker rm --force log")
