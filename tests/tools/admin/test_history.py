"""Tests for reading a document's history from a node with pagination."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cluster.client.connection.channel import RESPONSE_BYTES_MAX
from cluster.documents.runtime import Settings
from cluster.errors import HistoryTrimmed, TooLarge, Unavailable
from cluster.foundation.http2.limits import Http2Limits
from cluster.ids import DocumentId, Position
from cluster.node.core.peers.lanes import FRAME_BYTES_MAX
from cluster.tools.admin.history import PAGE, PAGE_MAX, SMALL_PAGE_BYTES, read_end, read_history

LOBBY = DocumentId("chat", "lobby")
KEPT = {1: range(3, 8), 2: range(8, 2000)}
"""The indexes that the node has of each epoch."""


async def node(method: str, *, epoch: int, from_index: int, limit: int, **_: object) -> Any:
    """Answers like AdminService.ReadHistory."""
    kept = KEPT[epoch or 2]
    if 0 < from_index < kept[0]:
        raise HistoryTrimmed("older than what is kept")
    start = from_index or kept[0]
    places = [Position(epoch or 2, index) for index in kept if start <= index < start + limit]
    commands = [SimpleNamespace(position=place) for place in places]
    position = Position(2, KEPT[2][-1])
    return SimpleNamespace(
        commands=commands, earliest_index=kept[0], position=position, epochs=list(KEPT), ByteSize=lambda: 100 * len(commands)
    )


def test_a_page_of_the_largest_commands_fits_into_one_answer() -> None:
    largest = Settings().payload_bytes_max + Settings().answer_bytes_max
    assert PAGE * largest < min(RESPONSE_BYTES_MAX, Http2Limits().unsent_bytes_max, FRAME_BYTES_MAX)


@pytest.mark.parametrize(
    ("epoch", "count", "indexes"),
    [
        (0, 2, [1998, 1999]),
        (2, PAGE + 1, [*range(1999 - PAGE, 2000)]),
        (0, 5000, [*KEPT[2]]),
        (1, 2, [6, 7]),
        (1, 9, [*KEPT[1]]),
    ],
)
async def test_the_last_commands_of_an_epoch_are_read(epoch: int, count: int, indexes: list[int]) -> None:
    commands, _ = await read_end(node, LOBBY, epoch, count)
    assert [each.position.index for each in commands] == indexes


async def test_a_page_is_halved_until_it_fits() -> None:
    async def ask(method: str, **fields: Any) -> Any:
        if fields["limit"] > 2:
            raise TooLarge("these commands do not fit into one response")
        return await node(method, **fields)

    commands, _ = await read_history(ask, LOBBY, 1, 0, 0)
    assert [each.position.index for each in commands] == [*KEPT[1]]


async def test_pages_are_long_until_commands_are_large() -> None:
    """From index 1000 on they are large: the node ends the connection instead of sending more than PAGE of them."""
    pages: list[int] = []

    async def ask(method: str, **fields: Any) -> Any:
        answer = await node(method, **fields)
        if answer.commands[-1].position.index >= 1000:
            if fields["limit"] > PAGE:
                raise Unavailable("the connection ended")
            answer.ByteSize = lambda: SMALL_PAGE_BYTES
        pages.append(len(answer.commands))
        return answer

    commands, _ = await read_history(ask, LOBBY, 2, 0, 0)
    assert [each.position.index for each in commands] == [*KEPT[2]]
    assert pages == [PAGE, PAGE_MAX, *[PAGE] * 28, 42]
