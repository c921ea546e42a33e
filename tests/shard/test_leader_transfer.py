"""Tests for the order in which a leader that cannot serve tries its successors."""

from types import SimpleNamespace

from cluster.raft.events import Transfer
from cluster.raft.messages import Configuration
from cluster.shard.leader_transfer import LeaderTransfer


def test_voters_take_turns_by_clock_and_log_length_and_a_new_term_starts_over():
    raft = SimpleNamespace(replica=1, term=1, transferring_to=None, configuration=Configuration((1, 2, 3, 4, 5), (6,)))
    raft.progress = {1: 9, 2: 9, 3: 7, 4: 8, 6: 9}
    transfer, tried = LeaderTransfer(), []
    leader = SimpleNamespace(raft=raft, handle=lambda event, *_: tried.append(event))

    for raft.term, raft.transferring_to in [*[(1, None)] * 7, (1, 4), (2, None)]:
        transfer.attempt(leader, 0.0, None, wrong_clocks={2})
    raft.progress = {1: 9}
    transfer.attempt(leader, 0.0, None, wrong_clocks=())
    assert tried == [Transfer(voter) for voter in (4, 3, 2, 4, 3, 2, 4, 4)]
