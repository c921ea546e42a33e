"""Tests for dialing hosts that have several addresses, some of which do not respond."""

from __future__ import annotations

import asyncio

import pytest

from cluster.node.transport import dialling
from cluster.node.transport.dialling import dial

SILENT, REFUSES, UNREACHABLE, ANSWERS = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


async def connect(host: str, port: int) -> str:
    """Stands for a network: nothing is dialled."""
    if host == SILENT:
        await asyncio.Event().wait()
    if host == REFUSES:
        raise ConnectionRefusedError(host)
    if host == UNREACHABLE:
        raise OSError(host)
    return f"{host}:{port}"


@pytest.fixture
def known(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The addresses of every host."""
    hosts: list[str] = []

    async def addresses_of(host: str, port: int) -> list[tuple[str, int]]:
        return [(each, port) for each in hosts]

    monkeypatch.setattr(dialling, "addresses_of", addresses_of)
    return hosts


@pytest.mark.parametrize("before", [[SILENT], [REFUSES, SILENT, UNREACHABLE]])
async def test_addresses_that_do_not_answer_leave_time_for_the_next_one(known: list[str], before: list[str]) -> None:
    known += [*before, ANSWERS]
    timeout_ms = 1_000
    async with asyncio.timeout(timeout_ms / 1000):
        assert await dial("n2.example", 7401, timeout_ms, connect) == f"{ANSWERS}:7401"


@pytest.mark.parametrize(
    ("hosts", "failure"),
    [
        ([REFUSES, REFUSES], ConnectionRefusedError),
        ([REFUSES, SILENT], TimeoutError),
        ([SILENT, REFUSES], TimeoutError),
        ([UNREACHABLE, REFUSES], OSError),
    ],
)
async def test_a_host_refuses_only_if_all_of_its_addresses_do(
    known: list[str], hosts: list[str], failure: type[OSError]
) -> None:
    """A refusal says that the process of a peer is gone."""
    known += hosts
    with pytest.raises(failure) as found:
        await dial("n2.example", 7401, 50, connect)
    assert type(found.value) is failure
