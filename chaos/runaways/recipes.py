"""The requests that cause a number of runs, in a form that both the simulator and real clients can send."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple, Protocol

from cluster.foundation.session.operations import Kind

SPACE: Final = "bug"
KEY: Final = "main"
AUTHOR: Final = "author@test"
OTHER_SPACE: Final = "healthy"
NEIGHBOUR_KEY: Final = "neighbour"
"""The key of the healthy document in each of the two spaces."""
GUEST_TOKEN: Final = "guest:" + "0" * 64
UPLOAD_BYTES: Final = 300_000
SILENCE_MS: Final = 500
_COUNT_MAX: Final = 10
"""The alarms, asks or messages per command. More would not fit into a small budget."""


class Probe(NamedTuple):
    """A request to a healthy document, whose wait is measured. A watch waits for its first view."""

    kind: Kind
    space: str
    who: str


PROBES: Final = {
    "write": Probe(Kind.SEND, OTHER_SPACE, "writer@test"),
    "read": Probe(Kind.READ, OTHER_SPACE, "reader@test"),
    "watch": Probe(Kind.WATCH, OTHER_SPACE, "viewer@test"),
    "write in space": Probe(Kind.SEND, SPACE, "near-writer@test"),
    "read in space": Probe(Kind.READ, SPACE, "near-reader@test"),
}


class Request(NamedTuple):
    """One operation in `SPACE`. UNWATCH, ARGUMENTS and PRESENT refer to the watch that `who` has on `key`."""

    kind: Kind
    key: str
    who: str
    channel: str
    payload: dict[str, Any]


Batch = Callable[[int], list[Request]]
"""Returns the requests that are sent together, for a number of runs."""


def once(kind: Kind, channel: str = "", key: str = KEY, **payload: Any) -> Batch:
    """One request."""
    return lambda runs: [Request(kind, key, AUTHOR, channel, payload)]


def counted(channel: str, **payload: Any) -> Batch:
    """Messages to one document, whose arguments `count` add up to the number of runs."""
    return lambda runs: [
        Request(Kind.SEND, KEY, AUTHOR, channel, {"count": min(runs - done, _COUNT_MAX), **payload})
        for done in range(0, runs, _COUNT_MAX)
    ]


def repeated(kind: Kind, channel: str = "", **payload: Any) -> Batch:
    """One request per run, from one user to one document."""
    return lambda runs: [Request(kind, KEY, AUTHOR, channel, payload)] * runs


def per_user(kind: Kind, channel: str = "", key: str = KEY, **payload: Any) -> Batch:
    """One request per run, each from another user."""
    return lambda runs: [Request(kind, key, f"user-{number}@test", channel, payload) for number in range(runs)]


def per_document(kind: Kind, channel: str = "", **payload: Any) -> Batch:
    """One request per run, each to another document."""
    return lambda runs: [Request(kind, f"key-{number}", AUTHOR, channel, payload) for number in range(runs)]


def followers(runs: int) -> list[Request]:
    """Link one new document to each of those that `per_document` addresses."""
    return [Request(Kind.SEND, f"follower-{number}", AUTHOR, "follow", {"key": f"key-{number}"}) for number in range(runs)]


def pages(runs: int) -> list[Request]:
    """Let each user of `per_user` show another page."""
    requests = per_user(Kind.ARGUMENTS)(runs)
    return [request._replace(payload={"shown": {"page": page}}) for page, request in enumerate(requests, 1)]


def pause(runs: int) -> list[Request]:
    """Send nothing for `SILENCE_MS`."""
    return []


def upgrade(runs: int) -> list[Request]:
    """Deploy version 2."""
    return [Request(Kind.CONTROL, "", AUTHOR, "", {})]


class RecipeTarget(Protocol):
    """A cluster on which a recipe is played."""

    async def call(self, requests: list[Request]) -> list[Any]:
        """Send requests that must succeed, and return their results. Without any, wait for `SILENCE_MS`."""
        ...

    def fire(self, requests: list[Request]) -> None:
        """Send requests without waiting for their outcome."""
        ...


async def play(stage: RecipeTarget, recipe: Sequence[Batch], runs: int) -> None:
    """Complete all batches but the last, which causes the runs and is only sent."""
    *preparations, last = recipe
    for batch in preparations:
        await stage.call(batch(runs))
    requests = last(runs)
    if requests[0].kind is Kind.ANSWER:  # the IDs of asks cannot be guessed
        (view,) = await stage.call(once(Kind.READ)(runs))
        requests = [each._replace(payload={"ask": ask, "value": 1}) for each, ask in zip(requests, view["asks"], strict=True)]
    stage.fire(requests)
