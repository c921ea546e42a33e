"""Tests that a rule takes effect exactly in the format that introduced it, so that code of the format before replays unchanged.

Most cases run in both formats.
"""

import json
import re
from textwrap import indent

import pytest

from cluster.documents.canonical_json import SMALL_BYTES
from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.checks import lint
from cluster.documents.execution.copied_state import alarms_in
from cluster.documents.local_time.rules import RULES_FILE
from cluster.documents.meter import METER
from cluster.documents.portable import attributes
from cluster.documents.runtime import HTTP_CHANNEL, Code, Settings
from cluster.documents.state.values.blob import HASH_DIGITS, UPLOAD_DIGITS
from cluster.documents.state.values.table import SentTableType
from cluster.documents.stored_formats import rules
from cluster.errors import InvalidBundle
from tests.documents.conftest import Stage, loaded
from tests.documents.rule_cases import error_of
from tests.stored_bundles import stored

IMPORTS = """from dataclasses import dataclass
from datetime import timedelta
from typing import ClassVar, Final, NamedTuple
from cluster import Blob, Command, Document, Event, Maybe, OrderedSet, Principal, Record, Refused, Request, Response
from cluster import Table, Tally, anyone, field, on, read
"""
GATE = "gate = anyone\n"
POLICY = "@read.policy\ndef sees(self, who: Principal) -> bool:\n    return True\n"
ROW = "class Row(Record):\n    n: int = field.private(0)\n"
ALARM = "@on.alarm\ndef ring(self, ctx: Command, n: int) -> None: ...\n"
ANSWER = "@on.answer\ndef got(self, ctx: Command, value: Maybe[int]) -> None: ...\n"
ASK = "ctx.ask(ctx.sender, 1, self.got, timedelta({}))"


def source(members="", top="", bases="Document", gate=GATE, end=""):
    return f"{IMPORTS}{top}\nclass Stage({bases}):\n{indent(gate + members, '    ')}\n{end}"


def handler(body, members="", top="", gate=GATE):
    go = f"@on.message\ndef go(self, ctx: Command) -> str:\n{indent(body, '    ')}\n"
    return source(members + go, top, gate=gate)


def aggregate(measure, base="Aggregate"):
    export = "@read.export\ndef row(self) -> Row:\n    return Row()\n"
    top = f"from cluster import Aggregate, measure\n{ROW}    text: str = ''\n"
    return source(export, top, end=f"class Rows({base}, source=Stage.row):\n    {GATE}    every = measure.{measure}\n")


def findings(code, format):
    """Return the reasons for which a format rejects the code, without their locations."""
    try:
        loaded(code, format=format)
    except InvalidBundle as error:
        return [line.partition(": ")[2] for line in error.message.splitlines()]
    return []


def problems(code, format):
    """Return the findings without their advice, and without the parser's message, which depends on the interpreter."""
    return [re.split(r"; |(?<=invalid Python 3\.11): ", each)[0] for each in findings(code, format)]


