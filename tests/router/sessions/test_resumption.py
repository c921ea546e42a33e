"""Tests for who can resume a gRPC session, and for how long."""

from __future__ import annotations

from cluster.foundation.session.identity import new_identity
from cluster.router.auth.identity import Caller
from cluster.router.limits import Limits
from cluster.router.sessions.resumption import ResumableSessions
from cluster.router.sessions.session import Dependencies, Session
from cluster.v1 import documents_pb2 as wire
from tests.router.echo_backend import EchoBackend
from tests.router.serving import eventually

ANN = Caller("ann@acme")


async def test_a_lost_session_waits_only_for_its_own_caller_and_only_for_the_grace_period() -> None:
    backend, resumable = EchoBackend(), ResumableSessions(grace_ms=1)
    first = wire.SessionRequest(open={"session": new_identity(1, b"0123456789"), "resumes": True})
    first.operations.add(id=1, document={"space": "text", "key": "a"}, watch={})
    session = Session(backend, Limits(), ANN, lambda: 1)
    session.open(first, Dependencies(), lambda: None, lambda _: None)
    session.take(first)
    resumable.keep(ANN, first.open, session, lambda: None)
    resumable.release(session, is_lost=True)
    assert backend.streams
    for other in (Caller("bob@acme"), ANN._replace(spaces=frozenset({"chat"})), ANN._replace(delegate="app@acme")):
        assert resumable.resume(other, first.open) is None
    await eventually(lambda: not backend.streams)
    assert resumable.resume(ANN, first.open) is None
