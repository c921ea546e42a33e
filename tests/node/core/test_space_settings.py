"""Tests that a space's settings take effect at the same position on all replicas and in every replay."""

from __future__ import annotations

import base64

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.documents.runtime import Code
from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.replays import replayed
from tests.node.core.tally import session_id
from tests.node.core.world import World, failure_of

BUNDLE = from_source("""
from cluster import Command, Document, anyone, field, on

class Pad(Document, on_missing="create"):
    gate = anyone
    text: str = field.public("")
    count: int = field.public(0)

    @on.message
    def work(self, ctx: Command, rounds: int) -> None:
        for _ in range(rounds):
            self.count += 1

    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.text = text

    @on.message
    def measure(self, ctx: Command, numbers: list[int]) -> None:
        self.count += len(numbers)
""").encode()


class Pads:
    """A cluster with two spaces of the same code."""

    def __init__(self) -> None:
        self.world = World(loader=lambda node: AnyLoader(), shards=1)
        self.client = self.world.start()
        for space in ("mine", "others"):
            self.world.tell_system("deploy", {"space": space, "bundle": base64.b64encode(BUNDLE).decode()})
        self.settle()

    def configure(self, **given: object) -> None:
        self.world.tell_system("configure", {"space": "mine", **given})
        self.settle()

    def settle(self) -> None:
        version = self.world.leader_of(ShardId(0)).core.metadata.current.version
        self.world.run_until(lambda: all(node.core.metadata.current.version >= version for node in self.world.nodes.values()))

    def send(self, channel: str, space: str = "mine", **payload: object) -> str:
        """The limit that a message has exceeded; empty if it ran."""
        failure = self.client.insist(Kind.SEND, "a", channel, payload, space=space).failure
        return "" if failure is None else failure.details["limit"]


@pytest.mark.slow
def test_limits_apply_to_one_space_from_one_position_on() -> None:
    pads = Pads()
    assert pads.send("work", rounds=5_000) == ""
    pads.configure(steps_max=1_000, state_bytes_max=2_048)
    assert pads.send("work", rounds=5_000) == "steps"
    assert pads.send("work", "others", rounds=5_000) == ""
    assert pads.send("write", text="x" * 4_000) == "state"
    assert pads.send("write", text="x" * 500) == ""
    pads.configure(steps_max=None, state_bytes_max=None)
    assert pads.send("work", rounds=5_000) == ""
    assert len(set(pads.world.records("a", "mine"))) == 1
    codes, verdict = replayed(pads.world, "mine", "a")
    assert codes.count(Code.BUDGET.name) == 2
    assert (verdict.differences, verdict.chain) == ([], "verified")


def test_a_retry_gets_its_original_response_after_the_limit_is_lowered() -> None:
    pads, payload, sent = Pads(), {"numbers": [1] * 2_000}, {"space": "mine", "session": session_id(1)}
    first = pads.client.insist(Kind.SEND, "a", "measure", payload, sequence=1, **sent)
    pads.configure(steps_max=1_000)
    again, new = (pads.client.insist(Kind.SEND, "a", "measure", payload, sequence=number, **sent) for number in (1, 2))
    assert (first.failure, again.failure, again.index) == (None, None, first.index)
    assert failure_of(new).reason == "TOO_LARGE"


def test_a_document_that_is_too_large_can_become_smaller() -> None:
    pads = Pads()
    assert pads.send("write", text="x" * 8_000) == ""
    pads.configure(state_bytes_max=1_024)
    assert pads.send("write", text="x" * 9_000) == "state"
    assert pads.send("write", text="x" * 7_000) == ""
