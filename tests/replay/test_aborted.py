"""Tests that an aborted command is never executed again: in a replay, in a shadow run, or after its document is thawed."""

import pytest

from cluster.cli.space.check import _shadow_histories
from cluster.documents.deploy.bundle import from_path
from cluster.documents.runaways import Runaway
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.node.core.replicas import aborts
from cluster.replay.verify import replay
from cluster.shard.apply.aborts import ABORTS_TO_FREEZE
from cluster.shard.faults.halted import isolating_entry
from cluster.shard.model.entries import CommandKind
from cluster.simulate.node import SimulatedNode

BELL = DocumentId("bell", "one")
SOURCE = """
from datetime import timedelta
from moot import Command, Document, anyone, field, on

class Bell(Document, on_missing="create"):
    gate = anyone
    rung: int = field.public(0)

    @on.message
    def strike(self, ctx: Command) -> None:
        self.rung += {step}

    @on.message
    def wind(self, ctx: Command) -> None:
        ctx.after(timedelta(seconds=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.rung += {step}
"""


class Node:
    """A node with one document. runs_away: whether the guard interrupts a command."""

    def __init__(self, folder):
        self.path = folder / "bell.py"
        self.runs_away = lambda command: False
        self.node = SimulatedNode(1, 1_800_000_000_000, None)
        self.node.on_command = self._guard
        self.first = self.deploy(1)

    def _guard(self, command):
        if self.runs_away(command):
            raise Runaway("time", "bell.py:11", "while True:")

    def bundle(self, step):
        self.path.write_text(SOURCE.format(step=step))
        return from_path(self.path).encode()

    def deploy(self, step):
        self.node.deploy(BELL.space, self.bundle(step))
        return self.node.core.metadata.space(BELL.space).code_hash

    def send(self, channel):
        stream = self.node.open_stream(lambda events: None)
        self.node.submit(stream, [Operation(1, Kind.SEND, *BELL, "ann@acme", channel, b"{}")], [])
        self.wait()

    def wait(self):
        until_ms = self.node.now_ms + 3_000
        while self.node.now_ms < until_ms:
            self.node.run()
            self.node.pass_time(until_ms)

    def thaw(self):
        self.node.operator(Kind.REPAIR, BELL, "ops@local", {"patch": [], "reason": "fixed", "expect": None, "thaw": True})
        self.wait()

    def commands(self):
        return [(row["kind"], row["code"]) for row in self.node.history(BELL)["commands"]]


@pytest.mark.parametrize("raises_epoch", [False, True])
def test_a_history_with_an_abort_verifies(tmp_path, monkeypatch, raises_epoch):
    monkeypatch.setattr(
        aborts, "isolating_entry", lambda *given, unsafe, abort: isolating_entry(*given, unsafe=raises_epoch, abort=abort)
    )
    bell = Node(tmp_path)
    bell.send("strike")
    bell.runs_away = lambda command: True
    bell.send("strike")
    bell.runs_away = lambda command: False
    bell.send("strike")
    history = bell.node.history(BELL)
    assert (history["position"]["epoch"] > 1) == raises_epoch
    verdict = replay(history)
    assert (verdict.commands, verdict.differences, verdict.chain) == (4, [], "verified")
    assert [each.error_id for each in verdict.failures] == [each.error_id for each in bell.node.failures]
    (found,), _ = _shadow_histories([history], bell.bundle(10))
    assert [(each.what, each.before, each.after) for each in found.differences] == [("effect", "2", "20")]


def test_a_thawed_document_gets_the_fixed_code_before_its_alarm_fires_again(tmp_path):
    bell = Node(tmp_path)
    bell.runs_away = lambda command: command.kind == CommandKind.ALARM and bell.node.document(BELL).code_hash == bell.first
    bell.send("wind")
    assert bell.commands()[2:] == [("alarm", "BUDGET")] * ABORTS_TO_FREEZE
    bell.deploy(10)
    bell.thaw()
    assert bell.commands()[-3:] == [("repair", "OK"), ("upgrade", "OK"), ("alarm", "OK")]
    assert replay(bell.node.history(BELL)).chain == "verified"


def test_a_document_skips_a_deployment_whose_upgrade_was_aborted(tmp_path):
    bell = Node(tmp_path)
    bell.send("strike")
    second = bell.deploy(10)
    bell.runs_away = lambda command: command.kind == CommandKind.UPGRADE and command.code_hash == second
    bell.send("strike")
    third = bell.deploy(100)
    bell.send("strike")
    assert [code for kind, code in bell.commands() if kind == "upgrade"] == ["BUDGET", "OK"]
    assert bell.node.document(BELL).code_hash == third
