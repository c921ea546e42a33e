"""Tests that the privacy matrix calls every kind of typed gRPC method, and notices a leak through each."""

from __future__ import annotations

import pytest

from chaos.privacy.classes import OWNER, VIEWER
from chaos.privacy.matrix import Matrix
from chaos.privacy.typed_gateway import TypedGateway
from chaos.privacy.typed_probes import PROBES, TypedClient, channel_of
from cluster.router.grpc.typed.methods import MethodKind

LEAKS = {
    MethodKind.READ: "field/field policy/plain/read",
    MethodKind.WATCH: "field/field policy/plain/read",
    MethodKind.SEND: "field/field policy/plain/answer",
    MethodKind.ASKS: "field/field policy/plain/ask",
    MethodKind.WORK: "field/field policy/plain/ask",
    MethodKind.FEED: "field/field policy/plain/aggregate",
    MethodKind.FIND: "field/field policy/plain/aggregate",
    MethodKind.AGGREGATE: "field/field policy/plain/aggregate",
    MethodKind.WATCH_QUERY: "field/field policy/plain/aggregate",
    MethodKind.DOWNLOAD: "file/field policy/plain/read",
}
"""A class in which the owner's response has the secret."""
WITHOUT_SECRETS = {
    MethodKind.CREATE,
    MethodKind.DELETE,
    MethodKind.IDENTIFY,
    MethodKind.LIST,
    MethodKind.UPLOAD,
    MethodKind.ANSWER,
    MethodKind.REFUSE,
}
"""Their responses have no secret even for the owner."""


def run(shape: str) -> Matrix:
    matrix = Matrix(1)
    matrix.run_named(f"{shape}/hidden write/live")
    return matrix


def test_every_kind_of_method_has_a_probe_and_a_control() -> None:
    assert PROBES.keys() == LEAKS.keys() | WITHOUT_SECRETS == set(MethodKind)


@pytest.mark.slow
def test_the_viewer_reaches_every_kind_of_method_and_learns_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    called, served, original = set(), set(), TypedClient.call

    async def call(client, target, **fields):
        responses = await original(client, target, **fields)
        if client.who == VIEWER:
            (served if responses else called).add(target.rpc.kind)
        return responses

    monkeypatch.setattr(TypedClient, "call", call)
    for shape in ("file/record policy/plain/aggregate", "field/record policy/plain/ask", "field/field policy/plain/identify"):
        assert run(shape).failures == []
    assert called | served == set(MethodKind)
    assert served >= {MethodKind.LIST, MethodKind.UPLOAD, MethodKind.ANSWER, MethodKind.REFUSE}


@pytest.mark.extended
@pytest.mark.parametrize("kind", LEAKS, ids=lambda kind: kind.name)
def test_a_method_that_mistakes_the_viewer_for_the_owner_is_noticed(kind: MethodKind, monkeypatch: pytest.MonkeyPatch) -> None:
    probe, original = PROBES[kind], TypedGateway.call

    async def as_owner(client, target):
        with monkeypatch.context() as patch:
            patch.setattr(
                TypedGateway, "call", lambda gateway, who, *rest, **options: original(gateway, OWNER, *rest, **options)
            )
            await probe(client, target)

    monkeypatch.setitem(PROBES, kind, as_owner)
    (failure,) = run(LEAKS[kind]).failures
    assert failure.checker == "noninterference"
    assert channel_of(kind) in failure.report