NEWLY_REJECTED = [
    (
        rules.FROZEN_DEFAULTS,
        source(top="class Box:\n    def __call__(self, seen=iter([])): ..."),
        "module-mutable: Box.__call__ is mutable and shared by all documents",
    ),
    (rules.PRIVACY_CHECKS, source("n: ClassVar[int] = field.private(0)"), "privacy: this visibility marker would be ignored"),
    (
        rules.DECLARATION_CHECKS,
        source(bases="Document, version=True"),
        "load: TypeError: version of Stage must be a positive integer",
    ),
    (
        rules.DECLARATION_CHECKS,
        source("owner: Principal"),
        "construct: field owner has no default, and there is no constructor that sets it",
    ),
    (rules.DECLARATION_CHECKS, source("def __init__(self) -> None: ..."), "construct: __init__ is never called for a document"),
    (
        rules.DECLARATION_CHECKS,
        source("rows: Table[Row] = field.public(key='n')", ROW),
        "privacy: viewers of rows see its row keys, but the key field n is not public",
    ),
    (
        rules.DECLARATION_CHECKS,
        source(top=f"@dataclass(repr=False)\n{ROW}"),
        "construct: Row is a Record, which already provides the features of @dataclass",
    ),
    (
        rules.DECLARATION_CHECKS,
        source(top=f"{ROW}    def __init__(self) -> None: ..."),
        "construct: the __init__ of Row does not call super().__init__(), which sets the fields",
    ),
    (
        rules.DECLARATION_CHECKS,
        source(POLICY.replace("who:", "row: 'Rwo', who:") + "rows: Table[Row] = field.visible(sees)", ROW),
        "annotation: cannot resolve an annotation: nothing defines Rwo when the code runs",
    ),
    (
        rules.REFUSAL_PAYLOADS,
        source(top="class Poor(Refused):\n    cents: int"),
        "annotation: the constructor of Poor does not take cents",
    ),
    (rules.EXTENDED_SYNTAX, handler("return missing"), "undefined-name: missing is not defined"),
    (rules.EXTENDED_SYNTAX, source(ALARM + ALARM), "handler: ring is redefined on line 12"),
    (
        rules.EXTENDED_SYNTAX,
        handler("self.rows.append(Row())", "rows: Table[Row] = field.private()\n", ROW),
        "table-method: a Table has no method append",
    ),
    (
        rules.EXTENDED_SYNTAX,
        handler("return f'{ctx.now:%s}'"),
        "platform: %s depends on the machine, or is not a strftime directive",
    ),
    (
        rules.PUBLIC_AGGREGATE_FIELDS,
        aggregate("sum('n')"),
        "aggregate: Rows.every: sum cannot use n: it is not public, and repeated queries could reveal its values. If "
        "everyone who may query the aggregate may see these values, write disclose=True",
    ),
    (
        rules.FROZEN_DEFAULTS,
        source(top="from collections import namedtuple\nP = namedtuple('P', 'x', defaults=[iter([])])"),
        "module-mutable: P is mutable and shared by all documents",
    ),
    (
        rules.POLICY_RESOLUTION,
        source(top=f"{ROW}class Heir(Row):\n    n = 5\n", members="heir: Heir | None = None"),
        "privacy: n has no type, so it does not change the hidden field",
    ),
]
NEWLY_ACCEPTED = [
    (
        rules.EXTENDED_SYNTAX,
        source(top="type Cents = int"),
        "syntax: invalid Python 3.11",
    ),
    (
        rules.FROZEN_CONSTANTS,
        source(top="@dataclass\nclass No(Refused):\n    n: int"),
        "module-mutable: No.__repr__ is mutable and shared by all documents",
    ),
    (
        rules.EXTENDED_SYNTAX,
        source(top="NAMES = ['ann']"),
        "module-mutable: this mutable value would be shared by all documents",
    ),
    (
        rules.EXTENDED_SYNTAX,
        source(top="class Box:\n    def fill(self):\n        self._n = 1"),
        "private-name: ._n is private and not defined in the bundle",
    ),
    (
        rules.EXTENDED_SYNTAX,
        handler("return str(P(1)._asdict())", top="class P(NamedTuple):\n    x: int"),
        "module-mutable: P._field_defaults is mutable and shared by all documents\n"
        "private-name: ._asdict is private and not defined in the bundle",
    ),
    (rules.FROZEN_CONSTANTS, source("LIMIT: Final[int] = 3"), "annotation: field LIMIT: Final[int] cannot be stored"),
    (
        rules.FROZEN_CONSTANTS,
        source(top="class Rule:\n    pass\nRULE = Rule()"),
        "module-mutable: RULE is mutable and shared by all documents",
    ),
    (
        rules.FROZEN_CONSTANTS,
        source(top="class P(NamedTuple):\n    x: int = 1"),
        "module-mutable: P._field_defaults is mutable and shared by all documents",
    ),
    (
        rules.MIXIN_FIELDS,
        source(top="class Named:\n    names: list[str] = field.public()", bases="Named, Document"),
        "base-class: a base class allows undeclared attributes on the document",
    ),
    (rules.PUBLIC_LISTINGS, source("listing = anyone"), "gate: there are two gates"),
    (rules.IDENTITY_CLAIMS, source(top="from moot import Identity"), "import: moot.Identity is not available to documents"),
]


@pytest.mark.parametrize(("rule", "code", "problem"), NEWLY_REJECTED, ids=[row[2][:40] for row in NEWLY_REJECTED])
def test_code_that_a_rule_rejects_still_loads_in_the_format_before(rule, code, problem):
    assert problems(code, rule - 1) == []
    assert problems(code, rule) == [problem]


@pytest.mark.parametrize(("rule", "code", "problem"), NEWLY_ACCEPTED, ids=[row[2][:40] for row in NEWLY_ACCEPTED])
def test_code_that_a_rule_allows_is_rejected_in_the_format_before(rule, code, problem):
    assert "\n".join(problems(code, rule - 1)) == problem
    assert problems(code, rule) == []


def created(code, format, settings=None):
    stage = Stage(code, settings, format=format)
    assert stage.create().code is Code.OK
    return stage


def told(outcome):
    """Return the answer, or the class and message of the refusal or error."""
    if outcome.code is Code.OK:
        return json.loads(outcome.answer)
    if outcome.code is Code.REFUSED:
        return "{name}: {message}".format(**json.loads(outcome.answer))
    return error_of(outcome)


