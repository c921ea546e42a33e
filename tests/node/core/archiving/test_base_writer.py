"""Tests for writing a base: its `end` is uploaded after everything that it needs, and it counts once its packs are read."""

import math

import pytest

from cluster.node.core.archiving import bases
from cluster.node.core.archiving.bases import BaseWriter
from cluster.node.core.archiving.code import CodeShipper
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.pack_verifier import PackVerifier
from cluster.shard.archive.bases import BaseEnd, decode_end, decode_files, decode_with_rows
from cluster.shard.archive.logs import LogPart
from cluster.shard.archive.names import BASES, CODE, DAY_MS, PACKS, BaseName, code_name
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.system.program import SYSTEM_CODE
from tests.node.core.archiving.stub_node import CLUSTER, START_MS, Node, make_checkpoint, make_row, name_checkpoint

FIRST_OBJECT = "/000000000005-n1-00000007-000001/000000"


def start(shard=1, keys="a", **config):
    """Return a node whose only shard has five entries, these documents and no base, with the replica and the writer."""
    node = Node(shard)
    replica = node.replicas[shard]
    replica.commit(*[b""] * 5)
    for key in keys:
        replica.put(key)
    node.written, node.lost, node.hurried, node.verifier = [], [], [], PackVerifier(CLUSTER, node.downloads)

    def record(base, now_ms):
        node.written.append(base)
        replica.set_progress(base=base.name.point, based_ms=base.began_ms, base_folder=base.name.folder)

    code = CodeShipper(CLUSTER, node.bundles.get, node.programs.missing, node.uploads, node.downloads)
    calls = (record, lambda replica, now_ms: node.lost.append(replica.id), node.hurried.append)
    writer = BaseWriter(node, ArchiveConfig(**config), 7, code, node.uploads, node.verifier, *calls)
    writer.look_at(replica, 0.0)
    return node, replica, node.drive(writer)


def read_base(node):
    """Return the `end` of the last base, and the checkpoints and rows in each of its objects."""
    name = node.written[-1].name
    end = decode_end(node.store.read(name.end), CLUSTER, name)
    return end, [decode_with_rows(node.store.read(name.records(n)), CLUSTER, name, n) for n in range(end.objects)]


def has_end(node):
    return any(name.endswith("/end") for name in node.asked)


@pytest.mark.parametrize("is_late", [False, True])
def test_a_base_has_every_checkpoint_and_names_its_files_and_the_code_of_live_documents(monkeypatch, is_late):
    monkeypatch.setattr(bases, "NAMES_AT_ONCE", 2)
    node, replica, writer = start(keys="abc", object_bytes=2 * len(name_checkpoint("a") + make_checkpoint()))
    node.is_late, node.bundles[b"new"], node.metadata.codes = is_late, b"bundle", {b"unused"}
    replica.put("d", code_hash=b"new")
    replica.put("e", code_hash=b"old", alive=False)
    replica.stored.files = [byte * 32 for byte in ("01", "02", "03")]
    replica.raft.configure(recovered=(2,), lines=(9,))
    node.run(10)

    (base,), (end, objects) = node.written, read_base(node)
    assert base.name == BaseName(1, 9, 5, "n1", 7, 1)
    assert node.asked[-2:] == [code_name(b"new"), base.name.end]
    codes = tuple(sorted([b"new", SYSTEM_CODE]))
    assert end == BaseEnd(2, 1, 5, START_MS, *replica.cache.interval, (2,), (), (9,), START_MS, codes)
    assert [len(records) for records, _ in objects] == [2, 3]
    assert dict(each for records, _ in objects for each in records) == replica.stored.checkpoints
    assert decode_files(node.store.read(base.name.end), CLUSTER, base.name) == set(replica.stored.files)
    assert writer.deadline_ms == math.inf


def test_a_base_of_the_system_shard_includes_deployed_code_and_the_available_parts():
    node, _, _ = start(shard=0, keys="")
    node.bundles |= {b"deployed": b"1", b"part": b"2"}
    node.metadata.codes, node.metadata.current = {b"deployed"}, ClusterMetadata(parts=(b"part", b"absent"))
    node.run()

    end, objects = read_base(node)
    assert end.codes == (b"deployed", b"part")
    assert not objects


@pytest.mark.parametrize(("excess", "is_corrupt", "is_kept"), [(0, False, True), (1, False, False), (0, True, False)])
def test_the_last_history_row_is_included_unless_it_is_too_large_or_corrupt(excess, is_corrupt, is_kept):
    node, replica, _ = start()
    row = make_row(size=16 * 1024 + excess - len(make_row(size=1_000)) + 1_000)
    replica.put("a", epoch=2, index=4)
    node.put_row(replica, "a", (2, 2), row, count=3)
    if is_corrupt:
        node.corrupt_history()
    node.run()

    assert read_base(node)[1][0][1] == [(name_checkpoint("a"), 2, 2, 3, row)] * is_kept


def test_a_base_does_not_spin_while_a_paused_run_delays_a_checkpoint():
    _, replica, writer = start()
    replica.unsaved = 2
    replica.cache.oldest_missed = replica.applied
    writer.tick(0.0, lambda: False)
    assert (replica.unsaved, writer.deadline_ms) == (1, bases.LOOK_AT_REPLICA_MS)


