"""Tests that code of every bundle format can go up to the limits that were documented for it, as stored histories may have.

The numbers are copied from the released manuals. Never lower one: a stricter limit needs a new bundle format.
"""

import json

import pytest

from cluster.documents.declaration.aggregates import AGGREGATES_MAX, MEASURES_MAX
from cluster.documents.declaration.links import LINKS_MAX
from cluster.documents.declaration.presence import PRESENCE_BYTES_MAX
from cluster.documents.declaration.routes import ROUTES_MAX
from cluster.documents.deploy import bundle
from cluster.documents.deploy.checks.lint import MEMBERS_MAX
from cluster.documents.execution.upgrades import ROW_STEPS
from cluster.documents.handlers.events import EVENTS_BYTES_MAX
from cluster.documents.handlers.flow_calls import FLOWS_MAX, VARIABLES_BYTES_MAX
from cluster.documents.handlers.links import KEYS_MAX, KEYS_STEPS_MAX
from cluster.documents.meter import PRINTED_CHARACTERS_MAX
from cluster.documents.runtime import READ_BYTES_MAX, Code, Settings
from cluster.documents.state.node import DEPTH_MAX
from cluster.documents.views.arguments import ARGUMENTS_BYTES_MAX
from cluster.documents.views.budget import FIELD_STEPS_MAX, FIELD_STEPS_PER_ROW
from cluster.documents.views.exports import COUNTED_BYTES_MAX, EXPORT_BYTES_MAX, EXPORT_STEPS_MAX
from cluster.documents.wasm.packing import MODULE_BYTES_MAX
from cluster.ids import KEY_BYTES_MAX, Principal
from cluster.shard.reads.presence import PRESENT_MAX, TOTAL_BYTES_MAX
from tests.documents.conftest import Stage, loaded

KIB, MIB = 1 << 10, 1 << 20
FORMATS = {"0.1": 1, "0.2": 2, "0.3": 3, "0.4": 4, "0.5": 5, "0.6": 6, "0.7": 7, "0.8": 8, "0.9": 9}
"""The bundle format of each release."""
SOURCE = """
from datetime import timedelta
from cluster import Blob, Command, Document, Event, Maybe, Principal, Record, Table, anyone, field, on, read

class Row(Record):
    number: int

class Rang(Event):
    number: int

def nest(depth: int) -> None:
    if depth > 1:
        nest(depth - 1)

class Stage(Document):
    gate = anyone
    number: int = field.private(0)
    text: str = field.private("")
    files: list[Blob] = field.private()

    @read.policy
    def may_see(self, row: Row, who: Principal) -> bool:
        "12345678" * self.number  # one step for each copy
        return True

    rows: Table[Row] = field.visible(may_see, key="number")

    @on.alarm
    def ring(self, ctx: Command) -> None:
        pass

    @on.answer
    def told(self, ctx: Command, answer: Maybe[str]) -> None:
        pass

    @on.message
    def go(self, ctx: Command, n: int) -> str:
        {body}
        return ""
"""


def stage_of(format, body):
    stage = Stage(SOURCE.format(body=body), format=format)
    assert stage.create().code is Code.OK
    return stage


def runs(body):
    """A check that a handler succeeds with the limit as `n`."""
    return lambda format, limit: stage_of(format, body).answer("go", n=limit)


def deploys(members):
    """A check that a class loads with the members that a function generates for the limit."""
    head = "from cluster import Command, Document, anyone, on\nclass Stage(Document):\n    gate = anyone\n"
    return lambda format, limit: loaded(head + "".join(f"    {line}\n" for line in members(limit)), format=format)


def enforced_by(value):
    """A check of the constant or default that enforces a limit for all formats."""

    def check(format, limit):
        assert value >= limit

    return check


def command_steps(format, limit):
    stage = stage_of(format, "'12345678' * n")
    outcome = stage.run("go", n=limit - stage.run("go", n=0).steps)
    assert (outcome.code, outcome.steps) == (Code.OK, limit)


