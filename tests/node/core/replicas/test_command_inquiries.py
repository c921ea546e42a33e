"""Tests for how a replica polls its peers about a halting or interrupted command, and what it concludes from the replies.

The replica is a stand-in, so that the replies and their timing are exact.
"""

from types import SimpleNamespace as Stub
from unittest.mock import Mock

import pytest

from cluster import errors
from cluster.ids import SYSTEM_SHARD, DocumentId
from cluster.node.core.replicas import aborts, halts
from cluster.node.core.replicas.aborts import ASK_AGAIN_MS, Aborts
from cluster.node.core.replicas.halts import ORDER_MS, REPLY_MS, Halts, Remedy
from cluster.raft.messages import Configuration
from cluster.shard.health import WELL, HealthEvent
from cluster.shard.messages.halts import AbortQuery, AbortReply, HaltQuery, HaltReply, Progress
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import Abort, CommandKind
from cluster.shard.model.parked import CommandLocation, ParkedState
from tests.shard.stand_ins import with_real

NOT_APPLIED, PROMISED, APPLIED, UNUSABLE = Progress
DOCUMENT, INDEX, TERM, CAUSE = DocumentId("tally", "a"), 5, 2, Abort("time", "tally.py:7")
MEMBERS = {1: "n1", 2: "n2", 3: "n3"}


class Node:
    """Node n1, whose replica has stopped at the second command of entry 5.

    outcomes: what the replica has done about the command: "retry", "give up", or a "safe" or "unsafe" entry that it proposed.
    """

    def __init__(self, monkeypatch):
        self.progress, self.outcomes, self.kind = NOT_APPLIED, [], CommandKind.SEND
        raft = Stub(term=TERM, last_index=6, commit_index=6, term_of=lambda index: TERM, configuration=Configuration((1, 2, 3)))
        self.replica = Mock(id=1, replica=1, raft=raft, health=WELL, leads=True, applied=INDEX - 1, next_index=INDEX)
        self.replica.configure_mock(recent_leaders=(TERM, 1), may_campaign=False, cache=Mock(unready=Mock(parked={}, busy={})))
        with_real(self.replica, "permit_isolation", "revoke_isolation")
        self.replica.isolations = Mock(newest=None, has=lambda *_: False, find=lambda *_: None, promise=self.promise)
        self.replica.handle = lambda event, *_: self.outcomes.extend(event.payloads)
        self.context = Mock(node="n1", replicas={1: self.replica}, connected={"n2", "n3"}, turn=ReadyBuilder())
        self.aborts, self.halts = Aborts(self.context), Halts(self.context)
        for module in (aborts, halts):
            monkeypatch.setattr(module, "progress_of", lambda *_: self.progress)
            monkeypatch.setattr(module, "members_since", lambda *_: MEMBERS)
            monkeypatch.setattr(module, "isolating_entry", lambda *_, unsafe, abort=None: "unsafe" if unsafe else "safe")
        monkeypatch.setattr(halts, "halted_document", lambda replica: DOCUMENT)
        monkeypatch.setattr(aborts, "command_at", lambda *_: Stub(kind=self.kind))
        monkeypatch.setattr(aborts.parking, "retry", lambda *_: self.outcomes.append("retry"))
        monkeypatch.setattr(aborts.apply_loop, "give_up", lambda *_: self.outcomes.append("give up"))

    def promise(self, promise, batch):
        self.progress = PROMISED

    def take_sent(self):
        """Return the items that are sent immediately and those that wait for the disk, each by receiver."""
        turn = self.context.turn.take()
        return tuple({node: item for node, (item,) in each.items()} for each in (turn.raft_now, turn.raft_after_sync))

    def park(self, epoch=1):
        parked = self.replica.cache.unready.parked[DOCUMENT] = ParkedState(DOCUMENT, CommandLocation(INDEX, 1), CAUSE, INDEX)
        parked.live = Stub(epoch=epoch)
        self.aborts.look_at(self.replica, 0)
        return parked

    def hear_abort(self, sender, progress, *, node=None, term=TERM, offset=1, final_at=0):
        reply = AbortReply(HaltReply(1, sender, INDEX, offset, progress), term, final_at)
        self.aborts.on_reply(node or MEMBERS[sender], reply, 0)

    def halt(self, replies=(), at_ms=0):
        self.replica.health = WELL.after(HealthEvent.APPLY_FAILED, "a fault", 1)
        self.halts.look_after(self.replica, 0)
        for sender, progress in enumerate(replies, 2):
            self.halts.on_reply(MEMBERS[sender], HaltReply(1, sender, INDEX, 1, progress), at_ms)


@pytest.fixture
def node(monkeypatch):
    return Node(monkeypatch)