TABLE = "rows: Table[Row] = field.private()\n"
RANG = "class Rang(Event):\n    pass\n"
OTHER = "class Other(Record):\n" + indent(POLICY, "    ")
TOO_NEW = "AttributeError: this feature is newer than the release that deployed the document's code: deploy the code again"
ORDER = "class Order(Record):\n    n: int\n"


def reading(body, kind=""):
    return handler(f"return repr(Request('POST', body={body!r}).json({kind}))", top=ORDER)


CHANGED = {
    "the truth of a Maybe": (rules.MAYBE_TRUTH, handler("return str(bool(Maybe(0, True)))"), "True", "False"),
    "a random row": (
        rules.RANDOM_ROWS,
        handler("return ctx.random.choice(OrderedSet(['only']))"),
        "TypeError: 'OrderedSet' object is not subscriptable",
        "only",
    ),
    "a shuffled table": (
        rules.RANDOM_ROWS,
        handler("return str(ctx.random.shuffle(self.rows))", TABLE, ROW),
        "None",
        "TypeError: cannot shuffle this Table in place: shuffle a list of its items",
    ),
    "a wrong argument": (
        rules.DETAILED_ERRORS,
        handler("return ctx.after(timedelta(1), self.ring, 'x')", ALARM),
        "TypeError: expected int, got str",
        "TypeError: n: expected int, got str",
    ),
    "a past deadline": (
        rules.PAST_DEADLINES,
        handler(f"{ASK.format(-1)}\nreturn 'asked'", ANSWER),
        "ValueError: the timeout of an ask must be positive and end before the year 10000",
        "asked",
    ),
    "a named ask": (
        rules.FLOWS,
        handler(ASK.format(1)[:-1] + ", step='a')\nreturn 'asked'", ANSWER),
        TOO_NEW,
        "asked",
    ),
    "a named message": (rules.FLOWS, handler("ctx.send(Stage.go, 'k', step='a')\nreturn 'sent'"), TOO_NEW, "sent"),
    "a start": (
        rules.FLOWS,
        handler("return ctx.start(self.go)"),
        TOO_NEW,
        "TypeError: this document has no flows: write the function as `async def`",
    ),
    "a sleep": (
        rules.FLOWS,
        handler("return ctx.sleep(timedelta(1))"),
        TOO_NEW,
        "TypeError: cannot wait outside a flow: write `await ctx.sleep(...)` in an `async def` of the document",
    ),
    "files": (
        rules.MULTIPART_FORMS,
        handler("return str(Request('POST').files())"),
        TOO_NEW,
        "BadRequest: the body is no form with files: it has no media type",
    ),
    "an unknown member": (
        rules.NESTED_JSON,
        reading(b'{"n":1,"m":2}', "Order"),
        "BadRequest: the body does not fit Order",
        "Order(n=1)",
    ),
    "a misfit": (
        rules.NESTED_JSON,
        reading(b'{"n":"x"}', "Order"),
        "BadRequest: the body does not fit Order",
        "BadRequest: the body does not fit Order: n",
    ),
    "nested JSON": (
        rules.NESTED_JSON,
        reading(b'{"n":[1]}', "dict"),
        "TypeError: dict cannot be stored: specify the key and value types: dict[str, int]",
        "{'n': [1]}",
    ),
    "a trailing member": (
        rules.TRAILING_JSON_MEMBERS,
        reading(b'1,"n":2', "int | None"),
        "None",
        "BadRequest: the body is not JSON",
    ),
    "a large float": (
        rules.LARGE_JSON_FLOATS,
        reading(b"100000000000000000000", "float"),
        "BadRequest: the body is not JSON",
        "1e+20",
    ),
    "negative bytes": (
        rules.FULL_METERING,
        handler("return str(ctx.random.bytes(-1))"),
        "b''",
        "ValueError: the number of bytes must not be negative",
    ),
    "a dotted import": (
        rules.DOTTED_IMPORTS,
        handler("return str(collections.Counter('a')['a'])", top="import collections.abc"),
        "AttributeError: module 'collections.abc' has no attribute 'Counter'",
        "1",
    ),
    "an object in an error": (
        rules.OBJECTS_IN_ERRORS,
        handler("return str([1].index(('secret',)))"),
        "ValueError: ('secret',) is not in list",
        "ValueError: sequence.index(x): x not in sequence",
    ),
    "another object's policy": (
        rules.EVENT_POLICIES,
        handler("ctx.emit(Rang(), to=Other().sees)\nreturn 'emitted'", top=RANG + OTHER),
        "emitted",
        "TypeError: the `to` of an event must be a policy of the document, not of another object",
    ),
    "a policy without a viewer": (
        rules.EVENT_POLICIES,
        handler("ctx.emit(Rang(), to=self.sees)\nreturn 'emitted'", POLICY.replace("Principal", "int"), RANG),
        "emitted",
        "TypeError: the last parameter of sees must be the viewer, after any row or event; write a policy that takes "
        "(self, row, who), (self, event, who) or (self, who)",
    ),
    "a macro": (
        rules.CRON_MACROS,
        handler("return ctx.cron('@daily', self.ring, 1, id='set')", ALARM),
        "ValueError: a cron expression must have five fields: minute, hour, day of the month, month, day of the week",
        "set",
    ),
}