def row_policy_steps(format, limit):
    """Every row uses the whole limit, and together they exceed the total of a field that release 0.4 introduced."""
    rows = 250
    stage = stage_of(format, f"self.number = n; [self.rows.put(Row(number)) for number in range({rows})]")
    stage.answer("go", n=0)
    stage.view()
    stage.answer("go", n=limit - stage.instance.steps_read() // rows)
    while not stage.instance.prepare(Principal("alice", "acme")):
        pass
    assert (len(stage.view().get("rows", ())), stage.instance.steps_read()) == (rows, rows * limit)


def message_bytes(format, limit):
    program = loaded(SOURCE.format(body="pass").replace("n: int", "n: str"), format=format)
    program.check_sent("go", json.dumps({"n": "a" * (limit - len('{"n":""}'))}, separators=(",", ":")).encode())


def handler(name, parameters=""):
    return ["@on.message", f"def {name}(self, ctx: Command, {parameters}) -> None: pass"]


ASK = "[ctx.ask(ctx.sender, Row(1), self.told, timedelta(1)) for _ in range(n)]"
DEFAULTS = Settings()
LIMITS = {
    # The name of the limit: the first release that documented it, its value, and its check.
    "open asks": ("0.1", 256, runs(ASK)),
    "alarms": ("0.1", 1_024, runs("[ctx.after(timedelta(1), self.ring) for _ in range(n)]")),
    "events of a command": ("0.1", 32, runs("[ctx.emit(Rang(1)) for _ in range(n)]")),
    "bytes of the events of a command": ("0.1", 16 * KIB, enforced_by(EVENTS_BYTES_MAX)),
    "bytes of a presence value": ("0.1", 256, enforced_by(PRESENCE_BYTES_MAX)),
    "presence values": ("0.1", 1_024, enforced_by(PRESENT_MAX)),
    "bytes of all presence values": ("0.1", 1_024 * 256, enforced_by(TOTAL_BYTES_MAX)),
    "connections": ("0.1", 1_024, enforced_by(DEFAULTS.connections_max)),
    "retained splices": ("0.1", 1_024, enforced_by(DEFAULTS.splices_retained_max)),
    "bytes of a Blob": ("0.1", 256 * KIB, runs("self.files.append(Blob(b'a' * n, 'text/plain'))")),
    "characters of a handler's name": ("0.1", 63, deploys(lambda limit: handler("a" * limit))),
    "bytes of a bundle": ("0.1", 8 * MIB, enforced_by(bundle.BUNDLE_BYTES_MAX)),
    "bytes of a file in a bundle": ("0.1", MIB, enforced_by(bundle.FILE_BYTES_MAX)),
    "steps of a command": ("0.2", 1_000_000, command_steps),
    "call depth": ("0.2", 64, runs("nest(n - 1)")),
    "bytes of the state": ("0.2", 8 * MIB, enforced_by(DEFAULTS.state_bytes_max)),
    "bytes of a result or request": ("0.2", 256 * KIB, runs("return 'a' * (n - 2)")),
    "bytes of a message": ("0.2", MIB, message_bytes),
    "bytes of the outbox": ("0.2", MIB, enforced_by(DEFAULTS.outbox_bytes_max)),
    "printed characters": ("0.2", 16_384, enforced_by(PRINTED_CHARACTERS_MAX)),
    "steps of a policy for one row": ("0.2", 10_000, row_policy_steps),
    "steps of an export": ("0.2", 50_000, enforced_by(EXPORT_STEPS_MAX)),
    "bytes of an export": ("0.2", 64 * KIB, enforced_by(EXPORT_BYTES_MAX)),
    "bytes of an export in an aggregate": ("0.2", 4 * KIB, enforced_by(COUNTED_BYTES_MAX)),
    "steps of a link's key": ("0.2", 10_000, enforced_by(KEYS_STEPS_MAX)),
    "documents of a link": ("0.2", 256, enforced_by(KEYS_MAX)),
    "links": ("0.2", 16, enforced_by(LINKS_MAX)),
    "aggregates": ("0.2", 16, enforced_by(AGGREGATES_MAX)),
    "measures of an aggregate": ("0.2", 32, enforced_by(MEASURES_MAX)),
    "HTTP handlers": ("0.2", 256, enforced_by(ROUTES_MAX)),
    "parameters of a message": ("0.2", 64, deploys(lambda limit: handler("go", ", ".join(f"p{n}: int" for n in range(limit))))),
    "bytes of view arguments": ("0.2", 4 * KIB, enforced_by(ARGUMENTS_BYTES_MAX)),
    "steps of an upgrade per record": ("0.2", 1_000, enforced_by(ROW_STEPS)),
    "bytes of a key": ("0.2", 512, enforced_by(KEY_BYTES_MAX)),
    "bits of an int": ("0.2", 64, runs("self.number = 2 ** (n - 1) - 1; self.number = -(2 ** (n - 1))")),
    "nesting of values": ("0.2", 32, enforced_by(min(DEPTH_MAX, DEFAULTS.payload_depth_max))),
    "files of a bundle": ("0.2", 1_000, enforced_by(bundle.FILES_MAX)),
    "bytes of a WebAssembly module": ("0.2", 32 * MIB, enforced_by(MODULE_BYTES_MAX)),
    "bytes of open asks": ("0.3", 4 * MIB, enforced_by(DEFAULTS.asks_bytes_max)),
    "bytes that TypeScript reads at once": ("0.3", MIB, enforced_by(READ_BYTES_MAX)),
    "waiting flows": ("0.3", 1_024, enforced_by(FLOWS_MAX)),
    "bytes of a flow's variables": ("0.3", 64 * KIB, enforced_by(VARIABLES_BYTES_MAX)),
    "fields and functions": ("0.3", 1_000, enforced_by(MEMBERS_MAX)),
    "steps of all policies of a field": ("0.4", 2_000_000, enforced_by(FIELD_STEPS_MAX)),
    "steps added to that total per record": ("0.4", 100, enforced_by(FIELD_STEPS_PER_ROW)),
    "bytes of a larger presence value": ("0.5", 2 * KIB, enforced_by(PRESENCE_BYTES_MAX)),
}


@pytest.mark.parametrize(
    ("name", "release"),
    [(name, release) for name, (first, *_) in LIMITS.items() for release in FORMATS if FORMATS[release] >= FORMATS[first]],
)
@pytest.mark.slow
def test_code_can_go_up_to_a_documented_limit(name, release):
    _, limit, check = LIMITS[name]
    check(FORMATS[release], limit)


def test_every_bundle_format_is_checked():
    assert list(FORMATS.values()) == list(range(1, bundle.FORMAT + 1))
