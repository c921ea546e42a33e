"""Tests for bundles in the archive: their upload, their audit, and their download when no peer has them."""

import math

import pytest

from cluster.node.core.archiving.code import CodeShipper
from cluster.node.core.archiving.code_fetcher import ArchivedCodeFetcher
from cluster.shard.archive.bases import decode_code, encode_code
from cluster.shard.archive.names import CODE, code_name
from cluster.shard.storage.bundles import bundle_hash
from cluster.shard.system.program import SYSTEM_CODE
from tests.node.core.archiving.stub_node import CLUSTER, Node

CODES = {bytes([number]) for number in range(6)}
ONE = {b"\1"}


def start():
    node = Node()
    node.bundles |= {code: b"bundle " + code for code in CODES}
    return node, CodeShipper(CLUSTER, node.bundles.get, node.programs.missing, node.uploads, node.downloads)


def test_bundles_are_uploaded_once_and_four_at_a_time():
    node, code = start()
    assert code.ship({SYSTEM_CODE})
    assert not code.busy
    assert not code.ship(ONE)
    assert not code.ship(CODES)
    assert code.busy
    assert len(node.uploads.outgoing) == 4

    node.run()
    assert not code.ship(CODES)
    assert not code.has(CODES)
    node.run()
    assert code.ship(CODES)
    assert code.has(CODES | {SYSTEM_CODE})
    assert not code.busy
    assert sorted(node.asked) == sorted(map(code_name, CODES))
    assert decode_code(node.store.read(code_name(b"\1")), CLUSTER, b"\1") == b"bundle \1"


@pytest.mark.parametrize("reason", ["deployed", "acknowledged", "required before", "required after"])
def test_an_audit_uploads_the_needed_bundles_that_the_store_does_not_list(reason):
    node, code = start()
    for each in CODES if reason == "acknowledged" else ():
        code.ship({each})
        node.run()
    node.store.objects = {code_name(b"\1"): b"listed"}
    code.require(CODES if reason == "required before" else ())
    node.take_asked()
    code.audit(CODES if reason == "deployed" else set())
    node.serve()
    code.require(CODES if reason == "required after" else ())
    assert not code.intact

    node.run()
    assert code.intact
    assert sorted(node.asked) == [CODE, *sorted(map(code_name, CODES - ONE))]


def test_a_bundle_that_this_node_lacks_matters_only_if_a_base_requires_it():
    node, code = start()
    node.fail_reads(CODE)
    code.audit(set())
    node.run()
    assert not code.intact

    node.fail_reads()
    code.audit({b"absent"})
    node.run()
    assert code.intact
    assert not node.programs.missing
    code.require([b"absent"])
    assert not code.intact
    assert node.programs.missing == {b"absent"}


def test_nothing_is_known_about_another_archive():
    node, code = start()
    code.ship(ONE)
    code.audit(set())
    node.run()
    code.require([b"absent"])
    code.start_over()
    assert not code.intact
    assert not code.has(ONE)
    assert code.at_hand({*ONE, b"absent", SYSTEM_CODE}) == {*ONE, SYSTEM_CODE}

    code.audit(set())
    node.run()
    assert code.intact


@pytest.mark.parametrize("fault", ["wrong hash", "absent", "hung"])
def test_a_missing_bundle_is_requested_every_two_seconds_until_its_hash_matches(fault):
    node, code, stored = Node(), bundle_hash(b"bundle"), {}
    fetcher = ArchivedCodeFetcher(node, node.downloads, stored.__setitem__)
    node.drive(fetcher, lambda: fetcher.tick(node.now_ms))
    node.store.objects = {code_name(code): encode_code(CLUSTER, b"other")} if fault == "wrong hash" else {}
    node.hang(*[CODE] * (fault == "hung"))
    node.programs.missing.add(code)
    node.run(1_999)
    assert not node.asked

    node.run(1)
    assert len(node.asked) == 1
    assert not fetcher.overdue
    node.run(2_000)
    assert len(node.asked) == 2
    assert fetcher.overdue == {code}
    assert not stored

    node.hang()
    node.store.objects[code_name(code)] = encode_code(CLUSTER, b"bundle")
    node.run(2_000)
    node.programs.missing.clear()
    node.run(2_000)
    assert stored == {code: b"bundle"}
    assert not fetcher.overdue
    assert fetcher.deadline_ms == math.inf
