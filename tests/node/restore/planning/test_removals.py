"""Tests for the removals that a restore finds in damaged archives and in other clusters' archives, and for its report."""

import math

import pytest
from msgspec.structs import replace

from cluster.cli.backup.plan import removal_fields, say_removals
from cluster.foundation.access import Access, Authority, Grant, Issuer, Role, SigningKey
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, DocumentId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.node.restore.restore import plan_restore
from cluster.node.restore.successors import Relatives, with_successors
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.system.access import RevokeRole, change, check
from cluster.shard.system.removals import Removals
from tests.node.core.archiving.store import Store, started
from tests.node.core.world import tallies
from tests.node.restore.archives import recover_from_the_first
from tests.node.restore.restored import NODE, restored

CORE = CoreConfig(archive=ArchiveConfig(every_ms=100))
EVE = {"principal": "eve@staff", "role": Role.OPERATOR}
ERASURE = {"reason": "she asked for it", "history": False}
ISSUER = Issuer("https://login.example", "web", (SigningKey("k1", "ES256", b"1"),))


def archive_of(store):
    return Archive(store, store.world.cluster_id.hex())


def tell(store, channel="access", /, **request):
    store.world.tell_system(channel, request)
    store.run(300)


def with_operator(store):
    """Make Eve an operator, and return a later time."""
    store.run(1_000)
    tell(store, do="add_authority", name="staff")
    tell(store, do="grant", **EVE)
    return store.world.wall_ms - 100


def founded():
    world, client = tallies("a", "b", "c", nodes=1, shards=1, core=CORE, cluster_id=b"first")
    return Store(world), client


def test_a_revocation_behind_a_gap_counts():
    store, _ = founded()
    at_ms = with_operator(store)
    tell(store, do="add_authority", name="lost")
    tell(store, do="revoke", **EVE)
    del store.objects[read_catalog(archive_of(store)).timelines[SYSTEM_SHARD, 0].chain(None)[-2].name]
    for target_ms in (at_ms, math.inf):
        plan = plan_restore(archive_of(store), target_ms, before_gaps=True, skip_unreadable=True)
        assert plan.removals.descriptions == ["the role operator of eve@staff"]
        assert plan.metadata.access.grants == ()


@pytest.mark.slow
def test_a_revocation_after_a_recovery_counts():
    world, store, _ = started(registry=True)
    at_ms = with_operator(store)
    world.nodes[NODE].crash()
    recover_from_the_first(world, store)
    tell(store, do="revoke", **EVE)
    assert plan_restore(archive_of(store), at_ms).removals.descriptions == ["the role operator of eve@staff"]


def test_a_deleted_space_returns_without_its_owners_and_stays_closed_to_other_spaces():
    store, _ = founded()
    with_operator(store)
    tell(store, do="grant", principal="eve@staff", role=Role.OWNER, space="tally")
    at_ms = store.world.wall_ms - 100
    tell(store, "delete_space", space="tally")

    lines = []
    row = removal_fields(plan_restore(archive_of(store), at_ms), Relatives([], [], {}))
    say_removals(row, lambda text, style: lines.append(text))
    for told in ("the role owner:tally of eve@staff", "tally was deleted later", "moot access grant PRINCIPAL owner:tally"):
        assert sum(told in line for line in lines) == 1
    after = restored(store, at_ms=at_ms)
    metadata = after.nodes[NODE].core.metadata
    assert after.client().insist(Kind.READ, "a").failure is None
    assert not metadata.may_read_exports("tally", "other")
    assert metadata.current.access.changes[-1].what == "kept removed: the role owner:tally of eve@staff"

    (placeholder,) = metadata.current.access.owners["tally"]
    check(request := RevokeRole(placeholder, Role.OWNER, "tally"))
    assert change(request, metadata.current, "olga@staff", 0).access.owners == {}


