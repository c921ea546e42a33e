"""Tests that flows, links and frozen documents survive a transfer, and that invalid pending work is refused."""

from __future__ import annotations

import io
import json
from functools import partial
from typing import Any

import pytest

from chaos.sim.admin_calls import call_admin
from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, FREEZE_AFTER_POISON
from cluster.simulate.node import SimulatedNode
from cluster.tools.transfer.calls import Problem, Report
from cluster.tools.transfer.export_file import verify
from cluster.tools.transfer.exporting import export_space
from cluster.tools.transfer.importing import import_export

BUNDLE = from_source("""
from datetime import timedelta
from moot import Command, Document, anyone, field, link, on, read

class Job(Document, on_missing="create"):
    gate = anyone
    done: int = field.public(0)
    seen: int = field.public(0)

    @read.export
    def shown(self) -> int:
        return self.done

    first = link(shown, key=lambda self: "a")

    @on.link(first)
    def see(self, ctx: Command) -> None:
        self.seen = self.first.value or 0

    @on.message
    def begin(self, ctx: Command, amount: int) -> None:
        ctx.start(self.work, amount)

    async def work(self, ctx: Command, amount: int) -> None:
        await ctx.sleep(timedelta(seconds=5))
        self.done += amount
""").encode()


class Cluster:
    """One node in memory, with the space `job`."""

    def __init__(self) -> None:
        self.node = SimulatedNode(1, 1_000_000, None)
        self.node.deploy("job", BUNDLE)
        self.admin = partial(call_admin, self.node.core, self.ask, None)
        self.problems: list[Problem] = []

    async def ask(self, operation: Operation, timeout_ms: float = 0) -> Reply:
        replies: list[Any] = []
        self.node.submit(self.node.open_stream(replies.extend), [operation], [])
        self.node.run()
        reply: Reply = replies[0]
        return reply

    async def begin(self, *keys: str) -> Cluster:
        for key in keys:
            await self.ask(Operation(1, Kind.SEND, "job", key, "ann@acme", "begin", b'{"amount":7}'))
        return self

    def wait(self, duration_ms: int) -> None:
        until_ms = self.node.now_ms + duration_ms
        while self.node.now_ms < until_ms:
            self.node.pass_time(until_ms)
            self.node.run()

    async def export(self) -> list[Any]:
        await export_space(self.admin, "job", out := io.BytesIO(), Report(self.problems.append), 1)
        return list(map(json.loads, out.getvalue().splitlines()))

    async def take(self, records: list[Any]) -> Cluster:
        text = io.StringIO("\n".join(map(json.dumps, records)))
        await import_export(self.admin, "job", text, verify(text), Report(self.problems.append))
        return self


async def test_flows_and_links_continue_in_a_cluster_with_lower_epochs() -> None:
    records = await (await Cluster().begin("a", "b")).export()
    next(iter(records[2]["state"]["-links"].values()))["epoch"] = 1_000_001
    target = await Cluster().take(records)
    target.wait(10_000)
    assert [(each["state"]["done"], each["state"]["seen"]) for each in (await target.export())[1:3]] == [(7, 7)] * 2


async def test_a_frozen_document_stays_frozen_and_a_diverged_one_is_named() -> None:
    source = await Cluster().begin("a", "b")
    core = source.node.core
    for key, why in (("a", FREEZE_AFTER_POISON), ("b", FREEZE_AFTER_DIVERGENCE)):
        core.replicas[core.routing.shard_of("job", key)].cache.get("job", key).frozen = why
    target = await Cluster().take(await source.export())
    assert [each.key for each in (*source.problems, *target.problems)] == ["b", "b"]
    assert (await target.export())[1]["frozen"]


@pytest.mark.parametrize(
    "change", [{"due": -1}, {"due": "soon"}, {"every": 1}, {"arguments": {"$utf8": "["}}, {"arguments": {"$what": 1}}]
)
async def test_an_invalid_alarm_refuses_only_its_document(change: dict[str, Any]) -> None:
    records = await (await Cluster().begin("a", "b")).export()
    next(iter(records[1]["state"]["-alarms"].values())).update(change)
    (problem,) = (await Cluster().take(records)).problems
    assert (problem.line, problem.key) == (2, "a")
    assert problem.cause.startswith("invalid state")
