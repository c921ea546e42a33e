"""What a node says of a command of its own that it has given up."""

from __future__ import annotations

import pytest

from cluster.errors import Applied, ClusterError, NotLeader, Unavailable
from cluster.node import system_document
from cluster.node.system_document import send_until_answered
from cluster.session.failures import failure_of
from cluster.session.operations import Kind, Operation, Reply


@pytest.mark.parametrize("later", [Unavailable, NotLeader])
@pytest.mark.parametrize("first", [Applied.NO, Applied.UNKNOWN])
async def test_a_command_that_was_on_its_way_once_is_not_said_to_have_changed_nothing(
    first: Applied, later: type[ClusterError], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the last attempt counted. So clients repeated a payment, a rollback or a repair, and it ran twice."""
    monkeypatch.setattr(system_document, "PAUSE_MS_MIN", 0)
    errors = iter([Unavailable("the leader is gone", applied=first)])

    async def ask(operation: Operation, timeout_ms: float) -> Reply:
        return Reply(operation.id, failure=failure_of(next(errors, later("no leader yet"))))

    with pytest.raises(ClusterError, match="no leader yet") as raised:
        await send_until_answered(ask, Operation(1, Kind.REPAIR, "notes", "a", "ann@acme"))
    assert raised.value.applied is first
