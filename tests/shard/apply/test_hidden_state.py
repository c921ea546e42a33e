"""Checks that the manual's table of hidden state has a row for every hidden field, and runs the cells of those in the state."""

import ast
import re
import sys
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from cluster.documents.execution.foreign_state import adopt_state
from cluster.documents.execution.repairs import RepairOrder, WholeState
from cluster.documents.handlers.links import Update
from cluster.documents.http.requests import Request
from cluster.documents.http.webhooks import delivery_payload, webhook_sender
from cluster.documents.runtime import (
    ANSWER_CHANNEL,
    CONNECT_CHANNEL,
    HTTP_CHANNEL,
    LINK_CHANNEL,
    REPAIR_CHANNEL,
    UPGRADE_CHANNEL,
    Code,
    Invocation,
)
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims
from cluster.ids import DocumentId, Principal
from cluster.replay.shadow import PastCommand, shadow
from cluster.shard.apply import erasures, forks, repairs
from cluster.shard.apply.run import Run
from cluster.shard.model.document import DocumentCheckpoint, LiveDocument
from tests.documents.conftest import Stage, loaded

ROOT = Path(__file__).parents[3]
NOW_MS = 1_700_000_000_000
DOCUMENT = DocumentId("stage", "one")
ALICE = Principal("alice", "acme")

SOURCE = """
from datetime import timedelta
from moot import Blob, Command, Document, Identity, Maybe, Principal, Request, field, link, on, read

DAY = timedelta(days=1)

class Everything(Document):
    file: Blob | None = field.public(None)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent != "stranger"

    @read.export
    def shown(self) -> int:
        return 1

    other = link(shown, key=lambda self: "other")

    @on.link(other)
    def see(self, ctx: Command) -> None:
        pass

    @on.message
    def begin(self, ctx: Command, word: str) -> None:
        self.file = Blob(word.encode())
        ctx.after(DAY, self.ring)
        ctx.send(Everything.begin, "other", word)
        ctx.start(self.work)

    async def work(self, ctx: Command) -> None:
        await ctx.all(ctx.ask(ctx.sender, 1, int, within=DAY), ctx.ask(ctx.sender, 2, int, within=DAY))

    @on.alarm
    def ring(self, ctx: Command) -> None:
        pass

    @on.connect
    def come(self, ctx: Command) -> None:
        pass

    @on.webhook("hook")
    def hook(self, ctx: Command, request: Request) -> None:
        pass

    @on.identify
    def identified(self, ctx: Command, user: Identity) -> None:
        pass
"""


def read_table():
    """The cells by hidden field and column."""
    section = (ROOT / "docs/authoring/tools.md").read_text().partition("## Hidden state")[2].partition("\n## ")[0]
    header, _, *rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in section.splitlines() if line[:1] == "|"]
    return {name: dict(zip(header[2:], row[2:], strict=True)) for row in rows for name in re.findall(r"`(-?\w+)`", row[1])}


TABLE = read_table()
IN_STATE = {name: row for name, row in TABLE.items() if name.startswith("-")}
BOOKKEEPING = """
    format applied_through epoch index alive frozen code_hash state chain upgraded_index upgrade_failed forgets parting shown
    pack last_row healed aborted_ms imported erased_ms created_epoch lifetime ended_ms overdue_ms
"""
"""The fields of a checkpoint that describe a living document, or derive from its state."""


def declared_hidden_fields():
    """The names of the fields that Moot's own code declares."""
    for path in (ROOT / "cluster").rglob("*.py"):
        if not re.search(r"field_spec\(|FieldSpec\(", text := path.read_text()):
            continue
        module = ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
        __import__(module)
        for node in ast.walk(ast.parse(text)):
            match node:
                case ast.Call(ast.Name("field_spec" | "FieldSpec"), [ast.Constant(name), *_]):
                    yield name
                case ast.Call(ast.Name("field_spec" | "FieldSpec"), [ast.Name(constant), *_]) if constant.isupper():
                    yield getattr(sys.modules[module], constant)


def add_to_every_field(stage, word):
    def run(channel, payload, sender):
        stage.index += 1
        assert stage.instance.run(Invocation(channel, payload, sender, NOW_MS, bytes(32), stage.index)).code is Code.OK

    stage.answer("begin", word=word)
    ask = stage.instance.pending.open_asks(ALICE)[-1]
    stage.fire(ANSWER_CHANNEL, msgspec.json.encode({"ask": ask.id, "value": 1}), ALICE)
    stage.fire(CONNECT_CHANNEL, msgspec.json.encode({"connection": word}), ALICE)
    update = Update(
        next(iter(stage.instance.links.wanted)), 1, stage.index, present=True, value=msgspec.Raw(b"%d" % stage.index)
    )
    stage.fire(LINK_CHANNEL, msgspec.json.encode(update), ALICE)
    run(
        HTTP_CHANNEL,
        delivery_payload(Request("POST", "/-webhook/hook"), word),
        Principal.parse(webhook_sender("stage", "hook")),
    )
    run(IDENTIFY_CHANNEL, encode_claims("", [], NOW_MS, NOW_MS + 1_000), Principal(word, "acme"))