def query(receiver, wants_promise):
    return HaltQuery(1, receiver, INDEX, TERM, 1, *DOCUMENT, wants_promise)


@pytest.mark.parametrize("component", ["aborts", "halts"])
def test_a_replica_promises_only_on_request_and_replies_once_the_promise_is_durable(node, component):
    def ask(query):
        getattr(node, component).on_query("n2", AbortQuery(query, CAUSE) if component == "aborts" else query, 0)
        return [[getattr(item, "command", item).progress for item in each.values()] for each in node.take_sent()]

    assert ask(query(9, True)) == [[], []]
    assert ask(query(1, False)) == [[NOT_APPLIED], []]
    assert ask(query(1, True)) == [[], [PROMISED]]
    node.progress = APPLIED
    assert ask(query(1, True)) == [[APPLIED], []]
    node.context.replicas.clear()
    assert ask(query(1, True)) == [[], []]


@pytest.mark.parametrize(
    ("progress", "serves", "led_term", "final_at"),
    [(APPLIED, True, TERM, 6), (APPLIED, False, TERM, 0), (APPLIED, True, None, 0), (UNUSABLE, True, TERM, 0)],
)
def test_only_an_established_leader_declares_a_command_final(node, progress, serves, led_term, final_at):
    node.progress, node.replica.serves, node.replica.request_tracker.led_term = progress, serves, led_term
    node.aborts.on_query("n2", AbortQuery(query(1, False), CAUSE), 0)

    assert node.take_sent()[0]["n2"].final_at == final_at


def test_a_parked_replica_repeats_its_queries_and_forgets_the_replies_when_it_becomes_leader(node):
    node.replica.leads, node.context.connected = False, {"n1", "n2"}
    parked = node.park()
    assert node.take_sent() == ({}, {"n2": AbortQuery(query(2, False), CAUSE)})
    for now_ms, asks in ((ASK_AGAIN_MS - 1, False), (ASK_AGAIN_MS, True), (ASK_AGAIN_MS + 1, False)):
        node.aborts.look_at(node.replica, now_ms)
        assert bool(node.take_sent()[1]) == asks

    node.hear_abort(2, PROMISED)
    node.replica.leads = True
    node.aborts.look_at(node.replica, ASK_AGAIN_MS + 2)
    assert node.take_sent()[1] == {"n2": AbortQuery(query(2, True), CAUSE)}
    node.aborts.look_at(node.replica, ASK_AGAIN_MS + 1 + REPLY_MS)
    assert (node.outcomes, node.aborts.news) == ([], [(1, parked)])

    node.replica.health = WELL.after(HealthEvent.STATE_UNREADABLE, "corrupt")
    node.aborts.look_at(node.replica, 2 * REPLY_MS)
    assert (node.outcomes, node.aborts.inquiries, node.aborts.blocking_nodes(node.replica, DOCUMENT)) == ([], {}, [])


ABORTS = {
    "a promise": (PROMISED, {}, 0, ["safe"]),
    "a replica that has finished": (APPLIED, {}, 0, ["retry"]),
    "a replica that cannot promise": (UNUSABLE, {}, 0, ["unsafe"]),
    "another term": (PROMISED, {"term": 1}, REPLY_MS - 1, []),
    "another command": (PROMISED, {"offset": 0}, REPLY_MS - 1, []),
    "another node": (PROMISED, {"node": "n2"}, REPLY_MS - 1, []),
    "no valid reply in time": (PROMISED, {"term": 1}, REPLY_MS, ["unsafe"]),
}


@pytest.mark.parametrize(("progress", "fields", "now_ms", "outcomes"), ABORTS.values(), ids=ABORTS)
def test_a_leader_decides_by_the_reply_of_the_last_follower(node, progress, fields, now_ms, outcomes):
    node.park()
    node.hear_abort(2, PROMISED)
    node.hear_abort(3, progress, **fields)
    node.aborts.look_at(node.replica, now_ms)

    assert (node.outcomes, node.aborts.proposed) == (outcomes, len({"safe", "unsafe"}.intersection(outcomes)))


@pytest.mark.parametrize(
    ("epoch", "kind", "outcome"),
    [(0, CommandKind.CREATE, "safe"), (1, CommandKind.CREATE, "unsafe"), (0, CommandKind.SEND, "unsafe")],
)
def test_the_abort_of_a_creation_gives_its_key_no_epoch(node, epoch, kind, outcome):
    node.kind, node.context.connected = kind, set()
    node.park(epoch)

    assert node.outcomes == [outcome]


