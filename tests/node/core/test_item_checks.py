"""Tests the limits that the inbox places on the fields of peer messages, at their exact bounds."""

from functools import partial
from types import SimpleNamespace

import pytest

from cluster.documents.state.values.blob import BLOB_BYTES_MAX, FILE_BYTES_MAX
from cluster.errors import RejectedError, StaleRoute
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SHARD_ID_MAX
from cluster.node.core import inbox
from cluster.node.core.snapshot.transfers import NUMBER_MAX
from cluster.raft.messages import AppendEntries, Configuration, RequestVote, Run, SnapshotMeta, SnapshotOffer
from cluster.router.routing import RoutingTable
from cluster.shard.apply.aborts import TEXT_CHARACTERS_MAX
from cluster.shard.divergence import DOCUMENTS_COMPARED_MAX
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Placement, Shard, bootstrap
from cluster.shard.messages.divergence import ChainMark, CompareRequest, EvidenceRequest, HealedItem, VerdictItem
from cluster.shard.messages.files import FileArchived, Hold, HoldReply, PartRequest
from cluster.shard.messages.halts import AbortQuery, HaltQuery
from cluster.shard.messages.placement import OrderedTransfer, OrderItem, ReportItem, ShardState, Weight
from cluster.shard.messages.ready import InviteItem, RaftItem, RemovedItem
from cluster.shard.model.entries import Abort
from cluster.shard.storage.files import part_count
from cluster.shard.storage.keys import EPOCH_MAX

ROUTING = RoutingTable("n1", bootstrap(["n1"], 1, 1))
HASH, TEXT = "a" * 64, "a" * TEXT_CHARACTERS_MAX


def between(lowest, highest):
    return [lowest, highest], [lowest - 1, highest + 1]


NUMBER, REPLICA, EPOCH = between(0, NUMBER_MAX), between(1, NUMBER_MAX), between(0, EPOCH_MAX)
COUNT, POINT = between(1, NUMBER_MAX + 1), between(0, HASH_SPACE - 1)
SPACE, KEY, SHARD, FILE = (["a"], ["A"]), (["a"], [""]), ([1], [2]), ([HASH], ["a"])
AT_MOST = [NUMBER_MAX], [NUMBER_MAX + 1]


def check_raft(message):
    inbox.check_message(RaftItem(1, 1, 2, message))


def check_append(term, previous_index, previous_term, commit, first, run_term):
    check_raft(AppendEntries(term, previous_index, previous_term, commit, [Run(first, run_term, [])]))


def check_offer(term, index, snapshot_term):
    check_raft(SnapshotOffer(term, SnapshotMeta(index, snapshot_term, Configuration(()))))


def check_abort(index, term, offset, space, key, limit, where, source):
    inbox.check_abort(AbortQuery(HaltQuery(1, 1, index, term, offset, space, key), Abort(limit, where, source)))


def check_hold(space, key, file, size, until_ms):
    inbox.check_hold(HoldReply(space, key, "", None))
    inbox.check_hold(HoldReply(space, key, "", Hold("", space, key, "", file, size, until_ms)))


def check_invitation(shard, start, end, epoch=0, replicas=(), configured=0, replica=1, term=0):
    inbox.check_placed(InviteItem(Shard(shard, start, end, epoch, replicas, configured), replica, term))


def check_report(lags, at, load_at, base, version, lost, unheard, shard, term, index, highest, last, end, rows, size, load):
    weight = Weight(end, rows, size, at, load, load_at)
    state = ShardState(shard, term, index, True, (), (), (), highest, ((1, "n1"),), lags, last, "", weight)
    inbox.check_report(ReportItem(base, version, [state], [lost], [("n2", unheard)]))


def check_operation(shard, kind, space, key, sequence=0, acked=0, epoch=0, index=0):
    operation = Operation(1, kind, space, key, "", sequence=sequence, acked_through=acked, epoch=epoch, index=index)
    inbox.check_forwarded(operation, shard, ROUTING)


def check_marks(count, shard, space, key, epoch, index, applied):
    inbox.check_comparison(CompareRequest(shard, 1, 2, 0, applied, [ChainMark(space, key, epoch, index, b"")] * count), ROUTING)


