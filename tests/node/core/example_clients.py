"""Clients that use the example documents during faults."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

import cluster.examples
from cluster.documents.state.patches.patch import apply_patch
from cluster.foundation.session.operations import Delta, Kind
from tests.node.core.actors import Watcher, Writer, settle
from tests.node.core.storm import Storm
from tests.node.core.world import World

EXAMPLES = Path(cluster.examples.__file__).parent
STORM_STEPS = 700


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
        self.client.node.core.clients.streams.grant(self.client.number, self.watch, len(delta.body) + 32)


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
