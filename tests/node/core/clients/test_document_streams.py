"""Tests that the stream of a leader task lasts exactly as long as that task."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.foundation.session.operations import Kind, Reply
from cluster.shard.messages.ready import CloseItem, GrantItem
from tests.node.core.lone_node import LoneNode, count_entries


@pytest.mark.parametrize("end", ["replaced", "replaced before a response", "replica removed", "replica stopped"])
def test_a_task_gets_its_responses_until_it_ends_and_then_its_stream_is_closed(end):
    node = LoneNode()
    streams, task = node.core.clients.document_streams, Mock(operations=[node.build(1, Kind.WATCH)], grants=[])
    tasks = SimpleNamespace(running=[task], find=lambda kind: tasks.running[0])
    replica = node.core.replicas[7] = SimpleNamespace(id=7, leader_tasks=tasks)
    streams.look_at(replica, node.now_ms)
    ((_, item),) = node.take_sent()
    node.respond("n1", item.stream, Reply(1))
    node.run()
    task.on_responses.assert_called_once_with([Reply(1)], node.now_ms)
    assert list(node.context.schedule.ready) == [7]

    task.grants = [(1, 50)]
    for _ in range(2):
        streams.look_at(replica, node.now_ms)
    assert node.take_sent() == [("n1", GrantItem(1, item.stream, 1, 50))]

    if end.startswith("replaced"):
        tasks.running = [Mock(operations=[], grants=[])]
    else:
        del node.core.replicas[7]
    if end == "replaced":
        streams.look_at(replica, node.now_ms)
    elif end == "replica stopped":
        streams.forget(7)
    else:
        streams.deliver(item.stream, [Reply(2)], node.now_ms)
    assert node.take_sent() == [("n1", CloseItem(item.stream))]

    streams.deliver(item.stream, [Reply(2)], node.now_ms)
    assert (task.on_responses.call_count, count_entries(streams)) == (1, len(node.core.replicas))
