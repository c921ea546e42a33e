"""Tests that a restore with any one object corrupt or deleted recovers all that the others hold, and reports the loss."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from copy import copy

import pytest

from cluster.errors import ArchiveDamaged
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD
from cluster.node.core.config import CoreConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import plan_restore
from cluster.node.restore.verify import verify, verify_with_plan
from cluster.shard.archive.logs import decode_log
from cluster.shard.archive.names import BASES, CODE, LOGS, PACKS, parse_log_name
from tests.node.core.archiving.archived_cluster import COLD, is_cold
from tests.node.core.archiving.store import Store, ask
from tests.node.core.replicas.moved_child import AT, CHILD, KEYS, PARENT
from tests.node.core.world import World, tallies
from tests.node.restore.restored import record, restored
from tests.seeds import at_both_sizes, stride

pytestmark = pytest.mark.slow

SHARDS = (SYSTEM_SHARD, PARENT, CHILD)
BUSY, COLD_KEY, WOKEN, OTHER = KEYS[0], KEYS[1], KEYS[-2], KEYS[-1]
"""The first two are of the parent. The newest bases have stubs of the middle two, and the log brings one of those back."""
STATE = {BUSY: [1, 2, 3, 4], COLD_KEY: [1], WOKEN: [1, 4], OTHER: [1, 2, 3, 4]}
STRIDE = 5


@pytest.fixture(scope="module")
def written() -> Iterator[Store]:
    """An archive with the whole log, a split, several bases of each shard, packs, and entries after the newest bases."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
        send = World.send  # a restored world has none of the old nodes
        patch.setattr(World, "send", lambda self, one, to, *rest: to not in self.nodes or send(self, one, to, *rest))
        world, client = tallies(*STATE, nodes=3, shards=1, registry=True, core=CoreConfig(archive=COLD))
        store = Store(world)

        def add(amount: int, duration_ms: int) -> None:
            for key in [key for key, amounts in STATE.items() if amount in amounts]:
                assert ask(store, client, Kind.SEND, key, "add", {"amount": amount}).failure is None
            store.run(duration_ms)

        add(1, 300)
        world.tell_system_at("n2", "split", {"shard": PARENT, "at": AT})
        store.run(2_000)
        add(2, 3_000)
        add(3, 1_200)
        assert is_cold(world, COLD_KEY)
        assert is_cold(world, WOKEN)
        store.refuses = lambda name: name.startswith((BASES, PACKS))
        add(4, 300)
        yield store


def with_objects(store: Store, objects: dict[str, bytes]) -> Store:
    other = copy(store)
    other.objects = objects
    return other


def newest_objects(store: Store) -> set[str]:
    """The newest base of each shard, its packs, the log objects with later entries, and the code."""
    bases = {shard: store.bases(shard)[-1] for shard in SHARDS}
    names = {name for base, end, _ in bases.values() for name in [*store.names(base.folder), *end.packs]}
    for name in store.names(LOGS):
        parts = [part for part, runs in decode_log(name, store.objects[name], "") if runs]
        if any(part.last > bases[part.shard][0].point for part in parts):
            names.add(name)
    return names | set(store.names(CODE))


def pruned(store: Store) -> Store:
    """The archive after retention has deleted all that is older than the newest bases. It keeps each node's later logs."""
    kept = newest_objects(store)
    logs = {name: parse_log_name(name) for name in store.names(LOGS)}
    kept |= {
        name for name, log in logs.items() if any(logs[each].node == log.node and each < name for each in kept & logs.keys())
    }
    return with_objects(store, {name: store.objects[name] for name in kept})


def state(store: Store, **options: bool) -> dict[str, list[int]]:
    """The amounts of the documents that a restore brings back."""
    client = restored(store, cluster_id=b"another", **options).client()
    replies = {key: client.insist(Kind.READ, key) for key in STATE}
    return {key: json.loads(each.payload)["numbers"][1:] for key, each in replies.items() if not each.failure}


def is_accepted(store: Store) -> bool:
    """Whether a restore needs no option. `verify` must say the same."""
    accepted = False
    with suppress(ArchiveDamaged):
        accepted = bool(plan_restore(Archive(store, "")))
    assert (verify_with_plan(Archive(store, ""))[1] is not None) == accepted
    return accepted


def is_last_log(store: Store, name: str) -> bool:
    log = parse_log_name(name)
    return log is not None and name == max(each for each in store.names(LOGS) if parse_log_name(each).node == log.node)


def check_loss_is_named(store: Store) -> None:
    """With the options that accept losses, a restore is refused, or names what it lacks."""
    options = {"before_gaps": True, "skip_unreadable": True}
    try:
        plan = plan_restore(Archive(store, ""), **options)
    except ArchiveDamaged:
        return
    found = state(store, **options)
    if plan.hidden or plan.catalog.before_gaps:
        assert all(amounts == STATE[key][: len(amounts)] for key, amounts in found.items())
    else:
        assert plan.lost
        assert found == {key: amounts for key, amounts in STATE.items() if ("tally", key) not in plan.lost}


@pytest.mark.parametrize("is_deleted", [False, True], ids=["damaged", "deleted"])
@pytest.mark.parametrize("is_pruned", [False, True], ids=["whole", "pruned"])
@at_both_sizes
def test_a_restore_gives_all_that_the_other_objects_contain(
    in_full: bool, written: Store, is_pruned: bool, is_deleted: bool
) -> None:
    intact = pruned(written) if is_pruned else written
    newest = newest_objects(written)
    if is_pruned:
        needed = {name for name in newest if not name.startswith(PACKS)} | {record(written.world, COLD_KEY).pack}
    else:
        needed = {name for name in newest if name.startswith(LOGS)}
    for name in sorted(intact.objects)[is_deleted :: 1 if in_full else stride(STRIDE)]:
        print(name)  # shown if the test fails
        others = {each: body for each, body in intact.objects.items() if each != name}
        store = with_objects(intact, others if is_deleted else others | {name: intact.objects[name][:-5]})
        accepted = is_accepted(store)
        if (not is_deleted and name.startswith((BASES, LOGS, PACKS, CODE))) or name.startswith(CODE):
            assert name in verify(Archive(store, "")).problems
        if name not in needed:
            # The name of a log object does not show which shards it has, so a restore may have to ask.
            assert accepted or name.startswith(LOGS)
            assert state(store, skip_unreadable=not accepted) == STATE
        elif is_deleted and accepted and is_last_log(intact, name):  # as if the node had not stored it yet
            assert all(amounts == STATE[key][: len(amounts)] for key, amounts in state(store).items())
        else:
            assert not accepted
            check_loss_is_named(store)


def test_a_pack_that_is_lost_for_good_costs_only_the_documents_that_nothing_else_has(written: Store) -> None:
    store = pruned(written)
    for name in store.names(PACKS):
        del store.objects[name]
    with pytest.raises(ArchiveDamaged, match=f"tally/{COLD_KEY}.*--skip-unreadable"):
        plan_restore(Archive(store, ""))
    assert plan_restore(Archive(store, ""), skip_unreadable=True).lost == {("tally", COLD_KEY)}
    assert state(store, skip_unreadable=True) == {key: amounts for key, amounts in STATE.items() if key != COLD_KEY}
