"""Runs statements in the bundle format that introduced a rule, and in the format before it."""

import json
import textwrap
from typing import NamedTuple

from cluster.documents.runtime import Code, Invocation
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

ANN = Principal("ann", "local")
SOURCE = """
from cluster import Command, Document, OrderedSet, Principal, Record, Refused, Table, Tally, Text, anyone, field, on

class Row(Record):
    key: str
    size: int = 0

{module}

class Stage(Document):
    gate = anyone
{fields}
"""


class Cases(NamedTuple):
    """Statements, each with what is expected of it before a format and from that format on.

    rows: the statements are separated by semicolons. The last one is an expression, whose text the handler returns. They do
    not run in the earlier format if None is expected there.
    module, fields: the declarations that the statements need, outside and inside the document class.
    """

    format: int
    rows: list[tuple[str, object, object]]
    module: str = ""
    fields: str = ""


def source_of(module, fields):
    return SOURCE.format(module=_lines(module), fields=textwrap.indent(_lines(fields), " " * 4))


def observed(cases, observe):
    """Return the rows, with what `observe` finds in their outcomes in place of the expectations."""
    older = [statements for statements, before, _ in cases.rows if before is not None]
    newer = [statements for statements, _, _ in cases.rows]
    before = _observe_all(cases, older, cases.format - 1, observe)
    after = _observe_all(cases, newer, cases.format, observe)
    return [(statements, before.get(statements), after[statements]) for statements in newer]


def result_of(outcome):
    """Return the answer, the message of the refusal, or the class of the error."""
    if outcome.code is Code.OK:
        return json.loads(outcome.answer)
    if outcome.code is Code.REFUSED:
        return json.loads(outcome.answer)["message"]
    return error_of(outcome).partition(":")[0]


def error_of(outcome):
    return outcome.error.rpartition("\n")[2]


def steps_of(outcome):
    assert outcome.code is Code.OK, outcome.error
    return outcome.steps


def _observe_all(cases, bodies, format, observe):
    handlers = "".join(_handler(number, body) for number, body in enumerate(bodies))
    program = loaded(source_of(cases.module, cases.fields) + handlers, format=format)
    return {body: observe(_run(program, f"case_{number}")) for number, body in enumerate(bodies)}


def _lines(text):
    return textwrap.dedent(text).replace("; ", "\n")


def _handler(number, statements):
    *first, last = statements.split("; ")
    body = textwrap.indent("\n".join([*first, f"return str({last})"]), " " * 8)
    return f"    @on.message\n    def case_{number}(self, ctx: Command) -> str:\n{body}\n"


def _run(program, channel):
    document = program.new(DocumentId("stage", "one"))
    assert document.run(Invocation("", b"{}", ANN, 1_000, bytes(32), 1)).code is Code.OK
    return document.run(Invocation(channel, b"{}", ANN, 1_000, bytes(32), 2))