def check_evidence(space, key, epoch, settled, first):
    inbox.check_comparison(EvidenceRequest(1, 1, 2, 0, space, key, settled, b"", epoch, first, []), ROUTING)


def check_verdict(shard, key, epoch, next_epoch, later_epoch, count, later_count, term, index, entry, found, first, later):
    report = SimpleNamespace(
        shard=shard, name=("a", key), epoch=epoch, next_epoch=next_epoch, index=index, log_index=entry, found_ms=found
    )
    rows = [(first, count, b"")], [(later_epoch, later, later_count, b"")]
    inbox.check_comparison(VerdictItem(1, 1, 2, term, report, True, b"", *rows), ROUTING)


CHECKS = {  # a check, and for each of its arguments the values that it accepts and those that it rejects
    "entries": (check_append, *[NUMBER] * 6),
    "offer": (check_offer, ([5, NUMBER_MAX], [NUMBER_MAX + 1]), NUMBER, between(0, 5)),
    "vote": (lambda *numbers: check_raft(RequestVote(*numbers, False)), *[NUMBER] * 3),
    "abort": (check_abort, *[NUMBER] * 3, SPACE, KEY, (["time"], ["steps"]), *[([TEXT], [f"{TEXT}a"])] * 2),
    "hold": (check_hold, SPACE, KEY, FILE, between(BLOB_BYTES_MAX + 1, FILE_BYTES_MAX), NUMBER),
    "file": (lambda file: inbox.check_file(FileArchived(file)), FILE),
    "part": (lambda *fields: inbox.check_part(PartRequest(*fields)), FILE, between(0, part_count(FILE_BYTES_MAX) - 1)),
    "removal": (lambda *numbers: inbox.check_removed(RemovedItem(1, *numbers, "n1")), REPLICA, NUMBER, NUMBER),
    "system shard": (partial(check_invitation, 0), between(0, 0), between(0, 0)),
    "data shard": (
        check_invitation,
        *(between(1, SHARD_ID_MAX), between(0, 0), between(1, HASH_SPACE), NUMBER),
        *(([()], [(Placement(1, "n1"),)]), NUMBER, REPLICA, NUMBER),
    ),
    "orders": (lambda *numbers: inbox.check_orders(OrderItem(*numbers[:2], [OrderedTransfer(numbers[2], "")])), *[NUMBER] * 3),
    "report": (check_report, ([(0,)], [(), (0, 0), (-1,)]), POINT, POINT, *[NUMBER] * 13),
    "operation": (check_operation, SHARD, ([Kind.SEND, Kind.EXPORT], [999]), SPACE, KEY, *[AT_MOST] * 4),
    "keyless operation": (
        partial(check_operation, 2, space="a", key=""),
        ([Kind.LIST, Kind.QUERY, Kind.CONTROL, Kind.WORK, Kind.EXPORT], [Kind.READ]),
    ),
    "export": (partial(check_operation, kind=Kind.EXPORT, space="a", key="a"), SHARD),
    "marks": (check_marks, ([DOCUMENTS_COMPARED_MAX], [DOCUMENTS_COMPARED_MAX + 1]), SHARD, SPACE, KEY, EPOCH, NUMBER, NUMBER),
    "evidence": (check_evidence, SPACE, KEY, EPOCH, NUMBER, NUMBER),
    "verdict": (check_verdict, SHARD, KEY, *[EPOCH] * 3, COUNT, COUNT, *[NUMBER] * 6),
    "healed": (lambda shard, *name: inbox.check_comparison(HealedItem(shard, 1, 2, *name, b""), ROUTING), SHARD, SPACE, KEY),
}


@pytest.mark.parametrize("name", CHECKS)
def test_each_field_is_accepted_up_to_its_bounds_and_rejected_beyond_them(name):
    check, *fields = CHECKS[name]
    usual = [accepted[0] for accepted, _ in fields]
    for place, (accepted, rejected) in enumerate(fields):
        for value in accepted:
            check(*usual[:place], value, *usual[place + 1 :])
        for value in rejected:
            with pytest.raises((RejectedError, StaleRoute)):
                check(*usual[:place], value, *usual[place + 1 :])