def test_a_space_that_was_deleted_behind_a_gap_returns_only_for_an_earlier_time():
    """The other shards are restored beyond the gap, so they have purged its documents."""
    store, _ = founded()
    with_operator(store)
    tell(store, do="add_authority", name="lost")
    gap = read_catalog(archive_of(store)).timelines[SYSTEM_SHARD, 0].chain(None)[-1].name
    tell(store, do="add_authority", name="later")
    before_ms = store.world.wall_ms - 100
    tell(store, "delete_space", space="tally")
    after_ms = store.world.wall_ms - 100
    tell(store, do="revoke", **EVE)
    del store.objects[gap]

    for target_ms in (before_ms, after_ms, math.inf):
        plan = plan_restore(archive_of(store), target_ms, before_gaps=True, skip_unreadable=True)
        found = [each.name for each in plan.metadata.spaces], plan.removals.undeleted, plan.metadata.deleted_spaces
        assert found == ((["tally"], {"tally"}, ()) if target_ms == before_ms else ([], set(), ("tally",)))
    after = restored(store, before_gaps=True, skip_unreadable=True)
    assert after.client().insist(Kind.READ, "a").failure.reason == "UNKNOWN_SPACE"


@pytest.mark.parametrize(
    ("later", "keys", "fetched"),
    [
        ({"keys": (SigningKey("k1", "ES256", b"2"),)}, (), True),
        ({"fetched": False}, ISSUER.keys, False),
        ({"ca": "another"}, ISSUER.keys, False),
        ({"url": "https://moved.example"}, (), False),
        ({"audience": "app"}, (), False),
    ],
)
def test_an_issuer_keeps_its_roles_but_no_trust_that_was_replaced(later, keys, fetched):
    def trusting(issuer):
        grants = (Grant("eve@acme", Role.OPERATOR),)
        return ClusterMetadata(access=Access(authorities=(Authority("acme", "", 0, issuer),), grants=grants))

    then = trusting(ISSUER)
    removals = Removals(then, then).after([then, trusting(replace(ISSUER, **later))])
    assert removals.metadata == trusting(replace(ISSUER, keys=keys, fetched=fetched))
    assert bool(removals.descriptions) != fetched


def test_a_cluster_whose_base_precedes_its_shard_map_is_no_relative(monkeypatch):
    first, _ = founded()
    first.run(1_000)
    plan = plan_restore(archive_of(first))
    monkeypatch.setattr(Archive, "records", lambda self, base: iter(()))
    assert with_successors(plan, "another", [archive_of(first)])[1] == Relatives([], [], {})


@pytest.mark.slow
@pytest.mark.parametrize("is_copy", [False, True])
def test_the_removals_of_a_later_cluster_count_unless_it_is_a_copy(is_copy):
    first, client = founded()
    assert client.insist(Kind.ERASE, "c", "", ERASURE).failure is None
    assert client.insist(Kind.CREATE, "c").failure is None
    early_ms = with_operator(first)
    tell(first, do="grant", principal="ann@staff", role=Role.OPERATOR)

    second = Store(restored(first, at_ms=early_ms, core=CORE, cluster_id=b"second"))
    second.run(1_000)
    tell(second, "release", per_second=100)
    tell(second, do="revoke", **EVE)
    third = Store(restored(second, core=CORE, cluster_id=b"third"))
    third.run(1_000)
    assert third.world.client().insist(Kind.ERASE, "a", "", ERASURE).failure is None
    third.run(500)
    if is_copy:
        first.run(3_000)
        assert client.insist(Kind.SEND, "b", "add", {"amount": 1}).failure is None
        first.run(500)

    unrelated = Archive(first, b"unrelated".hex())
    others = [archive_of(third), unrelated, archive_of(second)]
    plan, relatives = with_successors(plan_restore(archive_of(first)), b"first".hex(), others)
    omitted = [key for key in "abc" if plan.omits(DocumentId("tally", key))]
    operators = [each.principal for each in plan.metadata.access.grants]
    assert list(relatives.unreadable) == [unrelated.cluster]
    if is_copy:
        assert (relatives[:2], omitted, operators) == (([], [b"second".hex()]), [], ["eve@staff", "ann@staff"])
    else:
        assert (relatives[:2], omitted, operators) == (([b"second".hex(), b"third".hex()], []), ["a"], ["ann@staff"])
