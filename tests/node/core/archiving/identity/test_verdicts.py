"""Tests for the steps by which one node identifies an archive, and for the evidence on whose history the archive holds."""

import math
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.node.core.archiving.identity.detection import ArchiveIdentity
from cluster.node.core.archiving.identity.evidence import gather_evidence
from cluster.node.core.archiving.identity.ownership import OTHER_HISTORY, OwnershipCheck
from cluster.node.core.archiving.identity.survey import take_survey
from cluster.node.core.archiving.uploads import EARLIER_CLUSTER
from cluster.raft.messages import Run
from cluster.shard.archive.identity import encode_identity
from cluster.shard.archive.logs import LogPart, encode_log
from cluster.shard.archive.names import DAY_MS, IDENTITY, LOGS, day_of, log_name, node_name
from cluster.shard.archive.objects import Upload, seal
from cluster.shard.archive_progress import ArchiveProgress
from tests.node.core.archiving.stub_node import CLUSTER, SPLIT, START_MS, Node, make_entry

ENTRY, OTHER = make_entry(), make_entry(at_ms=1)
OWN = node_name("n1")


def start_identity():
    node = Node()
    node.confirmed, node.admits = [], True
    calls = (bytes, 5_000, lambda archive, now_ms: node.admits, lambda is_new, now_ms: node.confirmed.append(is_new))
    identity = ArchiveIdentity(CLUSTER, "", Upload(OWN, lambda: b"own"), node.uploads, node.downloads, *calls)
    return node, node.drive(identity, lambda: identity.tick(node.now_ms))


def test_the_id_is_known_once_it_is_admitted_and_is_read_again_periodically_or_when_doubted():
    node, identity = start_identity()
    node.admits = False
    identity.read_by(0)
    node.run(10)
    identity.doubt(10)
    assert node.asked == [OWN, *[IDENTITY] * 3]
    assert not identity.id
    assert identity.deadline_ms == 5_000

    node.admits = True
    node.run(4_990)
    node.admits = False
    identity.read_by(20_000)
    node.run(5_000)
    identity.doubt(node.now_ms)
    node.run()
    assert node.confirmed == [True, False, False]
    assert identity.id == identity.locate(bytes(16))


def test_nothing_is_uploaded_between_the_loss_of_an_id_and_the_admission_of_the_next():
    node, identity = start_identity()
    node.run()
    node.store.objects, node.admits = {IDENTITY: encode_identity(CLUSTER, b"x" * 16)}, False
    node.run(5_000)
    node.uploads.add(Upload("object", bytes), lambda now_ms: None)
    node.run()
    assert not identity.id
    assert set(node.store.objects) == {OWN, IDENTITY}

    node.admits = True
    node.run(5_000)
    assert node.confirmed == [True, True]
    assert "object" in node.store.objects


def test_a_hung_read_is_repeated_after_three_minutes():
    node, identity = start_identity()
    node.run()
    node.take_asked()
    node.hang(IDENTITY)
    node.run(5_000)
    identity.doubt(node.now_ms)
    node.run(179_999)
    assert len(node.asked) == 1
    assert not identity.trouble

    node.run(1)
    assert len(node.asked) == 2
    assert "180 s" in identity.trouble


@pytest.mark.parametrize("is_corrupt", [False, True])
def test_an_unreadable_id_is_retried_and_only_a_corrupt_one_should_be_deleted(is_corrupt):
    node, identity = start_identity()
    node.store.objects[IDENTITY] = encode_identity(CLUSTER, b"short")
    node.fail_reads(*[IDENTITY] * (not is_corrupt))
    node.run()

    assert identity.trouble
    assert ("delete" in identity.trouble) == is_corrupt
    assert identity.deadline_ms == 1_000


@pytest.mark.parametrize(("state", "trouble"), [("intact", ""), ("corrupt", "delete it"), ("unavailable", "away")])
def test_only_an_intact_conflicting_registration_ends_archiving(state, trouble):
    node, _ = start_identity()
    node.store.objects[OWN] = b"corrupt" if state == "corrupt" else seal(CLUSTER, 0, b"other", [])
    node.fail_reads(*[OWN] * (state == "unavailable"))
    node.run()

    assert node.uploads.ended == ("" if trouble else EARLIER_CLUSTER)
    assert trouble in node.uploads.trouble


def put_log(node, *payloads, shard=1, first=1, forks=(), number=1, writer="n2", day=0):
    runs = [Run(first, 1, list(payloads))] if payloads else []
    part = LogPart(shard, forks, first, first + len(payloads) - 1)
    node.store.objects[log_name(START_MS + day * DAY_MS, writer, 1, number)] = encode_log(CLUSTER, 1, [(part, runs)])


def start_ownership(*payloads, leads=False):
    """Return a node whose archive has two entries of shard 1, its replica with these entries, and the check."""
    node = Node(0, 1)
    node.wakeups, node.refuted, replica = [], [], node.replicas[1]
    replica.commit(*payloads)
    replica.serves = leads
    put_log(node, ENTRY, ENTRY)
    check = OwnershipCheck(node, node.uploads, node.downloads, node.wakeups.append, lambda *given: node.refuted.append(given))
    return node, replica, node.drive(check, lambda: check.tick(node.now_ms))


