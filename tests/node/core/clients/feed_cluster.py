"""A simulated cluster with a change feed, and its follower."""

from __future__ import annotations

import base64
from pathlib import Path
from typing import Any

import msgspec

import chaos.documents
from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Kind, Reply
from cluster.shard.storage.engine import Batch
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.world import Client, World, tallies

KEYS = [f"k{number}" for number in range(8)]
SOURCE = Path(chaos.documents.__file__).with_name("score.py")
CODE = bundle.from_path(SOURCE).encode()
SCORE = {"space": "score"}


class Follower:
    """Follows the aggregate, one page at a time. copy: what it was told of each document."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.after = ""
        self.copy: dict[str, int] = {}
        self.delivered: list[str] = []

    def page(self) -> bool:
        """Ask for a page and take it. Returns whether there is more."""
        return self.take(asked(self.client, self.after))

    def take(self, reply: Reply) -> bool:
        page = msgspec.json.decode(reply.payload)
        for change in page["changes"]:
            self.delivered.append(change["document"])
            if change["value"] is None:
                self.copy.pop(change["document"], None)
            else:
                self.copy[change["document"]] = change["value"]["number"]
        self.after = page["after"]
        return bool(page["more"])

    def catch_up(self) -> dict[str, int]:
        while self.page():
            pass
        return self.copy


def asked(client: Client, after: str, aggregate: str = "Scores") -> Reply:
    return client.insist(Kind.QUERY, "", aggregate, msgspec.json.encode(after), **SCORE)


def started(shards: int = 2, **more: Any) -> tuple[World, Client]:
    world, client = tallies(shards=shards, loader=lambda node: AnyLoader(), **more)
    world.tell_system("deploy", {"space": "score", "bundle": base64.b64encode(CODE).decode()})
    for number, key in enumerate(KEYS, 1):
        put(client, key, number)
    return world, client


def put(client: Client, key: str, number: int) -> None:
    """Give a document a number. It is created if there is none."""
    created = client.insist(Kind.CREATE, key, "", {"name": key}, **SCORE)
    assert created.failure is None or created.failure.reason == "DOCUMENT_EXISTS"
    assert client.insist(Kind.SEND, key, "put", {"number": number}, **SCORE).failure is None


def save_all(node) -> None:
    """Write the checkpoints of a node's changed documents."""
    batch = Batch()
    for replica in node.core.replicas.values():
        replica.cache.save_all(batch)
    node.engine.write(batch)
