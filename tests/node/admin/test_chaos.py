"""Tests that a node injects only the faults that its operators allow."""

from __future__ import annotations

import asyncio
import sys
import time
from types import SimpleNamespace

import pytest

from cluster.errors import InvalidRequest
from cluster.node.admin import chaos
from cluster.node.transport.delayed_links import DelayedLinks


async def cause(
    allowed: str, fault: str, duration_ms: int = 0, *, peers: tuple[str, ...] = (), delay_ms: int = 0
) -> DelayedLinks:
    """Returns what n1 holds back."""
    nodes = [SimpleNamespace(node=name) for name in ("n1", "n2", "n3")]
    context = SimpleNamespace(chaos=allowed, core=SimpleNamespace(node="n1"), nodes=lambda: nodes, delayed_links=DelayedLinks())
    request = {"fault": fault, "duration_ms": duration_ms, "peers": peers, "delay_ms": delay_ms}
    await chaos.cause_fault(context, request, "olga@staff")
    return context.delayed_links


@pytest.mark.parametrize(
    ("allowed", "fault"),
    [
        ("off", chaos.CUT),
        ("off", chaos.PAUSE),
        ("off", chaos.KILL),
        ("network", chaos.PAUSE),
        ("pause", chaos.KILL),
        ("kill", "NODE_FAULT_UNSPECIFIED"),
    ],
)
async def test_a_disallowed_fault_is_not_injected(allowed: str, fault: str) -> None:
    with pytest.raises(InvalidRequest, match=f"its setting `chaos`, intended for staging clusters, is {allowed}"):
        await cause(allowed, fault, 1000)


async def test_fault_duration_is_bounded() -> None:
    await cause("pause", chaos.PAUSE)
    with pytest.raises(InvalidRequest, match="at most 30000 ms"):
        await cause("pause", chaos.PAUSE, 30_001)


async def test_a_link_fails_only_to_the_peers_that_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chaos, "ANSWER_S", 0)
    with pytest.raises(InvalidRequest, match="cut requires at least one peer"):
        await cause("network", chaos.CUT, 1000)
    with pytest.raises(InvalidRequest, match="there is no node n4"):
        await cause("network", chaos.CUT, 1000, peers=("n2", "n4"))
    cut = await cause("network", chaos.CUT, 20_000, peers=("n2",))
    late = await cause("kill", chaos.DELAY, 20_000, peers=("n2",), delay_ms=5_000)
    await asyncio.sleep(0.01)  # both were due before
    now_s = asyncio.get_running_loop().time()
    assert 10 < cut.leaves_s("n2", now_s) - now_s <= 20
    assert late.leaves_s("n2", now_s) - now_s == pytest.approx(5)
    assert cut.leaves_s("n3", now_s) == late.leaves_s("n3", now_s) == now_s


async def test_a_node_pauses_after_it_responds(monkeypatch: pytest.MonkeyPatch) -> None:
    slept: asyncio.Future[float] = asyncio.get_running_loop().create_future()
    monkeypatch.setattr(time, "sleep", slept.set_result)
    await cause("pause", chaos.PAUSE, 1500)
    assert not slept.done()
    assert await slept == 1.5


async def test_a_node_that_crashes_starts_again_with_the_same_command(monkeypatch: pytest.MonkeyPatch) -> None:
    became: asyncio.Future[list[str]] = asyncio.get_running_loop().create_future()
    monkeypatch.setattr(chaos.os, "execv", lambda path, command: became.set_result(command))
    monkeypatch.setattr(sys, "orig_argv", ["python3", "/opt/bin/moot", "node", "start", "--config", "n1.toml"])
    await cause("kill", chaos.KILL, 1500)
    command = await became
    assert command[0] == sys.executable
    assert command[3:] == ["1.5", sys.executable, "/opt/bin/moot", "node", "start", "--config", "n1.toml"]
