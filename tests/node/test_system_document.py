"""Tests for how a node retries its own commands while no leader responds, and what it reports when it gives up."""

from __future__ import annotations

import pytest

from cluster.errors import Applied, ClusterError, NotLeader, StaleRoute, Transferring, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.node import system_document
from cluster.node.system_document import send_until_answered


@pytest.mark.parametrize("later", [Unavailable, NotLeader])
@pytest.mark.parametrize("first", [Applied.NO, Applied.UNKNOWN])
async def test_a_command_that_was_once_in_flight_is_not_reported_as_not_applied(
    first: Applied, later: type[ClusterError], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every attempt counts, not only the last. Otherwise the client would repeat a command that has run."""
    monkeypatch.setattr(system_document, "PAUSE_MS_MIN", 0)
    monkeypatch.setattr(system_document, "IN_DOUBT_S", 0)
    errors = iter([Unavailable("the leader is gone", applied=first)])

    async def ask(operation: Operation, timeout_ms: float) -> Reply:
        return Reply(operation.id, failure=failure_of(next(errors, later("no leader yet"))))

    with pytest.raises(ClusterError, match="no leader yet") as raised:
        await send_until_answered(ask, Operation(1, Kind.REPAIR, "notes", "a", "ann@acme"))
    assert raised.value.applied is first


async def test_a_command_that_may_have_run_is_repeated_until_an_election_is_over(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only this node has the command's idempotency key."""
    monkeypatch.setattr(system_document, "PAUSE_MS_MIN", 0)
    election = [Unavailable("no leader yet")] * 2 * system_document.COMMAND_ATTEMPTS_MAX
    errors, keys = iter([Unavailable("the leader is gone", applied=Applied.UNKNOWN), *election]), set()

    async def ask(operation: Operation, timeout_ms: float) -> Reply:
        keys.add(operation.session)
        error = next(errors, None)
        return Reply(operation.id, payload=b"done") if error is None else Reply(operation.id, failure=failure_of(error))

    assert (await send_until_answered(ask, Operation(1, Kind.REPAIR, "notes", "a", "ann@acme"))).payload == b"done"
    assert len(keys) == 1


@pytest.mark.parametrize("refusal", [NotLeader, StaleRoute, Transferring])
async def test_a_command_that_found_no_leader_fails_so_that_clients_repeat_it(
    refusal: type[ClusterError], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(system_document, "PAUSE_MS_MIN", 0)

    async def ask(operation: Operation, timeout_ms: float) -> Reply:
        return Reply(operation.id, failure=failure_of(refusal("not here")))

    with pytest.raises(Unavailable, match="not here") as raised:
        await send_until_answered(ask, Operation(1, Kind.REPAIR, "notes", "a", "ann@acme"))
    assert raised.value.applied is Applied.NO


async def test_each_keyed_command_has_a_new_key_and_any_other_has_none() -> None:
    keys = []

    async def ask(operation: Operation, timeout_ms: float) -> Reply:
        keys.append(operation.session)
        return Reply(operation.id)

    operation = Operation(1, Kind.REPAIR, "notes", "a", "ann@acme")
    await send_until_answered(ask, operation, entropy=lambda size: b"first")
    await send_until_answered(ask, operation, entropy=lambda size: b"second")
    await send_until_answered(ask, operation, keyed=False)
    assert keys == [b"first", b"second", b""]
