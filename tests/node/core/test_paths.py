"""Tests for how a node finds, repairs and reports the links that lose its data, against a scripted transport and peer."""

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import router_id
from cluster.node.core.paths import REMEMBERED_TIMEOUTS, WAIT_ROUND_TRIPS
from cluster.node.core.peers import frames
from cluster.node.core.peers.delivery import PADDING_BYTES, REPLACE_WAITS
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import NEVER, GroupLiveness, Heartbeat, HeartbeatReply
from cluster.node.core.peers.receipts import NO_COUNTS, Count, Receipt
from cluster.node.core.peers.redials import BACKOFF_TIMEOUTS_MAX
from cluster.node.core.routers import AttachedRouter
from tests.node.core.lone_node import LoneNode, count_entries, summarize
from tests.node.core.snapshot.stubs import make_replica

ROUND_MS = 250
TIMEOUT_MS = 1_000
ROUTER = router_id("r1", bytes)
INBOUND = (Count(7, 1, 2), Count(7, 3, 4), Count(7, 5, 6))
each_peer = pytest.mark.parametrize("peer", ["n1", ROUTER], ids=["member", "router"])


class Link:
    """The transport from node n0 to one peer, and that peer. As in TCP, nothing arrives behind a lost frame.

    frame_bytes_max: the path loses larger frames.
    beats, replies, answers: whether the peer sends heartbeats, acknowledges them, and answers probes.
    verdict: what the peer says about its own direction.
    receipts: those that the node has sent.
    probes, redials, paddings: the times at which the node did that.
    """

    def __init__(self, peer="n1"):
        self.peer = peer
        self.node = LoneNode(nodes=1, shards=1)
        self.paths = self.node.network.paths
        self.paths.connections = self
        self.frame_bytes_max = PADDING_BYTES * 2
        self.beats = True
        self.replies = True
        self.answers = True
        self.verdict = False
        self.receipts = []
        self.probes = []
        self.redials = []
        self.paddings = []
        self._connection = 0
        self.connect()

    def connect(self):
        self._connection += 1
        self._sent = [0] * len(Lane)
        self._arrived = [Count(self._connection)] * len(Lane)
        if self.peer == ROUTER:
            self.node.network.routers.attached[ROUTER] = AttachedRouter("r1", 1, "", "", self.node.now_ms)
        self.node.network.on_connected(self.peer, self.node.now_ms)

    def disconnect(self):
        self.node.network.on_disconnected(self.peer, False, self.node.now_ms)

    def count_sent(self, node):
        return tuple(Count(self._connection, sent) for sent in self._sent)

    def count_received(self, node):
        return INBOUND

    def probe(self, node):
        if node == self.peer:
            self.probes.append(self.node.now_ms)

    def has_answered(self, node):
        return node == self.peer and self.answers

    def redial(self, node):
        self.redials.append(self.node.now_ms)

    def lose_frame(self):
        self._sent[Lane.RAFT] += 1

    def run(self, duration_ms):
        for _ in range(int(duration_ms // ROUND_MS)):
            self._run_round()

    def run_until(self, holds):
        """Return the time that it took."""
        began_ms = self.node.now_ms
        while not holds():
            assert self.node.now_ms < began_ms + 20 * TIMEOUT_MS
            self._run_round()
        return self.node.now_ms - began_ms

    def _run_round(self):
        node = self.node
        node.now_ms += ROUND_MS
        output = node.core.step(node.now_ms, int(node.now_ms))
        node.engine.write(output.batch)
        for receiver, lane, frame in output.frames:
            if receiver == self.peer:
                self._carry(lane, frame)
        if node.now_ms in self.redials:
            self.disconnect()
            self.connect()
        if self.beats:
            node.hear(self.peer, receipt=Receipt(tuple(self._arrived), self.verdict))

    def _carry(self, lane, frame):
        arrived = self._arrived[lane]
        if arrived.frames == self._sent[lane] and len(frame) <= self.frame_bytes_max:
            self._arrived[lane] = Count(self._connection, arrived.frames + 1, arrived.size + len(frame))
        self._sent[lane] += 1
        if len(frame) >= PADDING_BYTES:
            self.paddings.append(self.node.now_ms)

        for beat in frames.unpack_liveness(frame) if lane is Lane.LIVENESS else ():
            if isinstance(beat, Heartbeat):
                self.receipts.append(beat.receipt)
                if self.replies:
                    self.node.receive(self.peer, HeartbeatReply(1, self.peer.encode(), beat.round, False, ()))

    @property
    def is_reachable(self):
        return bool(self.node.core.liveness.reachable({self.peer}))

    @property
    def verdicts(self):
        """The node's successive verdicts on its own direction."""
        told = [each.blocked for each in self.receipts]
        return [each for before, each in zip([..., *told], told, strict=False) if each is not before]


def test_a_working_link_carries_receipts_and_is_left_alone():
    link = Link()
    link.run(2 * TIMEOUT_MS)
    assert link.receipts == [Receipt(INBOUND, False)] * 8
    assert (link.probes, link.redials, link.paddings, link.paths.list_blocked()) == ([], [], [], [])
    assert not link.node.context.pacer.wanted


def test_rounds_that_follow_within_half_an_interval_carry_no_receipts():
    paths = Link().paths
    beats = [("n1", Heartbeat(1, b"n0", 1, b"", None))]
    rounds = [paths.on_round(beats, now_ms) for now_ms in (2_000, 2_049, 2_050)]
    assert [beat.receipt is not None for ((_, beat),) in rounds] == [True, False, True]


def test_a_forgotten_connection_is_probed_and_replaced_and_its_successor_is_tested():
    link = Link()
    link.lose_frame()
    link.run(2 * ROUND_MS)
    assert link.node.context.pacer.wanted == {"n1"}, "heartbeats must not pause while receipts are needed"
    link.run(4 * TIMEOUT_MS)

    (probed_ms,) = link.probes
    (redialed_ms,) = link.redials
    (padded_ms,) = link.paddings
    assert 1_000 + TIMEOUT_MS < probed_ms < redialed_ms < padded_ms
    assert (link.verdicts, link.is_reachable) == ([False, None, False], True)


@pytest.mark.parametrize("round_trip_ms", [0, 250])
def test_a_stalled_connection_that_cannot_be_replaced_blocks_the_link_later_if_the_peer_is_far(round_trip_ms):
    link = Link()
    link.node.core.liveness.round_trip_ms = lambda node: round_trip_ms
    link.answers = False
    link.lose_frame()
    wait_ms = TIMEOUT_MS + WAIT_ROUND_TRIPS * round_trip_ms
    assert link.run_until(link.paths.list_blocked) == ROUND_MS + REPLACE_WAITS * wait_ms
    assert link.redials == []


def test_a_path_that_drops_large_packets_is_blocked_until_it_carries_them_again():
    link = Link()
    link.frame_bytes_max = 1_000
    link.lose_frame()
    link.run_until(link.paths.list_blocked)
    assert (link.paths.list_blocked(), link.is_reachable, len(link.redials)) == ([("n0", "n1")], False, 1)

    link.frame_bytes_max = 2 * PADDING_BYTES
    link.run_until(lambda: link.is_reachable)
    link.run(ROUND_MS)
    assert (link.paths.list_blocked(), link.verdicts, len(link.redials)) == ([], [False, None, True, False], 2)


def test_the_verdict_of_a_peer_stands_until_it_gives_another_or_restarts():
    node = Link().node
    for generation, receipt, blocked in [
        (1, Receipt(NO_COUNTS, True), [("n1", "n0")]),
        (1, Receipt(NO_COUNTS, None), [("n1", "n0")]),
        (1, None, [("n1", "n0")]),
        (1, Receipt(NO_COUNTS, False), []),
        (1, Receipt(NO_COUNTS, True), [("n1", "n0")]),
        (2, None, []),
    ]:
        node.hear("n1", generation=generation, receipt=receipt)
        assert (node.network.paths.list_blocked(), node.core.liveness.blocked) == (blocked, {peer for peer, _ in blocked})


def test_operations_in_flight_fail_once_when_their_link_becomes_blocked():
    node = Link().node
    stream = node.streams.open()
    node.submit(stream, node.build(1, Kind.SEND))
    node.hear("n1", receipt=Receipt(NO_COUNTS, False))
    assert node.take_events(stream) == []
    node.hear("n1", receipt=Receipt(NO_COUNTS, True))
    assert summarize(node.take_events(stream)) == [(1, "UNAVAILABLE")]


def test_raft_counts_nothing_that_it_hears_over_a_blocked_link():
    link = Link()
    group = GroupLiveness(link.node.core.liveness, 1, make_replica().members)
    link.node.core.liveness.acked_from_ms = lambda node, shard, term: 7.0
    link.run(ROUND_MS)
    assert (group.heard_ms(1), group.acked_sent_ms(1, 1)) == (link.node.now_ms, 7.0)
    link.verdict = True
    link.run(ROUND_MS)
    assert (group.heard_ms(1), group.acked_sent_ms(1, 1)) == (NEVER, NEVER)


def test_a_blocked_link_is_listed_only_while_its_peer_runs_and_is_forgotten_long_after_it_has_gone():
    link = Link()
    link.verdict = True
    link.run(2 * TIMEOUT_MS)
    link.beats = False
    link.disconnect()
    link.run(TIMEOUT_MS)
    assert link.paths.list_blocked() == [("n1", "n0")]
    link.run(ROUND_MS)
    assert link.paths.list_blocked() == []

    link.node.now_ms += (REMEMBERED_TIMEOUTS - 1) * TIMEOUT_MS - 2 * ROUND_MS
    link.run(ROUND_MS)
    assert link.node.core.liveness.blocked == {"n1"}
    link.run(ROUND_MS)
    assert (link.node.core.liveness.blocked, link.probes, count_entries(link.paths)) == (set(), [], 0)

    link.connect()
    link.node.hear("n1", receipt=Receipt(NO_COUNTS, None))
    assert link.paths.list_blocked() == []


@each_peer
@pytest.mark.parametrize("missing", ["beats", "replies"])
def test_the_connections_to_a_peer_that_is_not_heard_are_replaced_if_it_answers_a_probe(peer, missing):
    link = Link(peer)
    link.run(TIMEOUT_MS)
    setattr(link, missing, False)
    assert TIMEOUT_MS < link.run_until(lambda: link.redials) <= 3 * TIMEOUT_MS
    assert len(link.probes) == 1


def test_a_barred_peer_is_not_probed():
    link = Link()
    link.node.context.barred.add("n1")
    link.run(3 * TIMEOUT_MS)
    assert (link.node.core.liveness.silent, link.probes) == ({"n1"}, [])


def test_every_new_link_to_a_router_is_tested():
    link = Link(ROUTER)
    link.run(2 * TIMEOUT_MS)
    assert (len(link.paddings), link.verdicts, link.probes) == (1, [None, False], [])


def test_a_blocked_router_is_kept_for_the_longest_pause_between_redials():
    link = Link(ROUTER)
    link.frame_bytes_max = 1_000
    link.run_until(link.paths.list_blocked)
    assert link.paths.list_blocked() == [("n0", ROUTER)]
    assert link.run_until(lambda: link.probes) == BACKOFF_TIMEOUTS_MAX * TIMEOUT_MS

    entries = count_entries(link.paths)
    link.disconnect()
    assert (link.node.core.liveness.blocked, count_entries(link.paths)) == (set(), entries - 2), "its link and its repair"


@each_peer
def test_the_background_tasks_learn_at_once_that_a_link_is_no_longer_blocked(peer):
    link = Link(peer)
    link.verdict = True
    link.run(2 * ROUND_MS)
    link.node.core.tasks.poll()
    assert not link.node.context.schedule.tasks_due
    link.node.hear(peer, receipt=Receipt(NO_COUNTS, False))
    assert link.node.context.schedule.tasks_due
