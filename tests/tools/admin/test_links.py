"""Tests for the output of `moot doc links`, using the checkpoints of a simulated cluster."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId
from cluster.shard.model.document import FREEZE_AFTER_POISON, decode_record
from cluster.tools.admin import links
from tests.node.core.clients.linked_documents import BUNDLE, SPACE, ask, comes_to_see, mirrors
from tests.node.core.world import Client, World


class Asked:
    """Stands for the nodes of a simulated cluster. frozen: keys of documents that an operator froze. code: of all documents."""

    def __init__(self, world: World, patch: pytest.MonkeyPatch) -> None:
        self.world = world
        self.frozen: set[str] = set()
        self.code = BUNDLE
        self.fetched: list[bytes] = []
        self.reading = self.most_reading = 0

        async def gateways(_: object) -> Any:
            return {}

        patch.setattr(links, "gateways", gateways)
        patch.setattr(links, "holder_among", self.holder_among)

    async def holder_among(self, _: object, document: DocumentId) -> Any:
        async def answer(method: str, **fields: Any) -> Any:
            if method == "GetBundle":
                self.fetched.append(fields["code_hash"])
                return SimpleNamespace(bundle=self.code)
            self.reading += 1
            self.most_reading = max(self.most_reading, self.reading)
            await asyncio.sleep(0)
            self.reading -= 1
            record = self.world.records(document.key, document.space)[0]
            if document.key in self.frozen:
                record = msgspec.msgpack.encode(msgspec.structs.replace(decode_record(record), frozen=FREEZE_AFTER_POISON))
            return SimpleNamespace(record=record)

        return answer


def linked(patch: pytest.MonkeyPatch) -> tuple[Asked, Client]:
    """`a` links to `b` and `c`, and has what they show."""
    world, client = mirrors("a", "b", "c")
    ask(client, Kind.SEND, "a", "look", keys=["b", "c"])
    comes_to_see(world, client, "a", 0)
    world.run(200)
    return Asked(world, patch), client


async def whys() -> list[tuple[str, str]]:
    found, failures = await links.links_of([], DocumentId(SPACE, "a"))
    assert not failures
    return [(str(each.source), each.why) for each in found]


async def test_sources_are_read_together_and_their_code_is_fetched_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A document may link to 256 others, and code can take seconds to compile."""
    asked, _ = linked(monkeypatch)
    assert await whys() == [("mirror/b", ""), ("mirror/c", "")]
    assert len(asked.fetched) == 1
    assert asked.most_reading == 2


async def test_a_frozen_source_says_that_it_shows_nothing_new(monkeypatch: pytest.MonkeyPatch) -> None:
    asked, _ = linked(monkeypatch)
    asked.frozen = {"c"}
    assert await whys() == [("mirror/b", ""), ("mirror/c", "is frozen: this is its last value")]


async def test_a_value_that_does_not_fit_is_not_shown_as_one_that_the_document_has(monkeypatch: pytest.MonkeyPatch) -> None:
    asked, _ = linked(monkeypatch)
    asked.code = BUNDLE.replace(b"peak: int", b"peak: str").replace(b"measure.sum", b"measure.max")
    found, _ = await links.links_of([], DocumentId(SPACE, "a"))
    assert {(each.held, each.why) for each in found} == {
        (None, "exports a value of the wrong type: Shown.peak: expected str, got int")
    }


async def test_a_failing_key_function_is_reported_with_its_error(monkeypatch: pytest.MonkeyPatch) -> None:
    asked, client = linked(monkeypatch)
    ask(client, Kind.SEND, "a", "look", keys=["", "b"])
    asked.world.run(200)
    found, failures = await links.links_of([], DocumentId(SPACE, "a"))
    assert found == []
    assert len(failures) == 1
    assert failures[0].startswith("link others fails: ")
    assert "document key" in failures[0]