@pytest.mark.parametrize("case", CHANGED)
def test_a_handler_has_the_result_of_its_format(case):
    rule, code, before, after = CHANGED[case]
    old, new = (told(created(code, format).run("go")) for format in (rule - 1, rule))
    assert (old, new) == (before, after)


def test_a_handler_cannot_start_a_simulation():
    stage = created(handler("return Stage.simulate()"), rules.IMMUTABLE_CLASSES)
    assert told(stage.run("go")) == "TypeError: simulate is only for tests and cannot be called from document code"


@pytest.mark.parametrize(
    ("format", "answers"),
    [(rules.REFUSAL_PAYLOADS - 1, [set(), set()]), (rules.REFUSAL_PAYLOADS, [{"by"}, {"by", "error_id"}])],
)
def test_a_denial_identifies_its_cause(format, answers):
    members = POLICY.replace("True", "1 // (len(who.agent) - 1) == 1")
    stage = created(source(f"{members}@on.message(allow=sees)\ndef go(self, ctx: Command) -> None: ..."), format)
    assert [set(json.loads(stage.run("go", sender=who).answer)) for who in ("ann", "x")] == answers


@pytest.mark.parametrize(
    ("format", "carried"), [(rules.LIBRARY_STEPS - 1, {}), (rules.LIBRARY_STEPS, {"names": ["cents"]})], ids=["before", "since"]
)
def test_a_refusal_names_its_parameters(format, carried):
    top = "class Poor(Refused):\n    def __init__(self, cents: int) -> None:\n        super().__init__(cents)\n"
    answer = json.loads(created(handler("raise Poor(5)", top=top), format).run("go").answer)
    assert answer == {"name": "Poor", "message": "5", "arguments": [5], **carried}


@pytest.mark.parametrize(("format", "is_quoted"), [(rules.REDACTED_OUTCOMES - 1, True), (rules.REDACTED_OUTCOMES, False)])
def test_a_refusal_has_no_message_that_may_quote_a_hidden_field(format, is_quoted):
    top = f"import dataclasses\n{ROW}@dataclass\nclass No(Refused):\n    row: Row = dataclasses.field(init=False)\n"
    top += "    def __post_init__(self):\n        self.row = Row(4711)\n        self.args = (self.row,)\n"
    answer = json.loads(created(handler("raise No()", top=top), format).run("go").answer)
    assert (answer["message"] != "No") is is_quoted


@pytest.mark.parametrize(("format", "is_quoted"), [(rules.REDACTED_OUTCOMES - 1, True), (rules.REDACTED_OUTCOMES, False)])
def test_a_stale_edit_does_not_quote_a_hidden_text(format, is_quoted):
    code = handler("raise StaleEdit('secret', 1)", "text: Text = field.private()\n", "from cluster import StaleEdit, Text")
    outcome = created(code, format).run("go")
    assert (outcome.code, b"secret" in outcome.answer) == (Code.REFUSED, is_quoted)


def test_an_unordered_list_is_sorted_in_the_same_way_on_every_python():
    body = "nan = float('nan')\nkeys = [2.0, 0.0, nan, 1.0]\nreturn str(sorted(range(4), key=lambda at: keys[at]))"
    assert created(handler(body), rules.PORTABILITY).answer("go") == "[1, 0, 2, 3]"


def test_a_class_has_a_limited_number_of_members(monkeypatch):
    monkeypatch.setattr(lint, "MEMBERS_MAX", 1)
    code = source("a: int = 0\nb: int = 0")
    assert problems(code, rules.MEMBER_LIMIT - 1) == []
    assert problems(code, rules.MEMBER_LIMIT) == ["annotation: Stage has 2 fields and functions, but at most 1 are allowed"]


@pytest.mark.parametrize(("format", "is_listed"), [(rules.PORTABILITY - 1, True), (rules.PORTABILITY, False)])
def test_attributes_that_differ_between_pythons_are_withdrawn(format, is_listed, monkeypatch):
    monkeypatch.setattr(METER, "semantics", format)
    assert attributes.is_listed(list[int], "copy_with") is is_listed
    assert attributes.is_listed("text", "upper")


