"""Tests that links deliver exported values regardless of leader changes, shard placement and cache evictions."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.access import Role
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, NodeId, ShardId
from cluster.node.core.config import CoreConfig
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import CommandKind, decode_row
from cluster.shard.persistence import cache
from cluster.shard.proposals import links
from cluster.shard.proposals.links import HOPS_AT_ONCE, PAUSE_MS, PAUSE_MS_MAX, pause_after
from cluster.shard.storage.history import HistoryStore
from tests.node.core.alarm_cluster import authored
from tests.node.core.clients.linked_documents import BUNDLE, ECHO, SPACE, ask, comes_to_see, mirrors, seen
from tests.node.core.recoveries import recover
from tests.node.core.world import Client, World


def kinds(world: World, key: str) -> list[CommandKind]:
    """The kinds of all commands of a document."""
    node = world.leader(key, SPACE)
    live = node.core.replicas[world.shard_of(key, SPACE)].cache.get(SPACE, key)
    rows = HistoryStore(node.engine, world.shard_of(key, SPACE)).read(live.id, live.epoch, 1, 10_000)
    return [CommandKind(command.kind) for _, _, body in rows for command in decode_row(body).commands]


def apart(world: World) -> tuple[str, str]:
    """Two keys in different shards."""
    one = "a"
    return one, next(key for key in "bcdefgh" if world.shard_of(key, SPACE) != world.shard_of(one, SPACE))


def test_a_link_gets_an_export_from_another_shard_and_logs_no_unchanged_value() -> None:
    world, client = mirrors()
    one, other = apart(world)
    ask(client, Kind.CREATE, one)
    ask(client, Kind.SEND, one, "look", keys=[other])
    world.run(50)
    assert seen(client, one) is None
    ask(client, Kind.CREATE, other)
    comes_to_see(world, client, one, 0)
    ask(client, Kind.SEND, other, "put", number=7)
    comes_to_see(world, client, one, 7)
    ask(client, Kind.SEND, other, "put", number=7)
    ask(client, Kind.SEND, other, "look", keys=["nowhere"])
    world.run(200)
    assert kinds(world, one).count(CommandKind.LINK) == 2
    assert len(set(world.records(one, SPACE))) == 1


def test_a_link_is_empty_after_a_deletion_and_follows_the_recreated_document() -> None:
    world, client = mirrors("a", "b")
    ask(client, Kind.SEND, "b", "put", number=7)
    ask(client, Kind.SEND, "a", "look", keys=["b"])
    comes_to_see(world, client, "a", 7)
    ask(client, Kind.DELETE, "b")
    comes_to_see(world, client, "a", None)
    ask(client, Kind.CREATE, "b")
    comes_to_see(world, client, "a", 0)


@pytest.mark.slow
def test_a_link_that_missed_an_erasure_loses_its_value_after_the_purge(monkeypatch: pytest.MonkeyPatch) -> None:
    world, client = mirrors("a", "b", core=CoreConfig(tombstones_kept_ms=500))
    ask(client, Kind.SEND, "b", "put", number=7)
    ask(client, Kind.SEND, "a", "look", keys=["b"])
    comes_to_see(world, client, "a", 7)
    with monkeypatch.context() as patched:
        patched.setattr("cluster.shard.reads.subscribers.Subscribers.note_change", lambda *given: None)
        ask(client, Kind.ERASE, "b", reason="on request")
    comes_to_see(world, client, "a", None)
    assert world.leader("b", SPACE).core.replicas[world.shard_of("b", SPACE)].cache.floor(SPACE).epoch == 1
    ask(client, Kind.CREATE, "b")
    comes_to_see(world, client, "a", 0)


@pytest.mark.slow
def test_a_link_drops_a_document_lost_in_a_recovery_and_follows_the_recreated_one() -> None:
    """The only survivor of its shard has never heard of it, but the document that links to it has its value."""
    world, client = mirrors("a", nodes=5, shards=3, registry=True)
    lost = next(key for key in "bcdefghij" if world.shard_of(key, SPACE) == 3)
    assert [node.name for node in world.holders(ShardId(3))] == ["n3", "n4", "n5"]
    world.cut_off("n3", "n4", "n5")
    ask(client, Kind.CREATE, lost)
    ask(client, Kind.SEND, lost, "put", number=7)
    ask(client, Kind.SEND, "a", "look", keys=[lost])
    comes_to_see(world, client, "a", 7)
    for name in ("n4", "n5"):
        world.nodes[NodeId(name)].crash()
    world.cut.clear()
    world.run(2_000)
    assert seen(client, "a") == 7, "nobody can say yet that it is lost"
    recover(world, "n4", "n5")
    comes_to_see(world, client, "a", None)
    ask(client, Kind.CREATE, lost)
    comes_to_see(world, client, "a", 0)


def test_a_retargeted_link_never_shows_its_former_source() -> None:
    world, client = mirrors("a", "b", "c")
    ask(client, Kind.SEND, "b", "put", number=7)
    ask(client, Kind.SEND, "c", "put", number=8)
    ask(client, Kind.SEND, "a", "look", keys=["b"])
    comes_to_see(world, client, "a", 7)
    ask(client, Kind.SEND, "a", "look", keys=["c"])
    assert seen(client, "a") in (None, 8)
    comes_to_see(world, client, "a", 8)


@pytest.mark.parametrize("side", [0, 1])
def test_a_link_continues_when_the_leader_of_either_side_dies(side: int) -> None:
    world, client = mirrors()
    keys = apart(world)
    for key in keys:
        ask(client, Kind.CREATE, key)
    ask(client, Kind.SEND, keys[0], "look", keys=[keys[1]])
    comes_to_see(world, client, keys[0], 0)
    client = world.go_on_without(world.leader(keys[side], SPACE))
    ask(client, Kind.SEND, keys[1], "put", number=9)
    comes_to_see(world, client, keys[0], 9)


@pytest.mark.slow
def test_an_evicted_document_is_up_to_date_soon_after_its_next_use() -> None:
    world, client = mirrors("a", "b", cache_bytes_max=1)
    ask(client, Kind.SEND, "a", "look", keys=["b"])
    comes_to_see(world, client, "a", 0)
    world.run(3_000)
    for number in (1, 2, 3):
        ask(client, Kind.SEND, "b", "put", number=number)
    before = kinds(world, "a").count(CommandKind.LINK)
    world.run(3_000)
    assert kinds(world, "a").count(CommandKind.LINK) == before, "nobody needs it"
    comes_to_see(world, client, "a", 3)


@pytest.mark.slow
def test_a_watch_brings_a_document_up_to_date_while_the_queue_of_used_documents_is_full(monkeypatch) -> None:
    world, client = mirrors("a", "b", cache_bytes_max=1)
    ask(client, Kind.SEND, "a", "look", keys=["b"])
    comes_to_see(world, client, "a", 0)
    world.run(3_000)
    ask(client, Kind.SEND, "b", "put", number=1)
    world.run(3_000)
    monkeypatch.setattr(cache, "TOUCHED_MAX", 0)
    client.call(Kind.WATCH, "a", "", None, space=SPACE, epoch=0, index=-1)
    world.run(200)
    assert seen(client, "a") == 1


@pytest.mark.slow
def test_a_repeated_message_brings_a_document_up_to_date_too() -> None:
    """It changes nothing, but it brings the document back into memory."""
    world, client = mirrors("a", "b", cache_bytes_max=1)
    look = {"session": b"s" * 16, "sequence": 1}
    assert client.insist(Kind.SEND, "a", "look", {"keys": ["b"]}, space=SPACE, **look).failure is None
    comes_to_see(world, client, "a", 0)
    world.run(3_000)
    ask(client, Kind.SEND, "b", "put", number=3)
    assert client.insist(Kind.SEND, "a", "look", {"keys": ["b"]}, space=SPACE, **look).failure is None
    client.submit(Kind.WATCH, "a", space=SPACE, credit=1_000)
    world.run(500)
    assert seen(client, "a") == 3


def echoes(*keys: str, near: str, **options: Any) -> tuple[World, Client]:
    """A mirror, and documents of the simulator's `Echo` that are told of it. None of them stays in memory."""
    world, client = mirrors(near, cache_bytes_max=1, **options)
    client.deploy("echo", ECHO)
    for key in keys:
        ask(client, Kind.CREATE, key, space="echo")
        ask(client, Kind.SEND, key, "listen", space="echo", near=near)
    world.run(3_000)
    return world, client


