"""Tests for realistic documents under random faults: a text with many editors, and a chat that only members may read."""

from __future__ import annotations

import msgspec
import pytest

from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Kind
from tests.node.core.alarm_cluster import authored
from tests.node.core.example_clients import EXAMPLES, Speaker, Viewer, through_a_storm
from tests.node.core.world import SHORT_LOGS, World
from tests.seeds import seeds, share

SEEDS = 3


def deployed(seed: int, name: str, **arguments: object) -> World:
    """A cluster with one document `one` of an example."""
    cache_bytes_max = 1 << 24 if seed % 2 else 16_000
    code = bundle.from_path(EXAMPLES / f"{name}.py").encode()
    world, client = authored(name, code, seed=seed, compaction=SHORT_LOGS, cache_bytes_max=cache_bytes_max)
    client.result(Kind.CREATE, "one", "", arguments, space=name, principal="owner@acme")
    return world


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(share(range(SEEDS), 1)))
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


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(share(range(SEEDS), 1)))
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
