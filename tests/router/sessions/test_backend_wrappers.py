"""Tests for the exact rules of the layers between a gateway and its node: retries and rate limits."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from cluster.foundation.guests import guest_of
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.router.limits import Limits
from cluster.router.sessions import fairness
from cluster.router.sessions.unary import UnaryCalls
from tests.router.auth.guest_token import TOKEN
from tests.router.scripted import Backend, advance, expect_after
from tests.router.sessions.askers import Asker, Clock

BUSY = Failure("UNAVAILABLE", "", True, "no")


def build(kind=Kind.READ, payload=b""):
    return Operation(0, kind, "text", "a", "ann@acme", payload=payload)


def connect(**limits):
    backend = Backend()
    return backend, UnaryCalls(backend, Limits(**limits), SimpleNamespace(random=lambda: 0.5))


async def test_the_backoff_doubles_up_to_a_limit_and_respects_the_hint_of_the_node():
    backend, calls = connect()
    task = asyncio.ensure_future(calls.run(build(), None, parent="trace"))
    await advance()
    for number, (hint, wait) in enumerate([(0, 5), (0, 10), (33, 33), (0, 40), (0, 80), (0, 160), (0, 320), (0, 500)], 1):
        backend.deliver(Reply(number, failure=Failure("UNAVAILABLE", "", True, "no", hint)))
        await expect_after(wait, lambda number=number: len(backend.seen) > number)

    backend.deliver(Reply(1, failure=BUSY), Reply(9), Reply(9, failure=BUSY))
    assert await task == Reply(9), "late and duplicate replies are ignored"
    assert backend.parents == dict.fromkeys(range(1, 10), "trace")


@pytest.mark.parametrize("limits", [{"unary_open_max": 2}, {"unary_bytes_max": 4}])
async def test_the_fast_path_is_bounded_until_its_attempts_end(limits):
    (backend, calls), replies = connect(unary_timeout_ms=100, **limits), []
    await advance()
    for end in (lambda: backend.deliver(Reply(1), Reply(2)), lambda: None, calls.close):
        assert [calls.start(build(payload=b"12"), None, replies.append) for _ in range(3)] == [True, True, False]
        end()
        await advance(50)
        await advance(50)

    reasons = [each.failure and each.failure.reason for each in replies]
    assert reasons == [None, None, "UNAVAILABLE", "UNAVAILABLE", "OUTCOME_UNKNOWN", "OUTCOME_UNKNOWN"]
    assert not calls.start(build(), None, replies.append)


@pytest.mark.parametrize(("who", "weight"), [("ann@acme", 1), (guest_of(TOKEN), fairness.GUEST_WEIGHT)])
@pytest.mark.parametrize("resource", ["operations", "bytes"])
def test_a_principal_may_run_exactly_one_second_ahead_of_its_rate(caplog, resource, who, weight):
    bound, clock, backend = f"principal_{resource}_per_second", Clock(), Backend()
    asker = Asker(fairness.FairBackend(backend, Limits(**{bound: 8 * weight}), clock), who)
    for _ in range(2):
        assert asker.send(8, payload=b"1") == asker.send(2, payload=b"1") == []
        for _ in range(2):
            (refused,) = asker.send(1)
            assert (refused.failure.retry_after_ms, refused.failure.details) == (251, {"bound": bound, "limit": "8"})
        clock.now += fairness.LOGGED_EVERY_S

    assert (len(backend.seen), len(caplog.records)) == (20, 2)


def test_only_idle_principals_are_forgotten(monkeypatch):
    monkeypatch.setattr(fairness, "KNOWN_MIN", 4)
    clock = Clock()
    fair = fairness.FairBackend(Backend(), Limits(principal_operations_per_second=8, principal_bytes_per_second=8), clock)
    Asker(fair, "streaming")
    fair.charge("calling", fair.use_of("calling"), 9, 0)
    fair.charge("uploading", fair.use_of("uploading"), 0, 9)
    uses = {name: fair.use_of(name) for name in ("streaming", "calling", "uploading", "idle")}

    fair.use_of("new")
    assert [name for name, use in uses.items() if fair.use_of(name) is not use] == ["idle"]
    assert fair.streams == {"streaming": 1}