@pytest.mark.parametrize(("leaders", "blocking"), [((1, 2, TERM, 1), ["n2"]), ((TERM, 1), ["n2", "n3"])])
def test_a_replica_that_may_have_led_since_the_command_blocks_its_abort_until_an_operator_forces_it(node, leaders, blocking):
    node.replica.recent_leaders, node.context.connected = leaders, set()
    node.replica.raft.term_of = lambda index: 1 if index <= INDEX else TERM
    node.park()
    assert (node.outcomes, node.aborts.blocking_nodes(node.replica, DOCUMENT)) == ([], blocking)

    node.aborts.force(node.replica, DOCUMENT, "a test", 0)
    node.aborts.look_at(node.replica, 0)
    assert (node.outcomes, node.aborts.proposed) == (["unsafe"], 0)


@pytest.mark.parametrize(
    ("final_at", "retried", "outcomes"), [(0, False, []), (7, False, []), (6, False, ["retry"]), (6, True, ["give up"])]
)
def test_a_follower_retries_once_it_has_committed_what_the_leader_declared_final(node, final_at, retried, outcomes):
    node.replica.leads = False
    node.park().retried = retried
    node.hear_abort(2, APPLIED, final_at=final_at)
    node.hear_abort(3, APPLIED)
    node.aborts.look_at(node.replica, 0)

    assert node.outcomes == outcomes


REMEDIES = {
    "no reply yet": ([], REPLY_MS - 1, Remedy.ASKING, errors.Unavailable, "not replied yet"),
    "no reply in time": ([], REPLY_MS, Remedy.QUORUM, errors.Unavailable, "no majority without n2, n3"),
    "expired replies": ([NOT_APPLIED, APPLIED], REPLY_MS, Remedy.QUORUM, errors.Unavailable, "no majority"),
    "a lasting promise": ([PROMISED], REPLY_MS, Remedy.ISOLATE, errors.IsolationUnsafe, "n3 does not respond"),
    "an applied command": ([APPLIED], REPLY_MS - 1, Remedy.REBUILD, errors.CommandApplied, "applied on n2,"),
    "an unusable replica": ([NOT_APPLIED, UNUSABLE], 0, Remedy.ISOLATE, errors.IsolationUnsafe, "^n3 may have applied"),
}


@pytest.mark.parametrize(("replies", "now_ms", "remedy", "error", "message"), REMEDIES.values(), ids=REMEDIES)
def test_the_remedy_for_a_halt_follows_from_the_recent_replies(node, replies, now_ms, remedy, error, message):
    assert node.halts.remedy(node.replica, now_ms) is Remedy.ASKING
    node.halt(replies)
    node.halts.on_reply("n2", HaltReply(1, 3, INDEX, 1, APPLIED), now_ms)
    node.halts.on_reply("n3", HaltReply(1, 3, INDEX, 0, APPLIED), now_ms)

    assert node.halts.remedy(node.replica, now_ms) is remedy
    with pytest.raises(error, match=message):
        node.halts.check(node.replica, now_ms, unsafe=False)


def test_neither_a_learner_nor_the_system_shard_isolates_a_command(node):
    node.halt([NOT_APPLIED, NOT_APPLIED])
    node.replica.raft.configuration = Configuration((2, 3), (1,))
    with pytest.raises(errors.InvalidRequest, match="not a voter"):
        node.halts.check(node.replica, 0, unsafe=True)

    node.replica.id, node.progress = SYSTEM_SHARD, NOT_APPLIED
    node.halt()
    assert node.halts.remedy(node.replica, REPLY_MS) is Remedy.SYSTEM
    node.replica.next_index += 1
    assert node.halts.remedy(node.replica, REPLY_MS) is Remedy.ASKING, "the replica has passed that command"


@pytest.mark.parametrize(
    ("last", "unsafe", "at_ms", "outcomes", "lasts"),
    [
        (PROMISED, False, ORDER_MS - 1, ["safe"], True),
        (PROMISED, False, ORDER_MS, [], False),
        (NOT_APPLIED, True, 0, [], True),
        (UNUSABLE, False, 0, [], False),
        (UNUSABLE, True, 0, ["unsafe"], True),
        (APPLIED, True, 0, [], False),
    ],
)
def test_an_order_collects_promises_before_it_isolates_the_command(node, last, unsafe, at_ms, outcomes, lasts):
    node.halt([PROMISED, NOT_APPLIED])
    assert (node.take_sent(), node.progress) == (({"n2": query(2, False), "n3": query(3, False)}, {}), NOT_APPLIED)
    node.halts.isolate(node.replica, "a test", 0, unsafe=unsafe)
    node.halts.look_after(node.replica, 0)
    assert node.take_sent() == ({}, {"n2": query(2, True), "n3": query(3, True)})

    node.halts.on_reply("n3", HaltReply(1, 3, INDEX, 1, last), at_ms)

    assert (node.outcomes, node.replica.isolation_ready) == (outcomes, bool(outcomes))
    assert (node.halts.remedy(node.replica, at_ms) is Remedy.ISOLATING) == lasts
