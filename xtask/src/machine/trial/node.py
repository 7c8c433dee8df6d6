"""What a user sees of a node: its API and its notifications."""

from __future__ import annotations

import json
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import quote

import receiver
from steps import Failure, eventually, expect, run


@dataclass
class Node:
    name: str
    port: int
    token: str = ""

    def request(self, method: str, path: str, body: object = None) -> bytes:
        connection = HTTPConnection("127.0.0.1", self.port, timeout=60)
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            content = response.read()
        except (OSError, HTTPException) as error:
            raise Failure(f"{self.name}: {method} {path}: {error!r}") from None
        finally:
            connection.close()
        expect(response.status < 300, f"{self.name}: {method} {path}: {response.status} {content[:500]!r}")
        return content

    def get(self, path: str) -> Any:  # noqa: ANN401
        return json.loads(self.request("GET", path))

    def wait_until_ready(self) -> None:
        eventually(lambda: self.request("GET", "/readyz"))

    def read_token(self, volume: str) -> None:
        """Takes the token that the node has generated on its volume."""
        self.token = (volume_path(volume) / "token").read_text().strip()

    def add(self, name: str, definition: object) -> Target:
        target = Target(self, name)
        self.request("PUT", target.path, definition)
        return target

    def add_sink(self) -> None:
        self.request("PUT", "/v1/sinks/receiver", {"webhook": f"{receiver.URL}/{self.name}"})

    def messages(self) -> list[Any]:
        return list(receiver.messages[self.name])

    def names(self) -> set[str]:
        return {target["name"] for target in self.get("/v1/targets?limit=1000")["items"]}


@dataclass
class Target:
    """Each method that begins with `is_`, `has_` or `was_` raises a `Failure` if that is false."""

    node: Node
    name: str

    def __str__(self) -> str:
        return f"{self.name} on {self.node.name}"

    @property
    def path(self) -> str:
        return f"/v1/targets/{quote(self.name, safe='')}"

    def read(self) -> Any:  # noqa: ANN401
        return self.node.get(self.path)

    def has_state(self, state: str, reason: str | None = None) -> None:
        target = self.read()
        found = {key: target.get(key) for key in ("state", "reason", "error", "inconclusive")}
        is_met = found["state"] == state and reason in (None, found["reason"])
        expect(is_met, f"{self} should be {state} ({reason or 'any reason'}), but has {found}")

    def is_up(self) -> None:
        self.has_state("up")

    def is_absent(self) -> None:
        expect(self.name not in self.node.names(), f"{self} should not exist")

    def notifications(self, event: str) -> list[Any]:
        messages = [message for message in self.node.messages() if message["event"] == event]
        return [item for message in messages for item in message["items"] if item["name"] == self.name]

    def reports(self) -> list[Any]:
        """The items about this target in all notifications but recoveries."""
        messages = [message for message in self.node.messages() if message["event"] != "recovery"]
        return [item for message in messages for item in message["items"] if item["name"] == self.name]

    def was_paged(self, words: str = "") -> None:
        reports = self.reports()
        is_met = any(item["state"] == "down" and words in item["text"] for item in reports)
        expect(is_met, f"no alert says that {self} is down ({words or 'any reason'}): {reports}")

    def was_warned_once(self, words: str) -> None:
        sent = [(item["state"], item["text"]) for item in self.reports()]
        matches = [state == "warning" and words in text for state, text in sent]
        expect(matches == [True], f"{self} should send only one warning ({words or 'any cause'}), but sent {sent}")

    def was_never_paged(self) -> None:
        pages = [item["text"] for item in self.reports() if item["state"] != "warning"]
        expect(not pages, f"{self} should page nobody, but sent {pages}")

    def was_never_reported(self) -> None:
        texts = [item["text"] for item in self.reports()]
        expect(not texts, f"{self} should send nothing, but sent {texts}")

    def was_never_down(self) -> None:
        history = self.transitions()
        expect(all(state != "down" for _, state in history), f"{self} has the history {history}")

    def has_recovered(self) -> None:
        self.is_up()
        expect(self.notifications("recovery"), f"the recovery of {self} was not sent")

    def transitions(self) -> list[tuple[str, str]]:
        return [(change["at"], change["to"]) for change in self.node.get(f"{self.path}/history")["transitions"]]

    def has_kept(self, earlier: list[tuple[str, str]]) -> None:
        now = self.transitions()
        expect(earlier and set(earlier) <= set(now), f"{self} had the history {earlier}, and now has {now}")


def volume_path(volume: str) -> Path:
    return Path(run(f"docker volume inspect --format {{{{.Mountpoint}}}} {volume}"))