@pytest.fixture(scope="module")
def states():
    """The program, and an earlier and a current state of one document."""
    stage = Stage(SOURCE)
    stage.create()
    add_to_every_field(stage, "earlier")
    earlier = stage.instance.dump()
    add_to_every_field(stage, "current")
    return stage.program, earlier, stage.instance.dump()


def invocation(channel, payload=b"{}"):
    return Invocation(channel, payload, ALICE, NOW_MS, bytes(32), 100)


def restore(program, earlier, current):
    order = RepairOrder([], "test", state=WholeState(program.code_hash.hex(), earlier, (), alarms=True))
    payload = repairs.check_restore(DOCUMENT, msgspec.json.encode(order), program, NOW_MS)
    instance = program.load(DOCUMENT, current)
    instance.repair(invocation(REPAIR_CHANNEL, payload))
    return instance.dump()


def fork(program, earlier, current):
    return forks.check_state(program, DOCUMENT, earlier, NOW_MS, with_alarms=True)


def import_(program, earlier, current):
    return adopt_state(program, DOCUMENT, earlier)


def roll_back(program, earlier, current):
    instance, _ = loaded(f"{SOURCE}# the previous code\n").upgrade(DOCUMENT, current, program, invocation(UPGRADE_CHANNEL))
    return instance.dump()


def erase_history(program, earlier, current):
    live = LiveDocument(DOCUMENT)
    live.begin(program, program.load(DOCUMENT, current), program.code_hash, 1, 99)
    payload = msgspec.json.encode(erasures.EraseOrder("test", history=True))
    erasures.run(live, Run(None, ALICE, payload, NOW_MS, None, bytes(32), None))
    return live.instance.dump()


COLUMNS = {"Restore": restore, "Fork": fork, "Import": import_, "Rollback": roll_back, "`erase --history`": erase_history}


def content(state, name):
    """A hidden field without the positions, which an import resets."""
    value = msgspec.msgpack.decode(state)[name]
    for item in value.values() if name in ("-outbox", "-links") else ():
        del item["epoch"], item["index"]
    return value


def test_every_hidden_field_has_a_row(states):
    program, _, _ = states
    assert set(declared_hidden_fields()) == IN_STATE.keys() == {name for name in program.declaration.fields if name[0] == "-"}
    assert set(DocumentCheckpoint.__struct_fields__) - set(BOOKKEEPING.split()) == TABLE.keys() - IN_STATE.keys()
    assert all(row.keys() == COLUMNS.keys() for row in TABLE.values())


@pytest.mark.parametrize("column", COLUMNS)
def test_each_tool_does_what_the_table_says(states, column):
    _, earlier, current = states
    result = COLUMNS[column](*states)
    for name, row in IN_STATE.items():
        outcomes = {"Kept": content(current, name), "Copied": content(earlier, name), "Empty": {}}
        assert name == "-woken" or {} != outcomes["Kept"] != outcomes["Copied"] != {}, "the outcomes must be distinct"
        # The class has @on.identify, so it needs the option. test_restored_alarms.py covers the default.
        cell = "Copied" if "--with-alarms" in row[column] else row[column]
        assert content(result, name) == outcomes[cell], name


@pytest.fixture(scope="module")
def history():
    """The program, and the commands that fill every hidden field of one document."""
    kinds = {"": "create", ANSWER_CHANNEL: "answer", CONNECT_CHANNEL: "connect", LINK_CHANNEL: "link"}
    stage = Stage(SOURCE)
    commands = []

    def logged(apply):
        def apply_and_log(call):
            outcome = apply(call)
            given = (call.channel, call.payload, call.sender, call.now_ms, call.seed, 1, stage.index)
            commands.append(PastCommand(kinds.get(call.channel, "send"), *given, outcome.code.name, stage.program.code_hash))
            return outcome

        return apply_and_log

    real = stage.instance
    stage.instance = SimpleNamespace(
        run=logged(real.run), fire=logged(real.fire), expect=real.expect, pending=real.pending, links=real.links
    )
    stage.create()
    add_to_every_field(stage, "earlier")
    assert all(content(real.dump(), name) for name in IN_STATE)
    return stage.program, commands


@pytest.mark.parametrize(
    ("old", "new", "differences"),
    [
        ("return 1", "return 1 + 0", set()),
        ("ctx.after(DAY,", "ctx.after(2 * DAY,", {("effect", "pending alarms")}),
        ("Identity) -> None:\n        pass", "Identity) -> None:\n        1 / 0", {("outcome", "an identification")}),
    ],
    ids=["harmless", "later alarm", "claims denied"],
)
def test_a_deployment_check_reports_only_what_the_code_changes(history, old, new, differences):
    program, commands = history
    found = shadow(DOCUMENT, commands, {program.code_hash: program}, loaded(SOURCE.replace(old, new)))
    assert {(each.what, each.where) for each in found.differences} == differences
