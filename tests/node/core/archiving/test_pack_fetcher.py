"""Tests for loading cold documents: every operation that waits for one is served, retried or rejected."""

import math
from types import SimpleNamespace

import pytest

from cluster.errors import StorageDamaged, Unavailable
from cluster.node.core.archiving.pack_fetcher import PackFetcher
from cluster.shard.apply.cold_storage import brought_back
from cluster.shard.archive.names import PACKS
from cluster.shard.storage.history import StoredCommands
from cluster.shard.system.program import SYSTEM_CODE
from tests.node.core.archiving.stub_node import CHAIN, Node, make_checkpoint, make_command, name_checkpoint


def start():
    """Return a node with two shards, its first replica, the fetcher, and a pack with the documents a and b."""
    node = Node(1, 2)
    node.lost = []
    fetcher = PackFetcher(node, node.downloads, lambda replica, pack, now_ms: node.lost.append((replica.id, pack)))
    node.fetcher = node.drive(fetcher, lambda: fetcher.tick(node.now_ms))
    records = [(name_checkpoint(key), make_checkpoint(state=key.encode())) for key in "ab"]
    return node, node.replicas[1], fetcher, node.put_pack(1, records, [(name_checkpoint("a"), 1, 2, 3, b"row")])


def want(node, replica, key, pack):
    replica.cache.setdefault(key, SimpleNamespace(pack=pack, chain=CHAIN))
    replica.cache.wanted["s", key] = None
    node.fetcher.look_at(replica, node.now_ms)


def list_pauses(replica):
    """Return the pause that each rejected operation is told to make, by key."""
    return {key: error.retry_after_ms for key, error in replica.cold.failed.items() if isinstance(error, Unavailable)}


def test_documents_in_one_pack_share_a_request_and_return_with_their_rows():
    node, replica, fetcher, pack = start()
    want(node, replica, "a", pack)
    want(node, node.replicas[2], "b", pack)
    node.run()

    assert brought_back(*replica.cold.commands) == (make_checkpoint(state=b"a"), StoredCommands(1, 2, 3, b"row"))
    assert brought_back(*node.replicas[2].cold.commands) == (make_checkpoint(state=b"b"), None)
    assert node.asked == [pack]
    assert list(node.schedule.ready) == [1, 2]
    assert fetcher.deadline_ms == math.inf
    assert not replica.cache.wanted
    assert not replica.cold.retried
    assert not replica.cold.failed
    assert not node.lost


def test_no_pack_is_read_for_a_document_that_is_not_cold_or_is_on_its_way():
    node, replica, _, pack = start()
    replica.cold.coming, replica.cache.offloading = {"coming"}, {("s", "leaving"): None}
    replica.cache |= {"absent": None, "corrupt": StorageDamaged("corrupt")}
    replica.cache |= dict.fromkeys(["loaded", "leaving"], SimpleNamespace(pack=""))
    replica.cache.wanted = dict.fromkeys([("s", key) for key in ("corrupt", "coming", "absent", "leaving", "loaded")])
    want(node, replica, "coming", pack)
    node.run()

    assert not node.asked
    assert replica.cold.retried == ["absent", "loaded"]
    assert list(replica.cold.failed) == ["corrupt"]


@pytest.mark.parametrize("when", ["deposed before", "unhealthy before", "deposed meanwhile"])
def test_a_replica_that_cannot_propose_rejects_the_waiting_operations(when):
    node, replica, _, pack = start()
    replica.serves, replica.health.may_propose = when != "deposed before", when != "unhealthy before"
    want(node, replica, "a", pack)
    replica.serves = False
    node.run()

    assert list_pauses(replica) == {"a": 100}
    assert not replica.cold.commands
    assert len(node.asked) == ("meanwhile" in when)


def test_giving_up_withdraws_the_commands_that_are_not_proposed_yet():
    _, replica, fetcher, _ = start()
    replica.cold.commands = [make_command(key="a")]
    fetcher.give_up(replica)

    assert list_pauses(replica) == {"a": 100}
    assert not replica.cold.commands


@pytest.mark.parametrize("live", [None, SimpleNamespace(pack=""), SimpleNamespace(pack="another")])
def test_operations_are_retried_if_the_stub_changed_during_the_download(live):
    node, replica, _, pack = start()
    want(node, replica, "a", pack)
    replica.cache["a"] = live
    node.run()

    assert replica.cold.retried == ["a"]
    assert not replica.cold.commands


@pytest.mark.parametrize("fault", ["absent", "other chain", "unloadable"])
def test_a_checkpoint_that_replicas_could_not_load_is_not_proposed(fault):
    def fail_to_load(document, state):
        raise StorageDamaged("corrupt")

    node, replica, _, pack = start()
    key = "c" if fault == "absent" else "a"
    want(node, replica, key, pack)
    if fault == "other chain":
        replica.cache[key].chain = b"other"
    if fault == "unloadable":
        replica.services.programs[SYSTEM_CODE].load = fail_to_load
    node.run()

    assert list_pauses(replica) == {key: 1_000}
    assert not replica.cold.commands


@pytest.mark.parametrize("fault", ["", "missing", "unavailable"])
def test_a_failed_download_rejects_the_operations_of_the_remaining_replicas(fault):
    node, replica, fetcher, pack = start()
    want(node, node.replicas[2], "b", pack)
    want(node, replica, "a", pack)
    del node.replicas[2]
    if fault == "missing":
        node.store.objects.clear()
    node.fail_reads(*[PACKS] * (fault == "unavailable"))
    node.run()

    assert list_pauses(replica) == ({"a": 1_000} if fault else {})
    assert bool(replica.cold.commands) != bool(fault)
    assert node.lost == [(1, pack)] * (fault == "missing")
    assert fetcher.deadline_ms == math.inf


def test_each_download_times_out_after_five_seconds_and_does_not_block_the_next():
    node, replica, _, pack = start()
    node.hang(PACKS)
    want(node, replica, "a", pack)
    node.run(1)
    want(node, replica, "c", node.put_pack(2))
    node.run(4_998)
    want(node, replica, "b", pack)
    assert not replica.cold.failed

    node.run(1)
    assert list_pauses(replica) == {"a": 1_000, "b": 1_000}
    want(node, replica, "a", pack)
    node.run()
    assert node.asked.count(pack) == 2


def test_a_pack_that_arrives_after_the_timeout_still_loads_its_document():
    node, replica, _, pack = start()
    node.hang(PACKS)
    want(node, replica, "a", pack)
    node.run(60_000)
    assert list_pauses(replica) == {"a": 1_000}
    node.hang()
    node.run(1)
    assert replica.cold.commands


def test_at_most_64_packs_are_downloaded_at_once():
    node, replica, _, _ = start()
    for number in range(65):
        want(node, replica, str(number), f"pack{number}")
    want(node, replica, "shares", "pack0")

    assert len(node.downloads.outgoing) == 64
    assert list_pauses(replica) == {"64": 100}