def survey(node, check):
    assert not check.admits(b"id", node.now_ms)
    node.run()
    return check.admits(b"id", node.now_ms)


@pytest.mark.parametrize(
    ("change", "verdict"),
    [
        (lambda replica: None, "refuted"),
        (lambda replica: setattr(replica, "applied", 1), "waits"),
        (lambda replica: setattr(replica.raft.snapshot, "index", 1), "refuted"),
        (lambda replica: setattr(replica.raft.snapshot, "index", 2), "admitted"),
        (lambda replica: replica.raft.damaged.add(2), "admitted"),
        (lambda replica: replica.raft.configure(recovered=(2,)), "admitted"),
        (lambda replica: replica.set_progress(archive=b"id", through=2), "admitted"),
        (lambda replica: replica.set_progress(archive=b"id", through=1), "refuted"),
        (lambda replica: replica.set_progress(archive=b"other", through=2), "refuted"),
        (lambda replica: replica.set_progress(archive=b"id", through=2, foreign=b"id"), "ended"),
    ],
)
def test_only_an_applied_entry_that_differs_from_a_sample_refutes_an_archive(change, verdict):
    node, replica, check = start_ownership(ENTRY, OTHER)
    change(replica)

    assert survey(node, check) == (verdict == "admitted")
    assert node.refuted == [(replica, b"id")] * (verdict == "refuted")
    assert node.uploads.ended == (OTHER_HISTORY if verdict in ("refuted", "ended") else "")


def test_a_follower_is_admitted_as_soon_as_it_has_the_samples():
    node, replica, check = start_ownership(ENTRY)
    assert not survey(node, check)
    assert not check.objection
    assert node.wakeups == [0]

    replica.commit(ENTRY)
    check.look_at(replica, 7)
    assert node.wakeups == [0, 7]
    assert check.admits(b"id", 7)


@pytest.mark.parametrize("leads", [False, True])
def test_a_leader_without_a_sample_objects_and_refutes_the_archive_by_committing_in_its_term(leads):
    node, replica, check = start_ownership(ENTRY, leads=leads)
    put_log(node, ENTRY, ENTRY, forks=(2,))
    assert not survey(node, check)
    assert check.objection == (OTHER_HISTORY if leads else "")
    replica.commit(ENTRY)
    replica.elect()
    check.look_at(replica, 0)
    assert not node.refuted

    replica.commit(b"")
    check.look_at(replica, 0)
    assert bool(node.refuted) == leads


@pytest.mark.parametrize("reason", ["removed", "unhealthy"])
def test_a_replica_that_may_never_receive_a_sample_is_not_awaited_but_must_have_it_to_lead(reason):
    node, replica, check = start_ownership(ENTRY)
    replica.is_member, replica.health.may_lead = reason != "removed", reason != "unhealthy"
    assert survey(node, check)
    check.look_at(replica, 0)
    assert not node.refuted

    replica.serves = True
    check.look_at(replica, 0)
    assert node.refuted
    assert not check.admits(b"id", 0)


@pytest.mark.parametrize("system", ["leader", "follower", "catching up", "unrecorded recovery", "absent"])
def test_an_unknown_shard_awaits_newer_metadata_and_only_a_node_with_the_newest_objects(system):
    node, _, check = start_ownership()
    put_log(node, ENTRY, shard=4)
    replica = node.replicas.pop(0) if system == "absent" else node.replicas[0]
    replica.serves, replica.request_tracker.led_term = system != "follower", None if system == "catching up" else 1
    replica.raft.configure(recovered=(5,) if system == "unrecorded recovery" else ())
    assert not survey(node, check)
    assert check.objection == (OTHER_HISTORY if system == "leader" else "")

    for next_shard in (4, 5):
        node.metadata.current = replace(node.metadata.current, version=next_shard, next_shard=next_shard)
        node.run()
        assert check.admits(b"id", 0) == (next_shard == 5)
        assert len(node.wakeups) == next_shard - 3
    assert not check.objection
    assert check.deadline_ms == math.inf


def test_a_failed_survey_is_repeated_and_one_of_another_archive_is_ignored():
    node, _, check = start_ownership(ENTRY, ENTRY)
    node.fail_reads(LOGS)
    assert not survey(node, check)
    assert check.trouble == "away"
    assert node.wakeups == [1_000]

    node.fail_reads()
    node.hang(b"next".hex())
    assert not check.admits(b"next", 0)
    node.run()
    assert not check.admits(b"next", 0)
    assert check.trouble

    node.hang()
    node.run()
    assert check.admits(b"next", 0)
    assert not check.trouble