@pytest.mark.parametrize(("format", "is_returned"), [(rules.REDACTED_OUTCOMES - 1, True), (rules.REDACTED_OUTCOMES, False)])
def test_an_increment_does_not_return_a_hidden_sum(format, is_returned):
    program = loaded(source("votes: Tally = field.private(add=anyone)"), format=format)
    assert (program.tally("votes").result is not None, bool(program.declaration.exposures)) == (is_returned, is_returned)


@pytest.mark.parametrize(("format", "code"), [(rules.POLICY_RESOLUTION - 1, Code.OK), (rules.POLICY_RESOLUTION, Code.DENIED)])
def test_an_override_replaces_the_policy_of_a_message(format, code):
    base = f"{POLICY}@on.message(allow=sees)\ndef go(self, ctx: Command) -> None: ...\n"
    top = "class Base(Document):\n" + indent(base, "    ")
    assert created(source(POLICY.replace("True", "False"), top, "Base"), format).run("go").code is code


@pytest.mark.parametrize(("format", "view"), [(rules.POLICY_RESOLUTION - 1, {}), (rules.POLICY_RESOLUTION, {"n": 1})])
def test_an_override_may_widen_the_policy_of_a_field(format, view):
    base = POLICY.replace("True", "False") + "n: int = field.visible(sees, 1)\n"
    assert created(source(POLICY, "class Base(Document):\n" + indent(base, "    "), "Base"), format).view() == view


@pytest.mark.parametrize(
    ("format", "shown", "exposures"), [(rules.POLICY_RESOLUTION - 1, {}, 1), (rules.POLICY_RESOLUTION, {"n": 1}, 0)]
)
def test_an_override_may_widen_the_policy_of_a_record(format, shown, exposures):
    base = POLICY.replace("True", "False") + "n: int = field.visible(sees, 1)\n"
    top = f"class Base(Record):\n{indent(base, '    ')}class Row(Base):\n{indent(POLICY, '    ')}"
    stage = created(source("row: Row = field.public(Row())", top), format)
    assert stage.view() == {"row": shown}
    assert len(stage.program.declaration.exposures) == exposures


def test_a_field_with_two_dropped_policies_needs_both():
    policies = POLICY.replace("True", "who.agent != 'bob'") + POLICY.replace("sees", "hears").replace(
        "True", "who.agent != 'eve'"
    )
    base = f"{policies}n: Annotated[int, field.visible(hears)] = field.visible(sees, 1)\n"
    heir = POLICY.replace("True", "who.agent != 'cy'")
    top = f"from typing import Annotated\nclass Base(Record):\n{indent(base, '    ')}class Row(Base):\n{indent(heir, '    ')}"
    stage = created(source("row: Row = field.public(Row())", top), rules.POLICY_RESOLUTION - 1)
    assert [stage.view(who)["row"] for who in ("ann", "bob", "cy", "eve")] == [{"n": 1}, {}, {}, {}]


@pytest.mark.parametrize(
    ("format", "names"), [(rules.STACKED_DECORATORS - 1, set()), (rules.STACKED_DECORATORS, {"ring"})], ids=["before", "since"]
)
def test_an_inner_decorator_takes_effect(format, names):
    assert set(loaded(source("@on.message\n" + ALARM), format=format).declaration.alarms) == names


def test_an_inherited_message_belongs_to_the_class_that_names_it():
    top = "class Base(Document, space='bases'):\n    @on.message\n    def take(self, ctx: Command) -> None: ...\n"
    top += "class Purse(Base, space='purses'):\n    pass\n"
    program = loaded(source(top=top + "TAKE = Purse.take"), entry="document:Stage", format=rules.STACKED_DECORATORS)
    ((module, _),) = program.sources
    assert module.TAKE.__qualname__ == "Purse.take"


@pytest.mark.parametrize(("format", "view"), [(rules.MIXIN_FIELDS - 1, {"n": 1}), (rules.MIXIN_FIELDS, {"n": 2})])
def test_a_subclass_can_declare_a_field_again(format, view):
    top = "class Base(Document):\n    n: int = field.public(1)\n"
    program = loaded(
        source("n: int = field.public(2)\nLIMIT: ClassVar[int] = 3", top, "Base"), entry="document:Stage", format=format
    )
    assert {name: spec.default for name, spec in program.declaration.fields.items() if name[0] != "-"} == view