def heard(world: World, key: str) -> int | None:
    """What a document has been told last. It is not loaded for that."""
    cache = world.leader(key, SPACE).core.replicas[ShardId(1)].cache
    live = cache.peek("echo", key)
    record = live.record() if live is not None else cache.read_checkpoint(DocumentId("echo", key))
    found: int | None = msgspec.msgpack.decode(decode_record(record).state)["heard"]
    return found


@pytest.mark.slow
@pytest.mark.parametrize("crashes", [False, True])
def test_an_idle_document_with_a_link_handler_is_notified(crashes: bool) -> None:
    world, client = echoes("a", near="m", shards=1)
    if crashes:
        client = world.go_on_without(world.leader_of(world.shard_of("m", SPACE)))
    ask(client, Kind.SEND, "m", "put", number=7)
    world.run_until(lambda: heard(world, "a") == 7)


def test_links_continue_when_a_halted_leader_resumes_in_its_term() -> None:
    """A node without peers stays the leader."""
    world, client = echoes("a", near="n", nodes=1, shards=2)
    node = world.leader("a", "echo")
    replica = node.core.replicas[world.shard_of("a", "echo")]
    assert world.shard_of("w") == replica.id != world.shard_of("n", SPACE)
    node.marker.halts = True
    client.submit(Kind.CREATE, "w")
    world.run_until(lambda: bool(replica.health.halted))
    node.marker.halts = False
    client.deploy("other", BUNDLE)  # any decision ends a halt
    ask(client, Kind.SEND, "n", "put", number=7)
    world.run(1_000)
    assert heard(world, "a") == 7