def test_checkpoints_are_saved_first_and_at_most_two_objects_are_in_flight():
    node, replica, writer = start(keys="abcd", object_bytes=1, base_bytes_per_second=1 << 30)
    replica.unsaved = 4
    node.hang(BASES)
    node.run(10)
    assert not replica.unsaved
    assert len(node.asked) == 2
    assert writer.deadline_ms == math.inf

    node.hang(FIRST_OBJECT)
    node.run(10)
    assert len(node.asked) == 4
    assert not has_end(node)

    node.hang("/end")
    node.run(10)
    assert len(node.asked) == 5
    assert not node.written
    assert writer.deadline_ms == math.inf


def test_checkpoints_and_rows_are_read_at_the_configured_rate():
    size = len(name_checkpoint("a") + make_checkpoint() + make_row())
    node, replica, _ = start(keys="abc", object_bytes=1, base_bytes_per_second=size)
    for key in "abc":
        node.put_row(replica, key, (1, 1), make_row())

    for objects in (1, 2, 3):
        node.run(990)
        assert len(node.asked) == objects


@pytest.mark.parametrize("ahead", ["checkpoint", "purge"])
def test_the_end_waits_for_the_entries_that_any_checkpoint_includes(ahead):
    node, replica, writer = start()
    node.tick()
    replica.commit(b"", b"")
    replica.put("a", applied_through=7 if ahead == "checkpoint" else 1)
    replica.cache.purged.through = 7 if ahead == "purge" else 0
    replica.set_progress(through=6)
    node.run(10)
    assert not has_end(node)
    assert node.hurried
    assert writer.deadline_ms == math.inf

    writer.log_arrived("other shard", LogPart(2, (), 6, 7))
    writer.log_arrived("before the point", LogPart(1, (), 1, 5))
    assert writer.deadline_ms == math.inf
    replica.set_progress(through=7)
    writer.log_arrived("needed", LogPart(1, (), 6, 7))
    node.run()
    assert read_base(node)[0].through == 7
    assert list(node.written[0].logs) == ["needed"]


@pytest.mark.parametrize(
    ("event", "survives"),
    [
        (lambda replica, writer: setattr(replica, "serves", False), False),
        (lambda replica, writer: replica.elect(), False),
        (lambda replica, writer: replica.cache.doubts.documents.update(a=None), False),
        (lambda replica, writer: setattr(replica.cache, "interval", (0, 1)), False),
        (lambda replica, writer: writer.start_over(), False),
        (lambda replica, writer: writer.abandon(1), False),
        (lambda replica, writer: writer.abandon(2), True),
        (lambda replica, writer: writer.gap(1, 7), False),
        (lambda replica, writer: writer.gap(1, 6), True),
        (lambda replica, writer: writer.gap(2, 7), True),
    ],
)
def test_a_base_is_abandoned_only_if_its_content_may_be_invalid(event, survives):
    node, replica, writer = start()
    node.hang("/end")
    node.run()
    event(replica, writer)
    node.tick()
    node.hang()
    node.run()

    assert (1 in [base.name.number for base in node.written]) == survives


def test_a_new_term_restarts_the_base_once_the_leader_has_caught_up():
    node, replica, writer = start()
    node.tick()
    replica.elect()
    node.tick()
    replica.raft.term += 1
    node.run()
    assert not node.asked

    replica.elect()
    writer.look_at(replica, node.now_ms)
    node.run()
    assert [base.name.number for base in node.written] == [3]
    assert read_base(node)[0].term == 1


@pytest.mark.parametrize("obstacle", ["doubts", "parked", "offloading"])
def test_a_first_base_is_postponed_while_a_document_is_unsettled(obstacle):
    node, replica, _ = start()
    unsettled = replica.cache.doubts.documents if obstacle == "doubts" else getattr(replica.cache, obstacle)
    unsettled["a"] = None
    node.run(500)
    unsettled.clear()
    node.run(499)
    assert not node.asked

    node.run(1)
    assert node.written


def test_a_shard_that_changed_during_its_base_gets_the_next_a_day_later_even_while_offloading():
    node, replica, _ = start()
    node.tick()
    replica.commit(b"")
    replica.cache.offloading = {"a": None}
    node.run(DAY_MS)

    assert [(base.name.point, base.began_ms - START_MS) for base in node.written] == [(5, 0), (6, DAY_MS)]


@pytest.mark.parametrize(("behind_ms", "resumes_ms", "number"), [(50, 100, 1), (9_999, 10_000, 1), (10_000, 11_000, 2)])
def test_a_base_waits_ten_seconds_for_a_replica_that_is_behind_it(behind_ms, resumes_ms, number):
    node, replica, writer = start()
    node.now_ms = 5_000
    node.tick()
    replica.settled = 4
    node.run(behind_ms)
    assert not node.asked
    assert writer.deadline_ms == 5_000 + resumes_ms

    replica.settled = 5
    node.run(1_000)
    assert [base.name.number for base in node.written] == [number]


