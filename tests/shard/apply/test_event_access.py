"""Tests that a buffered event reaches only viewers who had access when it was emitted, for every short history of access."""

from __future__ import annotations

from itertools import product
from types import SimpleNamespace

import pytest

from cluster.documents.runtime import Emission
from cluster.shard.model import events
from cluster.shard.model.events import CALL_STEPS, EventBuffer


class Room:
    """A document and its viewers, in which each command admits or denies the viewer `ann` and then emits an event."""

    def __init__(self, history: tuple[bool, ...], *, has_policy: bool) -> None:
        self.is_admitted, self.rights_revision, self.checks = True, 0, 0
        self.buffer = EventBuffer()
        for index, is_admitted in enumerate(history, 1):
            self.rights_revision += is_admitted != self.is_admitted
            self.is_admitted = is_admitted
            audience = SimpleNamespace(ask=self.ask, is_current=lambda then=self.rights_revision: then == self.rights_revision)
            emission = Emission("said", b"{}", (lambda _: self.is_admitted) if has_policy else None, audience)
            self.buffer.add(SimpleNamespace(instance=self, watchers=self, epoch=1, index=index), [emission])

    def ask(self, who: str) -> tuple[bool, int]:
        self.checks += 1
        return self.is_admitted, 7

    def principals(self) -> list[str]:
        return ["ann"]

    def were_served_with(self, instance: object) -> bool:
        return not self.rights_revision

    def received(self, who: str, *rights: int, since: int = 0) -> list[int]:
        return [event.index for event in self.buffer.after(1, since, who, self, *rights) or ()]


@pytest.mark.parametrize("has_policy", [False, True])
def test_an_event_needs_access_at_its_own_position(has_policy: bool) -> None:
    for earlier, since in product(product([False, True], repeat=4), [0, 2]):
        history = (*earlier, True)
        room = Room(history, has_policy=has_policy)
        assert room.received("ann", 0, since=since) == [at + 1 for at in range(since, 5) if history[at]]
        assert room.received("unchecked") == [at + 1 for at in range(5) if all(history[at:])]
        assert (room.checks, room.buffer.selective) == (5 if has_policy else room.rights_revision, has_policy)


def test_the_policy_must_still_admit_the_viewer() -> None:
    assert Room((True, False), has_policy=True).received("ann", 0) == []


@pytest.mark.parametrize(("spare", "received"), [(-1, [1, 2, 6]), (0, [1, 2, 6]), (1, [1, 2, 3, 6])])
def test_beyond_the_budget_an_event_in_doubt_is_dropped(
    monkeypatch: pytest.MonkeyPatch, spare: int, received: list[int]
) -> None:
    monkeypatch.setattr(events, "ASKING_STEPS_MAX", 2 * (CALL_STEPS + 7) + spare)
    assert Room((True, True, True, True, False, True), has_policy=True).received("ann", 0) == received
