"""Tests for realistic documents under random faults: a text with many editors, and a chat that only members may read."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest

import cluster.examples
from cluster.documents.deploy import bundle
from cluster.documents.state.patches.patch import apply_patch
from cluster.foundation.session.operations import Delta, Kind
from tests.node.core.actors import Watcher, Writer, settle
from tests.node.core.alarm_cluster import authored
from tests.node.core.test_storms import Storm
from tests.node.core.world import SHORT_LOGS, World
from tests.seeds import seeds

EXAMPLES = Path(cluster.examples.__file__).parent
STORM_STEPS = 700
SEEDS = 3


def deployed(seed: int, name: str, **arguments: object) -> World:
    """A cluster with one document `one` of an example."""
    cache_bytes_max = 1 << 24 if seed % 2 else 16_000
    code = bundle.from_path(EXAMPLES / f"{name}.py").encode()
    world, client = authored(name, code, seed=seed, compaction=SHORT_LOGS, cache_bytes_max=cache_bytes_max)
    client.result(Kind.CREATE, "one", "", arguments, space=name, principal="owner@acme")
    return world


class Viewer(Watcher):
    """Keeps a view by patches and resets. `secret` must never be in a frame that it gets."""

    def __init__(self, world: World, space: str, principal: str, secret: bytes = b"") -> None:
        super().__init__(world, "one")
        self.space, self.principal, self.secret = space, principal, secret
        self.view: Any = None
        self.resets = self.patches = 0

    def opened(self) -> None:
        assert self.client is not None
        epoch, index = self.at
        more = {"space": self.space, "principal": self.principal, "epoch": epoch, "index": index, "credit": self.credit()}
        self.watch = self.client.submit(Kind.WATCH, "one", "", None, **more)
        self.seen = 0

    def take(self, delta: Delta) -> None:
        assert not self.secret or self.secret not in delta.body, "a viewer is shown what it may not see"
        if delta.failure is not None:
            self.ended(delta)
            return
        assert (delta.epoch, delta.index) >= self.at
        body = msgspec.json.decode(delta.body)
        if delta.reset:
            self.view, self.resets = body, self.resets + 1
        else:
            assert (delta.from_epoch, delta.from_index) == self.at
            self.view, self.patches = apply_patch(self.view, body), self.patches + 1
        self.at = (delta.epoch, delta.index)
        assert self.client is not None
        self.client.node.core.streams.grant(self.client.number, self.watch, len(delta.body) + 32)


class Speaker(Writer):
    """A writer whose message number n is made by `payload(n)`."""

    def __init__(self, world: World, space: str, principal: str, number: int, messages: int, make: Any) -> None:
        super().__init__(world, "one", number, messages)
        self.space, self.principal, self.make = space, principal, make

    def submit(self, sequence: int) -> int:
        assert self.client is not None
        channel, payload = self.make(sequence)
        more: dict[str, Any] = {"session": self.session, "sequence": sequence, "acked_through": self.acked}
        return self.client.submit(Kind.SEND, "one", channel, payload, space=self.space, principal=self.principal, **more)


def through_a_storm(world: World, speakers: list[Speaker], viewers: list[Viewer]) -> None:
    actors = [*speakers, *viewers]
    Storm(world).passes(actors, STORM_STEPS)
    settle(world, actors, lambda: all(speaker.done for speaker in speakers))
    last = max(speaker.at for speaker in speakers)
    settle(world, actors, lambda: all(viewer.at == last for viewer in viewers))


@pytest.mark.parametrize("seed", seeds(range(SEEDS)))
def test_concurrent_edits_of_a_text_converge_under_random_faults(seed: int) -> None:
    world = deployed(seed, "text", content="start ")

    def edit(letter: str):  # type: ignore[no-untyped-def]
        return lambda number: ("edit", {"patches": [{"at": 0, "insert": f"{letter}{number}."}]})

    speakers = [Speaker(world, "text", f"{letter}@acme", place, 40, edit(letter)) for place, letter in enumerate("xyz")]
    viewers = [Viewer(world, "text", f"{name}@acme") for name in ("x", "reader")]
    through_a_storm(world, speakers, viewers)
    view = msgspec.json.decode(world.client("n2").insist(Kind.READ, "one", space="text").payload)
    assert all(viewer.view == view for viewer in viewers)
    words = view["body"].removesuffix("start ").split(".")
    for letter in "xyz":
        own = [int(word[1:]) for word in words if word.startswith(letter)]
        assert own == list(range(40, 0, -1)), "every edit once, the newest in front"
    assert all(viewer.patches for viewer in viewers)
    world.run_until(lambda: len(set(world.records("one", "text"))) == 1)


@pytest.mark.parametrize("seed", seeds(range(SEEDS)))
def test_member_messages_never_leak_under_random_faults(seed: int) -> None:
    world = deployed(seed, "chat", title="lobby", members=["bob@acme"])
    secret = b"between us"

    def says(number: int) -> tuple[str, dict[str, object]]:
        return "say", {"text": f"{secret.decode()} {number}"}

    def inviting(number: int) -> tuple[str, dict[str, object]]:
        return ("invite", "expel")[number % 2], {"who": f"guest{number // 4}@acme"}

    speakers = [
        Speaker(world, "chat", "bob@acme", 0, 40, says),
        Speaker(world, "chat", "owner@acme", 1, 40, inviting),
    ]
    members = [Viewer(world, "chat", name) for name in ("bob@acme", "owner@acme")]
    others = [Viewer(world, "chat", name, secret) for name in ("mallory@acme", "eve@acme")]
    guests = [Viewer(world, "chat", f"guest{number}@acme") for number in range(2)]
    through_a_storm(world, speakers, [*members, *others, *guests])
    for viewer in [*members, *others, *guests]:
        read = world.client("n1").insist(Kind.READ, "one", space="chat", principal=viewer.principal)
        assert viewer.view == msgspec.json.decode(read.payload)
    assert len(members[0].view["messages"]) == 40
    assert all("messages" not in viewer.view and viewer.patches for viewer in others)