@pytest.mark.parametrize(
    ("format", "order"), [(rules.RESCHEDULED_ALARM_ORDER - 1, "ab"), (rules.RESCHEDULED_ALARM_ORDER, "ba")]
)
def test_a_rescheduled_alarm_is_stored_after_the_others(format, order):
    stage = created(handler("for id in 'aba':\n    ctx.after(timedelta(1), self.ring, 1, id=id)\nreturn ''", ALARM), format)
    stage.answer("go")
    assert "".join(alarms_in(stage.instance.dump())) == order


@pytest.mark.parametrize(("format", "due_ms"), [(rules.OVERDUE_SCHEDULES - 1, 120_000), (rules.OVERDUE_SCHEDULES, 60_000)])
def test_a_schedule_that_replaces_an_overdue_one_keeps_its_firing(format, due_ms):
    stage = created(handler("return ctx.cron('* * * * *', self.ring, 1, id='a')", ALARM), format)
    for now_ms in (1, 61_000):
        stage.answer("go", now_ms=now_ms)
    assert alarms_in(stage.instance.dump())["a"].due == due_ms


def test_open_asks_have_a_size_limit_and_can_be_refused():
    code = handler(f"return {ASK.format(1)}", ANSWER)
    settings = Settings(asks_max=2, asks_bytes_max=200)
    old, new = (created(code, format, settings) for format in (rules.ASK_SIZE_LIMIT - 1, rules.ASK_SIZE_LIMIT))
    assert [old.run("go").code, old.run("go").code, new.run("go").code] == [Code.OK] * 3
    assert told(old.run("go")) == "BudgetExceeded: the asks limit was reached: 2"
    assert told(new.run("go")) == "BudgetExceeded: the asks limit was reached: 200"
    assert [stage.instance.pending.takes_refusals for stage in (old, new)] == [False, True]


def test_a_message_can_be_cancelled_in_the_first_format_that_can_send_one():
    assert created(handler("return str(ctx.cancel(ctx.send(Stage.go, 'k')))"), rules.EXTENDED_API).answer("go") == "1"


def requested(stage, path, **request):
    return stage.run(HTTP_CHANNEL, method="POST", path=path, **request)


@pytest.mark.parametrize(("format", "text"), [(rules.HTTP_HEADERS - 1, "None None"), (rules.HTTP_HEADERS, "1 None")])
def test_header_names_ignore_case(format, text):
    body = "return f\"{request.headers.get('Prefer')} {request.headers.get(5)}\""
    stage = created(source(f"@on.http('/x')\ndef x(self, ctx: Command, request: Request) -> str:\n    {body}"), format)
    assert json.loads(requested(stage, "/x", headers={"prefer": "1"}).answer)["text"] == text


@pytest.mark.parametrize(("format", "code"), [(rules.HTTP_HEADERS - 1, Code.OK), (rules.HTTP_HEADERS, Code.FAILED)])
def test_a_header_that_is_added_to_a_response_is_validated(format, code):
    body = "response = Response('')\n    response.headers['location'] = 'a\\r\\nb'\n    return response"
    stage = created(source(f"@on.http('/x')\ndef x(self, ctx: Command) -> Response:\n    {body}"), format)
    assert requested(stage, "/x").code is code


@pytest.mark.parametrize(("format", "text"), [(rules.ROUTES_BY_SHAPE - 1, "any"), (rules.ROUTES_BY_SHAPE, "edit")])
def test_the_names_of_path_parameters_do_not_select_the_route(format, text):
    routes = "@on.http('/{a}/{b}')\ndef two(self, ctx: Command, a: str, b: str) -> str:\n    return 'any'\n"
    routes += "@on.http('/{z}/edit')\ndef one(self, ctx: Command, z: str) -> str:\n    return 'edit'\n"
    assert json.loads(requested(created(source(routes), format), "/x/edit").answer)["text"] == text


def test_only_handlers_with_blobs_take_uploads_and_only_since_their_rules():
    code = source(ANSWER.replace("int", "Blob") + "@on.message\ndef put(self, ctx: Command, file: Blob) -> None: ...\n")
    code += "    @on.message\n    def say(self, ctx: Command, text: str) -> None: ...\n"
    taking = []
    for format in (rules.FILE_UPLOADS - 1, rules.FILE_UPLOADS, rules.FILES_IN_ANSWERS):
        declaration = loaded(code, format=format).declaration
        taking.append({name for name, each in (declaration.channels | declaration.answers).items() if each.takes_files})
    assert taking == [set(), {"put"}, {"put", "got"}]


def test_parsing_a_message_costs_steps_from_a_certain_size():
    code = source("@on.message\ndef go(self, ctx: Command, numbers: list[int], text: str) -> None: ...")
    overhead = len(b'{"numbers":[1],"text":""}')
    costs = []
    for format in (rules.PARSING_STEPS - 1, rules.PARSING_STEPS):
        stage = created(code, format)
        below, at = (
            stage.run("go", numbers=[1], text="x" * (size - overhead)).steps for size in (SMALL_BYTES - 1, SMALL_BYTES)
        )
        costs.append(at > below)
    assert costs == [False, True]


