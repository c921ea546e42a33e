"""Tests of the values that a node derives from the cluster metadata."""

from __future__ import annotations

import math
from itertools import product
from types import SimpleNamespace

import msgspec
import pytest

from cluster.documents.runtime import Limits
from cluster.errors import InvalidRequest, InvalidSetting, UnderMaintenance, UnknownSpace
from cluster.foundation.access import Access, Authority, Issuer
from cluster.shard.archive.names import DAY_MS
from cluster.shard.map.nodes import MembershipState, PlacementSettings, RegisteredNode, not_to_lead, without
from cluster.shard.map.recoveries import RESTORED_BY, RecoveredShard, Recovery, restored_ends
from cluster.shard.model.cluster_metadata import ClusterMetadata, HeldAlarms, IsolatedCommand
from cluster.shard.model.code.compilations import Compilations
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.entries import SEMANTICS, SEMANTICS_PREVIOUS
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.settings import ORIGINS_MAX, SETTINGS, SettingsIndex, SpaceSettings, parse
from cluster.shard.model.usage import Balance, Usage

NODES = tuple(RegisteredNode(f"n{state:d}", state, b"", "localhost", 1, 2, 3, f"h{state:d}") for state in MembershipState)


def test_each_feature_raises_the_log_version_and_survives_encoding() -> None:
    for fields, version in [
        ({"next_shard": 1}, 1),
        ({"bundle_format": 2}, 2),
        ({"held_alarms": HeldAlarms(1)}, 2),
        ({"balances": (Balance("s", 1),)}, 2),
        ({"settings": (SpaceSettings("s", page_spaces=("t",)),)}, 2),
        ({"bundle_format": 3}, 3),
        ({"bundle_format": 3, "protocol": 4}, 4),
        ({"protocol": SEMANTICS_PREVIOUS}, SEMANTICS_PREVIOUS),
        ({"protocol": SEMANTICS + 1}, SEMANTICS),
    ]:
        metadata = ClusterMetadata(**fields)
        assert metadata.semantics == version
        assert metadata.log_version == (SEMANTICS if version == SEMANTICS else SEMANTICS_PREVIOUS)
        assert msgspec.msgpack.decode(metadata.encode(), type=ClusterMetadata) == metadata


def test_unused_fields_are_encoded_as_in_the_first_release() -> None:
    assert msgspec.msgpack.decode(ClusterMetadata().encode()) == [0, None, [], [], [], 0, [False, [], 3, "", 0], []]
    assert SpaceSettings("s").encodable() == ("s", None, None, None, None, ())


def test_a_node_is_encoded_as_in_the_previous_release_unless_it_has_a_region() -> None:
    metadata = ClusterMetadata(nodes=(NODES[0], msgspec.structs.replace(NODES[1], region="eu")))
    assert [row[7:] for row in msgspec.msgpack.decode(metadata.encode())[4]] == [["h1", "", 0], ["h2", "", 0, "eu"]]
    assert msgspec.msgpack.decode(metadata.encode(), type=ClusterMetadata) == metadata


def test_hosts_are_expected_if_there_are_several_or_a_restore_is_not_released() -> None:
    for count, held in product(range(4), [HeldAlarms(), HeldAlarms(1), HeldAlarms(1, 1)]):
        nodes = (*NODES[:count], msgspec.structs.replace(NODES[3], host_label=""))
        assert ClusterMetadata(nodes=nodes, held_alarms=held).expects_hosts == (count > 1 or held == HeldAlarms(1, 0))


def test_a_recovery_is_complete_once_its_lost_nodes_are_removed() -> None:
    after = without(NODES, ("n2", "n4"), 7)
    assert [(each.belongs, each.since_ms) for each in after] == [(True, 0), (False, 7), (True, 0), (False, 0)]
    assert [ClusterMetadata(nodes=nodes).awaits_recovery({"n2"}) for nodes in (NODES, after)] == [True, False]
    assert without((), ("n1",), 7) == ()
    with pytest.raises(InvalidRequest):
        without(after, ("n1", "n3"), 8)
    log = tuple(Recovery(7 + shard, "", "", (), (RecoveredShard(shard, "n1", 1, 1, 1),)) for shard in (0, 1))
    assert [ClusterMetadata(recoveries=each).recovered_ms for each in (log, log[1:])] == [7, 0]


def test_the_maintenance_lock_excludes_others_until_it_expires() -> None:
    lock = PlacementSettings(maintenance="n1", maintenance_until_ms=10)
    assert [lock.maintenance_holder(at) for at in (9, 10, 11)] == ["n1", None, None]
    lock.check_maintenance("n1", 9)
    with pytest.raises(UnderMaintenance):
        lock.check_maintenance("n2", 9)
    assert [len(not_to_lead(NODES, holder)) for holder in (None, "n1", "host h1", "h1")] == [3, 4, 4, 3]