BADGE = """
from cluster import Command, Document, anyone, field, link, on, read

class Source(Document, space="badge"):
    gate = anyone
    number: int = field.public(0)

    @on.message
    def put(self, ctx: Command, number: int) -> None:
        self.number = number

    @read.export
    def shown(self) -> int:
        return self.number

class Badge(Source, space="badge", version={version}):
    heard: int = field.public(0)
"""
LINKED = """
    other = link(Source.shown, key=lambda self: "" if self.number else "source")

    @read.view
    def seen(self) -> int:
        return self.other.get(0)
"""
TOLD = """
    @on.link(other)
    def hear(self, ctx: Command) -> None:
        self.heard = self.other.get(0)
"""


def badges(*later: str, **options: Any) -> tuple[World, Client]:
    """A document that follows another one. Then each of these is deployed as the end of their class, while nobody uses it."""
    world, client = authored("badge", BADGE.format(version=1) + LINKED, shards=1, **options)
    ask(client, Kind.CREATE, "source", space="badge")
    ask(client, Kind.SEND, "source", "put", space="badge", number=1)
    ask(client, Kind.CREATE, "a", space="badge")
    world.run(100)
    for version, code in enumerate(later, 2):
        client.deploy("badge", from_source(BADGE.format(version=version) + code).encode())
    world.run(100)
    return world, client


@pytest.mark.slow
def test_an_idle_document_is_notified_once_new_code_adds_a_link_handler() -> None:
    world, client = badges(LINKED + TOLD, cache_bytes_max=1)
    ask(client, Kind.READ, "a", space="badge")
    world.run(3_000)
    for number in (2, 3):
        ask(client, Kind.SEND, "source", "put", space="badge", number=number)
        world.run(3_000)
    stored = world.leader("a", "badge").core.replicas[ShardId(1)].cache.record(DocumentId("badge", "a"))
    assert stored is not None
    assert msgspec.msgpack.decode(decode_record(stored).state)["heard"] == 3


@pytest.mark.slow
def test_a_link_that_one_version_drops_and_the_next_has_again_gets_its_value() -> None:
    """Both upgrades are in one entry, so the links are the same before and after it."""
    world, client = badges("", LINKED)
    ask(client, Kind.READ, "a", space="badge")
    world.run(500)
    assert ask(client, Kind.READ, "a", space="badge")["seen"] == 1


LOOKS_AWAY = """
    @on.message
    def soon(self, ctx: Command) -> None:
        ctx.after(timedelta(milliseconds=250), self.look_away)

    @on.alarm
    def look_away(self, ctx: Command) -> None:
        self.number = 1
"""


@pytest.mark.slow
def test_an_update_is_resent_if_its_link_was_briefly_removed_within_its_entry() -> None:
    source = "from datetime import timedelta" + BADGE.format(version=1) + LINKED + LOOKS_AWAY
    world, client = authored("badge", source, shards=1)
    for key in ("source", "a"):
        ask(client, Kind.CREATE, key, space="badge")
    ask(client, Kind.SEND, "source", "put", space="badge", number=1)
    world.run(100)
    ask(client, Kind.SEND, "a", "soon", space="badge")
    world.sync_ms = lambda: 150.0  # so the alarm, the update and the last message wait for the same entry
    for key, number, after_ms in (("source", 2, 50), ("a", 0, 200), ("a", 0, 2_000)):
        client.submit(Kind.SEND, key, "put", {"number": number}, space="badge")
        world.run(after_ms)
    assert ask(client, Kind.READ, "a", space="badge")["seen"] == 2


@pytest.mark.slow
def test_a_space_with_owners_exports_to_spaces_that_share_an_owner() -> None:
    world, client = echoes("a", near="m", shards=1)

    def decide(**request: object) -> None:
        assert client.decide("access", **request).failure is None

    def own(space: str, owner: str) -> None:
        decide(do="grant", principal=owner, role=Role.OWNER, space=space)

    def heard(number: int) -> int | None:
        ask(client, Kind.SEND, "m", "put", number=number)
        world.run(200)
        value: int | None = ask(client, Kind.READ, "a", space="echo")["heard"]
        return value

    assert heard(1) == 1, "nobody owns it"
    decide(do="add_authority", name="staff")
    own(SPACE, "ann@staff")
    own("echo", "bob@staff")
    assert heard(2) is None
    own("echo", "ann@staff")
    assert heard(3) == 3