def test_a_negative_count_of_choices_refunds_no_steps():
    code = source("@on.message\ndef go(self, ctx: Command, k: int) -> None:\n    ctx.random.choices('ab', k=k)")
    stage = created(code, rules.FULL_METERING)
    assert stage.run("go", k=-1000).steps == stage.run("go", k=0).steps


@pytest.mark.parametrize(
    ("rule", "prepare", "work"),
    [
        (rules.FULL_METERING, "x = None\nfor _ in range(200):\n    x = Maybe(x, True)", "bool(x)"),
        (rules.LIBRARY_STEPS, "x = OrderedSet(range(200))", "ctx.random.choice(x)"),
        (rules.JSON_COERCION, "x = Request('POST', body=b'payload=1' + b'+' * 200, media_type=FORM)", "x.json()"),
        (rules.JSON_COERCION, "x = Request('POST', body=b'[' + b'1,' * 200 + b'1]')", "x.json(list[int])"),
    ],
)
def test_work_on_a_large_value_exhausts_a_small_budget(rule, prepare, work):
    body = indent(f"{prepare}\nfor _ in range(times):\n    {work}", "    ")
    top = "FORM = 'application/x-www-form-urlencoded'"
    stage = created(source(f"@on.message\ndef go(self, ctx: Command, times: int) -> None:\n{body}", top), rule)
    idle, busy = (stage.run("go", times=times) for times in (0, 1))
    assert busy.code is Code.OK, busy.error
    assert busy.steps - idle.steps >= 200


@pytest.mark.parametrize(
    ("rule", "call"),
    [
        (rules.SCOPED_INDEXES, "measure.index(scope='team', allow=probe)"),
        (rules.STALE_LINKS, "link(probe, key=probe, stale_ok=False)"),
        (rules.STALE_LINKS, "links(probe, keys=probe, stale_ok=True)"),
        (rules.RANKED_INDEXES, "measure.index(ranked=False)"),
        (rules.SCOPED_MEASURES, "measure.count(scope='team', allow=probe)"),
        (rules.SHARED_POLICIES, "read.policy(shared_with='teams')"),
        (rules.SHARED_POLICIES, "read.policy_of(probe, key='team')"),
    ],
)
def test_code_can_observe_that_its_format_lacks_an_option(rule, call):
    top = "from cluster import link, links, measure\n"
    top += f"def probe():\n    try:\n        {call}\n    except TypeError:\n        return 'missing'\n    return 'present'\n"
    code = handler("return FOUND", top=f"{top}FOUND = probe()")
    assert [created(code, format).answer("go") for format in (rule - 1, rule)] == ["missing", "present"]


@pytest.mark.parametrize(("rule", "kind"), [(rules.EXTENDED_FIELD_TYPES, "OrderedSet[float]"), (rules.ENUM_VALUES, "Mixed")])
def test_a_handler_can_observe_that_its_format_lacks_a_type(rule, kind):
    body = f"try:\n    request.json({kind})\nexcept TypeError:\n    return 'missing'\nexcept Refused:\n    return 'present'"
    route = f"@on.http('/x')\ndef x(self, ctx: Command, request: Request) -> str:\n{indent(body, '    ')}"
    code = source(route, "from enum import Enum\nclass Mixed(Enum):\n    A = 1\n    B = 'b'")
    answers = [requested(created(code, format), "/x", text="no JSON").answer for format in (rule - 1, rule)]
    assert [json.loads(answer)["text"] for answer in answers] == ["missing", "present"]


def test_a_field_of_the_first_format_may_have_a_type_named_final():
    code = source("last: 'Final' = field.public(Final())", "class Final(Record):\n    n: int = 0")
    assert created(code.replace("ClassVar, Final,", "ClassVar,"), rules.FROZEN_CONSTANTS - 1).view() == {"last": {"n": 0}}


def test_the_first_format_can_read_an_error_message_through_a_principal():
    body = "try:\n    self.rows.remove(Row())\nexcept KeyError as error:\n    return str(Principal(error, 'a'))"
    assert created(handler(body, TABLE, ROW), rules.DETAILED_ERRORS - 1).answer("go") == "None@a"


def test_one_gate_may_have_two_names():
    assert problems(source(gate=POLICY + "gate = read.gate(sees)\n"), rules.POLICY_RESOLUTION) == []


