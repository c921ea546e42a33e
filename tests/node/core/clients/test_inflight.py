"""Tests the table of forwarded operations against a model."""

import random

import pytest

from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.node.core.clients.inflight import (
    LOOK_EVERY_MS,
    REMOTE_OPERATION_TIMEOUT_MS,
    STANDING_TIMEOUT_MS,
    InflightOperations,
)
from tests.seeds import seeds

NODES = ["n1", "n2", "n3"]
POLL = 0


def build(number, kind=Kind.QUERY):
    return Operation(number, kind, "tally", "", "ann@test", acked_through=number == POLL)


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_each_operation_leaves_the_table_once_and_for_the_right_reason(seed):
    chance, table, sent, now_ms = random.Random(seed), InflightOperations(), {}, 0.0
    for _ in range(1_500):
        action, node, stream, number, shard = chance.randrange(12), chance.choice(NODES), *chance.choices(range(3), k=3)
        taken = None
        if action < 6:
            table.record_sent(node, stream, shard, [build(number)], now_ms)
            table.record_sent(node, stream, shard, [build(9, Kind.UNWATCH)], now_ms)
            sent[node, stream, number] = shard, now_ms
        elif action == 6:
            expected = [sent.pop((node, stream, each), [None])[0] for each in (number, shard)]
            assert table.take_answered(node, stream, [Reply(number), Reply(shard)]) == expected
        elif action == 7:
            table.take_anywhere(stream, number)
            sent = {key: each for key, each in sent.items() if key[1:] != (stream, number)}
        elif action == 8:
            taken, expected = table.take_all(node), [key for key in sent if key[0] == node]
        elif action == 9:
            taken, expected = (
                table.take_misled({shard: node}),
                [key for key in sent if sent[key][0] == shard and key[0] != node],
            )
        else:
            now_ms += REMOTE_OPERATION_TIMEOUT_MS / 2
            taken = table.take_late(now_ms, node.__ne__)
            expected = [
                (peer, *key)
                for (peer, *key), (_, sent_ms) in sent.items()
                if (key[1] == POLL and peer == node)
                or now_ms - sent_ms > (STANDING_TIMEOUT_MS if key[1] == POLL else REMOTE_OPERATION_TIMEOUT_MS)
            ]

        if taken is not None:
            assert sorted(taken) == sorted(key[1:] for key in expected)
            sent = {key: each for key, each in sent.items() if key not in expected}


def test_a_long_poll_times_out_late_and_does_not_count_as_use_of_its_node():
    table = InflightOperations()
    table.record_sent("n1", 1, 1, [build(POLL)], 0)
    table.record_sent("n2", 1, 1, [build(1)], 0)
    assert table.take_used_nodes() == ["n2"]
    table.take("n2", 1, 1)
    assert (table.take_used_nodes(), table.take_used_nodes()) == (["n2"], [])

    late = [table.take_late(STANDING_TIMEOUT_MS + extra_ms, bool) for extra_ms in (0, LOOK_EVERY_MS - 1, LOOK_EVERY_MS)]
    assert late == [[], [], [(1, POLL)]]