@pytest.mark.slow
def test_a_link_follows_a_change_of_owners_although_its_source_does_not_change() -> None:
    world, client = echoes("a", near="m", shards=1)
    ask(client, Kind.SEND, "m", "put", number=1)
    assert client.decide("access", do="add_authority", name="staff").failure is None
    for space, value in ((SPACE, None), ("echo", 1)):
        world.run(8_000)
        assert client.decide("access", do="grant", principal="ann@staff", role=Role.OWNER, space=space).failure is None
        world.run(500)
        assert heard(world, "a") == value


@pytest.mark.slow
def test_idle_documents_take_turns_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(links, "FOLLOWS_MAX", 2)
    world, client = echoes("a", "b", "c", "d", "e", near="m", shards=1)
    ask(client, Kind.SEND, "m", "put", number=7)
    world.run_until(lambda: all(heard(world, key) == 7 for key in "abcde"))


@pytest.mark.slow
def test_a_message_that_finds_a_link_out_of_rotation_succeeds_when_it_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    keys = [f"k{number}" for number in range(24)]
    world, client = mirrors("m", shards=1)
    client.deploy("echo", ECHO)
    monkeypatch.setattr(links, "FOLLOWS_MAX", 8)
    monkeypatch.setattr(links, "OPENED_AT_ONCE", 2)
    for key in keys:
        ask(client, Kind.CREATE, key, space="echo")
        ask(client, Kind.SEND, key, "listen", space="echo", near="m")
    world.run_until(lambda: all(heard(world, key) == 0 for key in keys))
    retried = 0
    for key in keys:
        if client.call(Kind.SEND, key, "listen", {"near": "m"}, space="echo").failure is not None:
            world.run(1_000)
            assert client.call(Kind.SEND, key, "listen", {"near": "m"}, space="echo").failure is None
            retried += 1
    assert retried


@pytest.mark.slow
def test_links_continue_after_a_split() -> None:
    world, client = mirrors("a", "b", "c", "d", shards=1)
    for one, other in ("ab", "bc", "cd", "da"):
        ask(client, Kind.SEND, one, "look", keys=[other])
    world.tell_system("split", {"shard": 1, "at": 1 << 31})
    world.run_until(lambda: all(len(node.core.routing.map.shards) == 3 for node in world.nodes.values()))
    for number, key in enumerate("abcd", 1):
        ask(client, Kind.SEND, key, "put", number=number)
    for number, key in enumerate("dabc", 1):
        comes_to_see(world, client, key, number)


@pytest.mark.slow
def test_a_link_cycle_stops_if_it_converges_and_otherwise_backs_off() -> None:
    world, client = mirrors("a", "b")
    ask(client, Kind.SEND, "a", "put", number=5)
    ask(client, Kind.SEND, "a", "look", keys=["b"])
    ask(client, Kind.SEND, "b", "look", keys=["a"])
    world.run(500)
    settled = kinds(world, "a")
    world.run(2_000)
    assert kinds(world, "a") == settled
    ask(client, Kind.SEND, "a", "look", keys=["b"], spins=True)
    world.run(5_000)
    assert HOPS_AT_ONCE / 2 <= kinds(world, "a").count(CommandKind.LINK) < HOPS_AT_ONCE + 10
    ask(client, Kind.SEND, "b", "put", number=1_000_000)
    comes_to_see(world, client, "a", 1_000_000)


def test_the_pause_doubles_up_to_a_minute() -> None:
    assert [pause_after(HOPS_AT_ONCE + more) for more in (0, 1, 2, 3)] == [0.0, PAUSE_MS, 2 * PAUSE_MS, 4 * PAUSE_MS]
    assert pause_after(10_000) == PAUSE_MS_MAX


def test_documents_take_turns_if_they_link_to_more_than_a_shard_may_follow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(links, "FOLLOWS_MAX", 1)
    world, client = mirrors("a", "b", "c", shards=1)
    ask(client, Kind.SEND, "a", "look", keys=["c"])
    ask(client, Kind.SEND, "b", "look", keys=["c"])
    comes_to_see(world, client, "a", 0)
    ask(client, Kind.SEND, "c", "put", number=4)
    comes_to_see(world, client, "b", 4)
    comes_to_see(world, client, "a", 4)


def test_a_replica_that_is_stopped_leaves_no_stream_behind() -> None:
    world, client = mirrors("a", "b", shards=1)
    ask(client, Kind.SEND, "a", "look", keys=["b"])
    comes_to_see(world, client, "a", 0)
    core = world.leader("a", SPACE).core
    before = core.clients.streams.count
    core.replica_set.registry.stop(ShardId(1))
    assert core.clients.streams.count == before - 1
