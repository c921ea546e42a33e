"""What a document had while its gate was closed to somebody is in no patch that this viewer gets later."""

from __future__ import annotations

import pytest

from cluster.ids import DocumentId, NodeId, Principal
from cluster.shard.messages.turn import Turn
from cluster.shard.model.document import LiveDocument
from cluster.shard.reads.fanout import Fanout
from tests.documents.conftest import Stage

SOURCE = """
from moot import Command, Document, Principal, field, on, read

class Stage(Document):
    open: bool = field.private(True)
    lines: list[str] = field.public()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent == "alice" or self.open

    @on.message
    def confer(self, ctx: Command, text: str) -> None:
        self.open = False
        self.lines.append(text)

    @on.message
    def reopen(self, ctx: Command) -> None:
        self.lines.pop()
        self.open = True
"""
BOB, STREAM = Principal("bob", "acme"), (NodeId("n1"), 1)


@pytest.mark.parametrize("resumes", [True, False], ids=["it resumes", "it had no credit"])
def test_a_viewer_who_was_behind_gets_nothing_that_was_there_while_the_gate_was_closed(resumes: bool) -> None:
    """The patch added the line and removed it again."""
    stage, live, fanout, turn = Stage(SOURCE), LiveDocument(DocumentId("stage", "one")), Fanout(), Turn()
    stage.create()
    live.program, live.instance, live.epoch, live.index = stage.program, stage.instance, 1, 1
    if not resumes:
        fanout.open(live, STREAM, 1, BOB, None, 1, Turn())
    for channel, arguments in (("confer", {"text": "secret"}), ("reopen", {})):
        live.index += 1
        live.push_change(stage.run(channel, **arguments), 1 << 20)
        fanout.changed(live)
        fanout.flush(Turn())
    if resumes:
        fanout.open(live, STREAM, 1, BOB, (1, 1), 0, turn)
    else:
        fanout.grant(STREAM, 1, 1 << 20, turn)
    (delta,) = turn.deltas[STREAM]
    assert b"secret" not in delta.body