@pytest.mark.parametrize("damaged", ["files", "checkpoints"])
def test_corrupt_data_ends_the_base_and_is_reported_to_the_replica(damaged):
    node, replica, _ = start()
    replica.stored.damaged = {damaged}
    node.run(10)

    assert len(replica.faults) == 1
    assert node.changed == [1]
    assert not node.asked


@pytest.mark.parametrize(("is_here", "patience_ms"), [(False, 10_000), (True, 600_000)])
def test_a_base_without_its_code_is_abandoned_and_retried_an_hour_later(monkeypatch, is_here, patience_ms):
    if is_here:
        monkeypatch.setattr(bases, "LOOK_FOR_CODE_MS", 5_000)
    node, replica, writer = start()
    replica.put("a", code_hash=b"new")
    node.bundles |= {b"new": b"bundle"} if is_here else {}
    node.hang(CODE)
    node.bundles[b"slow"] = b"bundle"
    replica.put("b", code_hash=b"slow")
    node.run(4_000)
    node.hang(code_name(b"new"))
    node.run(patience_ms - 1)
    assert writer.deadline_ms == 4_000 + patience_ms, "the wait starts again after each uploaded bundle"
    assert node.programs.missing == (set() if is_here else {b"new"})

    node.run(1)
    assert not has_end(node)
    assert writer.deadline_ms == node.now_ms + 3_600_000
    writer.start_over()
    writer.look_at(replica, node.now_ms)
    assert writer.deadline_ms <= node.now_ms, "another archive may accept the code"


def offload(node, replica, *numbers):
    packs = [node.put_pack(number, at_ms=START_MS + number * DAY_MS) for number in numbers]
    for pack in packs:
        replica.put(pack[-43:], pack=pack)
    return packs


def take_pack_reads(node):
    return [name.removesuffix("#check") for name in node.take_asked(PACKS) if name.endswith("#check")]


@pytest.mark.parametrize("has_previous_end", [False, True])
def test_a_base_reads_only_the_packs_that_the_previous_base_did_not(has_previous_end):
    node, replica, writer = start()
    old = offload(node, replica, 1, 2)
    node.run()
    assert take_pack_reads(node) == old == list(read_base(node)[0].packs)

    new = offload(node, replica, 3)
    if not has_previous_end:
        del node.store.objects[node.written[0].name.end]
    replica.commit(b"")
    writer.look_at(replica, node.now_ms)
    node.run(DAY_MS)
    assert take_pack_reads(node) == (new if has_previous_end else old + new)
    assert len(node.written) == 2


@pytest.mark.parametrize("failing", [PACKS + BASES, "0000000002-"])
def test_a_failed_check_of_packs_resumes_after_a_second(failing):
    node, replica, writer = start()
    first, _ = offload(node, replica, 1, 2)
    node.fail_reads(failing)
    node.run(999)
    writer.log_arrived("log", LogPart(1, (), 6, 7))
    node.fail_reads()
    node.run()
    assert not node.written

    node.run(1)
    assert len(node.written) == 1
    assert take_pack_reads(node).count(first) == 1


def test_a_late_check_of_packs_does_not_complete_an_abandoned_base():
    node, replica, writer = start()
    offload(node, replica, 1)
    node.hang("#check")
    node.run(10)
    writer.abandon(1)
    node.hang()
    node.run()

    assert not node.written


@pytest.mark.parametrize("had_base", [False, True])
@pytest.mark.parametrize("fault", ["missing", "corrupt"])
def test_a_lost_pack_is_reported_until_the_operator_puts_it_back(fault, had_base):
    node, replica, writer = start()
    replica.set_progress(base_folder=BaseName(1, 0, 1, "n2", 1, 1).folder if had_base else "")
    packs = offload(node, replica, 1, 2, 3)
    copies = {pack: node.store.objects.pop(pack) for pack in packs[1:]}
    node.store.objects |= dict.fromkeys(copies, b"corrupt") if fault == "corrupt" else {}
    node.run()
    for failing in ([], [PACKS]):
        node.fail_reads(*failing)
        writer.look_for_packs()
        node.run()
    assert node.verifier.missing == {1: packs[2 if fault == "missing" else 1]}
    assert node.lost == [1] * had_base
    assert not node.written
    assert writer.deadline_ms == DAY_MS

    node.fail_reads()
    node.store.objects |= copies
    writer.look_for_packs()
    node.serve()
    assert not node.verifier.missing
    assert writer.deadline_ms <= DAY_MS
    node.run()
    assert node.written


def test_a_complete_base_or_another_archive_clears_the_report_of_a_lost_pack():
    node, _, writer = start()
    node.verifier.missing |= {1: "pack", 2: "pack"}
    node.run()
    assert list(node.verifier.missing) == [2]

    writer.start_over()
    assert not node.verifier.missing


@pytest.mark.parametrize("is_late", [False, True])
def test_an_expired_slice_ends_after_one_read(is_late):
    node, _, _ = start(keys="ab")
    node.is_late = is_late
    for _ in range(3):
        node.tick()

    assert bool(node.uploads.outgoing) != is_late