@pytest.mark.parametrize(
    ("archived", "writer", "is_earlier"),
    [
        ({"n1": b"old"}, "n1", True),
        ({"n1": b"old", "n2": b"2"}, "n2", False),
        ({"n1": b"old"}, None, False),
        ({"n1": b"old", "n2": b"2"}, "n1", True),
        ({"n1": b"1", "n3": b"old", "n4": b"old"}, "n4", False),
    ],
)
def test_an_archive_is_of_an_earlier_cluster_if_a_directory_differs_and_no_writer_is_known(archived, writer, is_earlier):
    node, _, check = start_ownership(ENTRY)
    nodes = [SimpleNamespace(node=name, directory=disk) for name, disk in [("n1", b"1"), ("n2", b"2"), ("n3", b"")]]
    node.metadata.current = replace(node.metadata.current, nodes=nodes)
    node.store.objects = {node_name(name): seal(CLUSTER, 0, disk, []) for name, disk in archived.items()}
    if writer:
        put_log(node, ENTRY, writer=writer)

    assert survey(node, check) != is_earlier
    assert node.uploads.ended == (EARLIER_CLUSTER if is_earlier else "")


@pytest.mark.parametrize(("idle_objects", "indexes"), [(0, {1, 4, 5}), (15, {1, 4, 5, 6}), (16, {1, 6})])
def test_a_survey_reads_the_first_object_of_the_newest_day_and_the_last_back_to_a_command(idle_objects, indexes):
    node = Node()
    node.store.objects[f"{LOGS}{day_of(START_MS)}/stray"] = b""
    put_log(node, ENTRY, first=9, day=-1)
    put_log(node, ENTRY)
    put_log(node, ENTRY, first=2, number=2)
    put_log(node, ENTRY, ENTRY, SPLIT, first=3, number=3)
    for number in range(idle_objects):
        put_log(node, first=7, number=4 + number)
    found = take_survey(CLUSTER, day_of(START_MS), node.store)

    assert {sample.entry for sample in found.samples} == indexes
    assert found.ends == {1: (0, max(indexes))}
    assert found.writers == {"n2"}
    assert found.days == {1: day_of(START_MS)}


def gather(replica, end, *, is_stopped, applied=0, saved=0):
    """Return the evidence of a running or a stopped replica about an archive that ends at this index."""
    raft = replica.raft
    log = SimpleNamespace(runs=raft.entries, snapshot=raft.snapshot, last_index=raft.last_index)
    salvage = SimpleNamespace(log=log, last_index=999, applied=applied, saved=saved, archived=replica.progress)
    salvage.configuration = raft.configuration
    replica.applied, raft.commit_index, replica.cache.newest_saved = applied, 0, saved
    return gather_evidence(*[{1: replica}, {}] if not is_stopped else [{}, {1: salvage}], {}, b"id", {1: end} if end else {})


@pytest.mark.parametrize("is_stopped", [False, True])
@pytest.mark.parametrize(
    ("applied", "saved", "end", "committed", "indexes"),
    [(4, 0, 9, 4, {4, 8, 7, 5}), (0, 5, 4, 5, {4, 5}), (9, 0, 3, 8, {3, 5, 7, 8}), (3, 4, 5, 4, {4, 5})],
)
def test_evidence_samples_the_committed_and_the_archived_end_back_to_a_command(
    applied, saved, end, committed, indexes, is_stopped
):
    replica = Node(1).replicas[1]
    replica.commit(ENTRY, ENTRY, b"", ENTRY, ENTRY, ENTRY, SPLIT, b"")
    replica.raft.snapshot.index, replica.raft.damaged = 2, {6}
    replica.raft.configure(recovered=(3,))
    (log,) = gather(replica, end, is_stopped=is_stopped, applied=applied, saved=saved).logs

    assert log == (1, 1, committed, {index: (1, START_MS if index in (4, 5) else 0) for index in indexes})


def test_evidence_reads_a_bounded_number_of_entries():
    replica = Node(1).replicas[1]
    replica.commit(*[b""] * 300)

    assert len(gather(replica, 300, is_stopped=False).logs[0].entries) == 256


@pytest.mark.parametrize("is_stopped", [False, True])
@pytest.mark.parametrize(
    ("progress", "findings"),
    [
        (ArchiveProgress(archive=b"id"), (True, False, False)),
        (ArchiveProgress(archive=b"other", foreign=b"id"), (False, True, True)),
        (ArchiveProgress(foreign=b"other"), (False, False, True)),
    ],
)
def test_evidence_reports_what_replicas_have_recorded_about_the_archive(progress, findings, is_stopped):
    replica, unopened = Node(1, 2).replicas.values()
    replica.archive.archived, unopened.archive = progress, None

    assert gather(replica, 0, is_stopped=is_stopped) == (*findings, {}, ())
    assert gather_evidence({2: unopened}, {}, {}, b"", {}) == (False, False, False, {}, ())


def test_one_differing_sample_is_enough_even_if_it_is_from_an_earlier_day():
    node, _, check = start_ownership(ENTRY, OTHER)
    node.now_ms = DAY_MS
    put_log(node, b"", first=9, day=1)

    assert not survey(node, check)
    assert node.refuted
