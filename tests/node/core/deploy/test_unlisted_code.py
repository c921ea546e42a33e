"""Tests for documents whose code has left their space's timeline, or has not reached their leader's copy of it."""

from __future__ import annotations

import base64

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId
from cluster.shard.model.code import deployments
from cluster.shard.model.document import LiveDocument
from cluster.shard.system.program import bundle_hash
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import Client, World, failure_of, tallies

pytestmark = pytest.mark.slow

PUBLIC, PRIVATE, RENAMED = "pin: int = field.public(7)", "pin: int = 0", 'code: int = field.public(0, was="pin")'
SOURCE = """
from datetime import timedelta
from cluster import Before, Command, Document, anyone, field, on

class Room(Document, version={version}, delete_after=timedelta(seconds=30)):  # build {build}
    gate = anyone
    {fields}
"""


@pytest.fixture(autouse=True)
def short_timelines(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deployments, "DEPLOYMENTS_KEPT_MAX", 2)


def room(version: int, fields: str, build: int = 0) -> bytes:
    return from_source(SOURCE.format(version=version, fields=fields, build=build)).encode()


def slept_through(*bundles: bytes) -> tuple[World, Client]:
    world, client = authored("room", room(1, PUBLIC), shards=1, registry=True)
    client.result(Kind.CREATE, "a", space="room")
    for bundle in bundles:
        client.deploy("room", bundle)
    world.run(50)
    return world, client


def live(world: World, key: str = "a") -> LiveDocument:
    core = world.leader(key, "room").core
    return core.replicas[core.routing.shard_of("room", key)].cache.get("room", key)


def view(client: Client) -> object:
    return client.result(Kind.READ, "a", space="room")


def keep_reading(client: Client, key: str) -> None:
    for _ in range(4):
        client.submit(Kind.READ, key, space="room")
        client.world.run(500)


@pytest.mark.parametrize("version", [1, 2])
def test_the_first_read_of_forgotten_code_has_the_new_policies(version: int) -> None:
    world, client = slept_through(room(version, PUBLIC, 1), room(version, PRIVATE))
    assert view(client) == {}
    assert live(world).code_hash == bundle_hash(room(version, PRIVATE))


def test_the_first_message_follows_the_upgrade() -> None:
    world, client = tallies("a", shards=1)
    for version in range(2, 5):
        client.deploy("tally", b"tally %d" % version)
    world.run(50)
    assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).index == 4, "after the creation and both listed deployments"


def test_a_message_awaits_the_confirmation() -> None:
    handler = f"{PUBLIC}\n    @on.message\n    def ping(self, ctx: Command) -> int: return self.pin"
    _, client = slept_through(room(1, PUBLIC, 1), room(1, handler))
    assert client.result(Kind.SEND, "a", "ping", space="room") == 7


def test_a_document_with_forgotten_code_expires() -> None:
    world, _ = slept_through(room(1, PUBLIC, 1), room(1, PUBLIC, 2))
    world.run(32_000)
    assert not live(world).alive


def test_a_forgotten_rename_loses_neither_the_field_nor_the_document() -> None:
    unmarked = "code: int = field.public(0)"
    world, client = slept_through(room(2, RENAMED), room(3, unmarked), room(4, unmarked))
    world.run(32_000)
    assert failure_of(client.insist(Kind.READ, "a", space="room")).reason == "DOCUMENT_SUSPENDED"
    client.deploy("room", room(5, RENAMED))
    world.run(50)
    assert view(client) == {"code": 7}


def test_a_changed_type_awaits_a_hook_for_the_forgotten_version() -> None:
    fields = """pin: str = field.public("")
    @on.upgrade(since=1)
    def first(self, ctx: Command, before: Before) -> None: {}
    @on.upgrade(since=2)
    def second(self, ctx: Command) -> None: self.pin = self.pin.strip()"""
    world, client = slept_through(room(3, fields.format("pass")), room(3, fields.format("pass"), 1))
    assert view(client) == {"pin": 7}
    client.deploy("room", room(4, fields.format("self.pin = str(before.pin)")))
    world.run(50)
    assert view(client) == {"pin": "7"}


def test_a_listed_deployment_drops_a_field_as_usual() -> None:
    _, client = slept_through(room(1, PUBLIC, 1), room(2, ""))
    assert view(client) == {}


def test_a_leader_whose_metadata_is_behind_does_not_downgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    world, client = slept_through(room(1, PUBLIC, 1))
    leader, newest = world.leader("b", "room"), room(1, PRIVATE)
    for node in world.nodes.values():
        if node is not leader:
            monkeypatch.setattr(node.core.metadata, "absorb", lambda metadata: False)
    assert client.decide("deploy", space="room", bundle=base64.b64encode(newest).decode()).failure is None
    world.run(200)
    client.result(Kind.CREATE, "b", space="room")
    keep_reading(world.go_on_without(leader), "b")
    assert live(world, "b").code_hash == bundle_hash(newest)
    assert world.leader("b", "room").core.metadata.unlisted.doubted


def test_an_unrecorded_recovery_proves_nothing() -> None:
    world, client = slept_through(room(1, PUBLIC, 1), room(1, PUBLIC, 2))
    client = world.go_on_without(world.nodes[NodeId("n3")])
    world.leader("a", "room").core.context.barred.add(NodeId("n3"))
    keep_reading(client, "a")
    assert live(world).code_hash == bundle_hash(room(1, PUBLIC))