def test_a_decorator_explains_that_it_needs_a_function():
    (problem,) = problems(source("n = read.view(5)"), rules.DECLARATION_CHECKS)
    assert problem.startswith("load: TypeError: @read.view can only decorate a function, ")


@pytest.mark.parametrize(
    ("format", "code", "finding"),
    [
        (
            rules.DECLARATION_CHECKS,
            source(top=f"@dataclass(repr=False)\n{ROW}"),
            "construct: Row is a Record, which already provides the features of @dataclass; remove @dataclass",
        ),
        (
            rules.PUBLIC_AGGREGATE_FIELDS,
            aggregate("sum('n')"),
            "aggregate: Rows.every: sum cannot use n: it is not public, and repeated queries could reveal its values. If "
            "everyone who may query the aggregate may see these values, write disclose=True; name a suitable field of the "
            "export",
        ),
        (
            rules.IDENTITY_CLAIMS - 1,
            handler("return timezone"),
            "undefined-name: timezone is not defined; write `from datetime import timezone`",
        ),
        (
            rules.IDENTITY_CLAIMS,
            handler("return Identity"),
            "undefined-name: Identity is not defined; write `from moot import Identity`",
        ),
        (
            rules.EXTENDED_SYNTAX,
            handler("NAMES.append('x')", top="NAMES = []"),
            "module-mutable: NAMES is a constant that all documents share; change a copy of it, or declare a field",
        ),
        (
            rules.EXTENDED_SYNTAX,
            source(top="NAMES = (each for each in 'ab')"),
            "module-mutable: this mutable value would be shared by all documents; use a tuple or a field",
        ),
        (
            rules.EXTENDED_SYNTAX,
            handler("return self.here", "here: Presence[Row] = field.public()\n", ROW),
            "presence: here is a Presence field, which is not logged and cannot be accessed here; have clients send the value"
            " in a message",
        ),
        (
            rules.EXTENDED_SYNTAX,
            handler("return ctx._seed", top="class Box:\n    _seed: int = 0"),
            "private-name: ._seed is private and not defined in the bundle; use a public name",
        ),
    ],
)
def test_a_finding_has_the_advice_of_its_format(format, code, finding):
    assert findings(code, format)[0] == finding


def test_a_mixin_declares_fields():
    code = source(
        top="class Named:\n    names: list[str] = field.public(['ann'])\n    seen: list[str] = []", bases="Named, Document"
    )
    assert created(code, rules.MIXIN_FIELDS).view() == {"names": ["ann"]}


def test_a_mutable_default_is_frozen_instead_of_rejected():
    top = "class Box:\n    def __call__(self, seen='a'.split()):\n        seen.append(1)"
    outcome = created(handler("return Box()()", top=top), rules.FROZEN_DEFAULTS).run("go")
    assert told(outcome) == "TypeError: cannot modify a constant, which all documents share: modify a copy, or declare a field"


def test_an_answer_can_be_a_table():
    code = source(ANSWER.replace("int", "Table[Row]"), "class Row(Record):\n    n: int")
    (parameter,) = loaded(code, format=rules.TABLE_RESULTS).declaration.answers["got"].parameters
    assert isinstance(parameter.type, SentTableType)


@pytest.mark.parametrize(("format", "count"), [(rules.REDACTION_BY_TYPE - 1, 1), (rules.REDACTION_BY_TYPE, 0)])
def test_only_the_first_format_identifies_records_in_answers_by_their_fields(format, count):
    assert len(loaded(source(top=ROW), format=format).answers.records) == count


def test_time_zone_rules_are_read_from_their_first_format_on():
    bundle = Bundle("document", ((RULES_FILE, b"invalid"),))
    assert not stored(bundle, rules.LOCAL_TIME - 1).zones().rules
    with pytest.raises(InvalidBundle, match="time zone rules"):
        stored(bundle, rules.LOCAL_TIME).zones()


def test_assigning_the_sender_is_an_exposure_only_in_older_formats():
    code = handler("ctx.sender = ctx.sender", top=f"{OTHER}    n: int = field.visible(sees, 0)")
    programs = [loaded(code, format=format) for format in (rules.PRIVACY_CHECKS - 1, rules.PRIVACY_CHECKS)]
    assert [len(each.declaration.exposures) for each in programs] == [1, 0]


def test_a_message_with_a_blob_accepts_a_reference_to_an_upload():
    program = loaded(source("@on.message\ndef put(self, ctx: Command, file: Blob) -> None: ..."), format=rules.FILE_UPLOADS)
    file = {"hash": "a" * HASH_DIGITS, "size": 9_000_000, "media_type": "text/plain", "upload": "b" * UPLOAD_DIGITS}
    assert json.loads(program.check("put", json.dumps({"file": file}).encode())) == {"file": file}