def test_the_cache_reflects_only_the_newest_metadata() -> None:
    cache, deployed = MetadataCache(b"system", Usage(), Compilations()), []
    cache.on_deployed = deployed.append
    a, b, c = (Space(name, name.encode(), 1, "", 0) for name in "abc")
    first, second = (IsolatedCommand(1, 2, offset, "", "") for offset in (3, 4))
    assert cache.absorb(ClusterMetadata(1, None, (a, b, c), (first,), deleted_spaces=("z",), hosts=(("old.test", "c"),)))
    newest = ClusterMetadata(2, None, (a, b.with_retry()), (first, second), deleted_spaces=("c", "z"), hosts=(("a.test", "a"),))
    assert cache.absorb(newest)
    assert not any(cache.absorb(ClusterMetadata(version)) for version in (1, 2))
    assert (deployed, cache.codes, cache.hosts) == (["b", "c"], {b"a", b"b"}, {"a.test": "a"})
    assert (cache.newly_isolated, cache.isolation_at(1, 2, 3), cache.isolates(1, 3)) == ([second], first, False)
    for name, message in [("c", "was deleted"), ("d", "deployed: a, b")]:
        with pytest.raises(UnknownSpace, match=message):
            cache.code_for(name, "key")


def test_a_space_overrides_the_history_retention_of_its_nodes() -> None:
    for default_ms, days in product([5, math.inf], [None, 0, 2]):
        index = SettingsIndex(default_ms)
        assert index.cuts_history == (default_ms == 5)
        index.adopt((SpaceSettings("s", history_days=days),))
        kept_ms = [{None: default_ms, 0: math.inf, 2: 2 * DAY_MS}[days], default_ms]
        assert [index.kept_ms("s"), index.kept_ms("other")] == kept_ms
        assert (index.kept_ms_max, index.cuts_history) == (max(kept_ms), min(kept_ms) < math.inf)


def test_the_index_of_settings_forgets_what_is_reset() -> None:
    index, shared = SettingsIndex(5), {"http_origins": ("site",), "page_spaces": ("p",)}
    index.adopt((SpaceSettings("a", 7, page_policy="x", **shared), SpaceSettings("b", None, 8, asks_bytes_max=9, **shared)))
    assert index.limits == {"a": Limits(7, 0, 0), "b": Limits(0, 8, 9)}
    assert (index.sites, index.open_to_pages, index.page_policies) == ({"site": {"a", "b"}}, {"p": {"a", "b"}}, {"a": "x"})
    index.adopt((SpaceSettings("a"),))
    assert index.limits == index.sites == index.open_to_pages == index.page_policies == {}


def test_page_settings_are_validated() -> None:
    assert parse("page_spaces", f'"{"a," * ORIGINS_MAX}"') == ("a",)
    assert (parse("page_policy", '""'), parse("page_policy", '"img-src https:"')) == (None, "img-src https:")
    for name, value in product(["page_spaces", "page_policy"], ["1", "[1]", '"not/valid"', "{", f'"{"a," * ORIGINS_MAX}a"']):
        with pytest.raises(InvalidSetting):
            parse(name, value)


def test_a_space_with_owners_exports_only_to_spaces_that_share_one() -> None:
    cache, owners = MetadataCache(b"system", Usage(), Compilations()), {"a": {"ann"}, "b": {"ann", "ben"}, "c": {"ben"}}
    cache.absorb(ClusterMetadata(1, access=SimpleNamespace(owners=owners)))
    readers = {space: "".join(other for other in "abcd" if cache.may_read_exports(space, other)) for space in "abcd"}
    assert readers == {"a": "ab", "b": "abc", "c": "bc", "d": "abcd"}


def test_every_numeric_default_is_a_legal_setting() -> None:
    defaults = {name: int(each.usual) for name, each in SETTINGS.items() if each.usual.isdigit()}
    assert {name: parse(name, str(value)) for name, value in defaults.items()} == defaults
    assert (defaults["file_bytes_max"], defaults["files_bytes_max"]) == (25 << 20, 256 << 20), "as the manual states"


@pytest.mark.parametrize("others", [(), ("other",)])
def test_an_issuer_with_one_audience_is_encoded_as_in_earlier_releases(others: tuple[str, ...]) -> None:
    authorities = (Authority("staff", "root@moot", 1, Issuer("https://login.example", "moot", (), other_audiences=others)),)
    metadata = ClusterMetadata(access=Access(authorities=authorities), removed_authorities=authorities)
    issuer = ["https://login.example", "moot", [], True, "", [], *[others] * len(others)]
    assert metadata.encode().count(msgspec.msgpack.encode(issuer)) == 2


def test_new_metadata_brings_its_balances_and_settings_into_effect() -> None:
    usage = Usage(leasing=True)
    cache = MetadataCache(b"system", usage, Compilations())
    settings = SpaceSettings("s", history_days=3)
    cache.absorb(ClusterMetadata(1, balances=(Balance("s", 7),), settings=(settings,)))
    assert (usage.leases["s"].paid, cache.settings.by_space) == (7, {"s": settings})


def test_only_a_restore_ends_the_entries_that_came_from_an_archive() -> None:
    recoveries = [
        Recovery(1, by, "", (), (RecoveredShard(1, "n1", 1, last, last),)) for by, last in [(RESTORED_BY, 5), ("ann", 9)]
    ]
    assert restored_ends(recoveries) == {1: 5}


@pytest.mark.parametrize("encoded", [b"[]", b'["shop.example"]', b"-1"])
def test_a_numeric_setting_takes_no_list_and_no_number_outside_its_range(encoded: bytes) -> None:
    with pytest.raises(InvalidSetting):
        parse("history_days", encoded)
