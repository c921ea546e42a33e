"""Tests for what a replica that builds an index tells its peers, and for which transfers of leadership it declines."""

import pytest

from cluster.node.core.placement.index_builds import KNOWN_MS, IndexBuilds
from cluster.raft.election import BEHIND_ENTRIES
from cluster.shard.messages.files import FilesQuery, FilesReply
from tests.node.core.snapshot.stubs import Stub, make_context, make_replica, take_sent

SPACES = ("notes",)
TOLD = [("n2", FilesQuery(1, SPACES)), ("n3", FilesQuery(1, SPACES))]


class Builder:
    """A follower on n1 whose leader is n2. Its build counts as long from the second round on."""

    def __init__(self):
        self.indexer = Stub(building=SPACES, is_build_long=False)
        rounds = iter([False])
        self.indexer.count_round = lambda: setattr(self.indexer, "is_build_long", next(rounds, True))
        self.replica = make_replica(applied=10, leads=False, cache=Stub(indexer=self.indexer))
        self.context = make_context()
        self.context.replicas[1] = self.replica
        self.context.clocks = Stub(worse=lambda replica: (), read_ms=int)
        self.context.metadata = Stub(current=Stub(nodes=(), placement=Stub(maintenance_holder=lambda now_ms: "")))
        self.builds = IndexBuilds(self.context)

    def announce(self, now_ms=0):
        self.builds.announce(self.replica, now_ms)
        return take_sent(self.context.turn)

    def hear(self, node, healthy_at, shard=1):
        return self.builds.note_reply(node, FilesReply(shard, healthy_at), 0)

    def declines(self, now_ms=0):
        return self.builds.declines_transfer(self.replica, "n2", now_ms)


def test_only_a_long_build_is_announced_and_its_end_voids_the_announcement():
    node = Builder()
    assert [node.announce(), node.announce()] == [[], TOLD]
    node.indexer.building = ()
    assert (node.announce(), node.declines()) == ([], False)
    node.indexer.building = SPACES
    assert node.declines()


def test_a_transfer_is_declined_until_the_leader_has_recently_been_told_of_the_build():
    node = Builder()
    for now_ms, declines in [(0, True), (KNOWN_MS - 1, False), (KNOWN_MS, True)]:
        assert (node.declines(now_ms), take_sent(node.context.turn)) == (declines, TOLD * declines)


@pytest.mark.parametrize(
    ("replies", "connected", "declines"),
    [
        ([("n3", 10)], {"n2", "n3"}, True),
        ([("n3", 10)], {"n2"}, False),
        ([("n2", 10)], {"n2", "n3"}, False),
        ([("n3", 10), ("n3", None)], {"n2", "n3"}, False),
    ],
)
def test_an_informed_leader_is_declined_only_if_a_third_voter_can_take_over(replies, connected, declines):
    node = Builder()
    assert node.declines()
    for peer, healthy_at in replies:
        assert not node.hear(peer, healthy_at), "a follower has nothing to hand over"
    node.context.connected = connected
    assert node.declines() == declines


def test_a_confirmation_expires_only_if_a_later_announcement_goes_unanswered():
    node = Builder()
    node.announce()
    node.announce()
    node.hear("n3", 10)
    after_stall_ms = 10 * KNOWN_MS
    node.announce(after_stall_ms)
    assert node.declines(after_stall_ms)
    assert node.declines(after_stall_ms + KNOWN_MS - 1)
    assert not node.declines(after_stall_ms + KNOWN_MS)


def test_a_leader_hands_over_to_a_voter_that_is_close_to_its_latest_announcement():
    node = Builder()
    node.replica.leads = True
    node.announce()
    node.announce()
    node.replica.applied = 100 + BEHIND_ENTRIES
    node.announce()
    assert [node.hear("n3", 100), node.hear("n3", 101), node.hear("n3", 101, shard=9)] == [False, True, False]
