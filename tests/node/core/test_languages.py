"""Tests for WebAssembly documents in a cluster whose nodes restart."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.deploy import bundle
from cluster.documents.runtime import Code
from cluster.documents.state.patches.patch import apply_patch
from cluster.foundation.session.operations import Kind
from tests.documents.wasm import example
from tests.node.core.actors import Actor, go_on
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.example_clients import Speaker
from tests.node.core.replays import replayed
from tests.node.core.world import tallies

pytestmark = pytest.mark.slow

PYTHON = """
from datetime import timedelta

from cluster import Command, Document, Principal, Record, Refused, Table, anyone, field, on, read


class Closed(Refused):
    "Too late."


class Bid(Record):
    bidder: Principal
    cents: int


class Auction(Document, version=VERSION):
    gate = anyone

    @read.policy
    def may_see(self, row: Bid, who: Principal) -> bool:
        return self.closed or who == row.bidder

    title: str = field.public()
    closed: bool = field.public(False)
    bids: Table[Bid] = field.visible(may_see, key="bidder")

    @on.construct
    def begin(self, ctx: Command, title: str) -> None:
        self.title = title
        ctx.after(timedelta(minutes=1), self.close)

    @on.message
    def bid(self, ctx: Command, cents: int, note: str = "") -> None:
        if self.closed:
            raise Closed
        self.bids.put(Bid(ctx.sender, cents))
        for _ in note:
            pass

    @on.alarm
    def close(self, ctx: Command) -> None:
        self.closed = True

    @read.view
    def highest(self) -> int:
        return max((bid.cents for bid in self.bids), default=0)
"""
"""The auction of docs/authoring/wasm.md, whose bids may have a note. Every language reads it, and does nothing with it."""
STEPS_MAX = 5_000
LONG = "x" * 20_000
"""A note that takes more steps than a command has."""
MESSAGES = 60
"""Of each speaker. With 2,500 the document gets more than 10,000 commands, in half a minute."""
SPACE = "auction"


class Chatterbox(Actor):
    """Sends bids that end their budget."""

    def step(self) -> None:
        client = self.connected()
        if client is not None and self.world.random.random() < 0.3:
            client.submit(Kind.SEND, "one", "bid", {"cents": 1_000_000, "note": LONG}, space=SPACE)


def auction(module: bytes, version: int) -> bytes:
    """The code of the auction, in Python if there is no module."""
    if not module:
        return bundle.from_source(PYTHON.replace("VERSION", str(version))).encode()
    manifest = json.loads(example.block("json")) | {"version": version}
    manifest["messages"]["bid"]["args"]["note"] = {"type": "str", "default": ""}
    return bundle.Bundle("document", (("auction.wasm", module), ("document.json", json.dumps(manifest).encode()))).encode()


@pytest.mark.parametrize("language", ["python", "js"])
@pytest.mark.extended
def test_a_document_changes_its_language_under_load_and_back(tmp_path: Path, language: str) -> None:
    """To C and back. Meanwhile one of the other nodes is down now and then, and some commands take too many steps."""
    module = b""
    if language == "js":
        (tmp_path / "auction.js").write_text((example.HERE / "auction.js").read_text())
        module = example.built(tmp_path, tmp_path / "auction.js", joined=False)
    world, client = tallies(shards=1, loader=lambda node: AnyLoader())

    def deploy(module: bytes, version: int) -> None:
        world.tell_system("deploy", {"space": SPACE, "bundle": base64.b64encode(auction(module, version)).decode()})

    deploy(module, 1)
    world.tell_system("configure", {"space": SPACE, "steps_max": STEPS_MAX})
    assert client.insist(Kind.CREATE, "one", "", {"title": "A vase"}, space=SPACE).failure is None
    leader = world.leader_of(client.node.core.routing.shard_of(SPACE, "one"))
    watcher = world.client(next(name for name in world.names if name != leader.name))
    watcher.call(Kind.WATCH, "one", "", None, space=SPACE, epoch=0, index=-1, credit=1 << 40)
    speakers = [
        Speaker(world, SPACE, f"{name}@acme", number, MESSAGES, lambda cents: ("bid", {"cents": cents}))
        for number, name in enumerate(("ann", "bob", "eve"))
    ]
    actors = [*speakers, Chatterbox(world)]
    others = [node for node in world.nodes.values() if node is not watcher.node]
    changes = {MESSAGES // 3: (example.module("auction"), 2), 2 * MESSAGES // 3: (module, 3)}
    for _ in range(100 * MESSAGES):
        go_on(world, actors, 1)
        if world.random.random() < 0.02:
            down = next((node for node in others if not node.up), None)
            if down is None:
                world.random.choice(others).crash()
            else:
                down.boot()
        acked = min(speaker.acked for speaker in speakers)
        if changes and acked >= min(changes):
            deploy(*changes.pop(min(changes)))
        if acked == MESSAGES:
            break
    for node in others:
        if not node.up:
            node.boot()
    world.run(60_000)  # then the auction closes
    view: Any = None
    for delta in watcher.deltas:
        assert delta.failure is None, "the stream stays open"
        view = msgspec.json.decode(delta.body) if delta.reset else apply_patch(view, msgspec.json.decode(delta.body))
    bids = {speaker.principal: {"bidder": speaker.principal, "cents": MESSAGES} for speaker in speakers}
    assert view == {"title": "A vase", "closed": True, "bids": bids, "highest": MESSAGES}
    codes, verdict = replayed(world, SPACE, "one")
    assert codes.count(Code.OK.name) == len(codes) - codes.count(Code.BUDGET.name) > 3 * MESSAGES
    assert codes.count(Code.BUDGET.name) > MESSAGES
    assert (verdict.equal, verdict.chain) == (True, "verified")
    first, *more = world.records("one", SPACE)
    assert more == [first, first], "all three nodes have the same chain"
