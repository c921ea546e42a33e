"""Tests that each change between editions is found in the code that it affects, and in no other code."""

from __future__ import annotations

import re

import pytest
from cluster.documents.deploy.edition_changes import CHANGES

from tests.documents.conftest import Stage, loaded

HEAD = """from cluster import Command, Document, Maybe, Presence, Principal, Record, Request, Table, anyone, field, on, read
class Open(Record):
    option: str = ""
class Vote(Record):
    option: str = ""
    voter: str = field.private("")
class Box(Record):
    vote: Vote = field.public(Vote())
class Poll(Document):
    @read.gate
    def enter(self, who: Principal) -> bool:
        return True
    votes: list[Vote] = field.private()
    box: Box = field.private(Box())
    numbers: list[int] = field.private()
    def last(self) -> Vote:
        return self.votes[-1]
    @on.message
    def go(self, ctx: Command) -> None:
"""
BODY_LINE = HEAD.count("\n") + 1
PASS = "        pass\n"
SAMPLES = {
    "`ctx.key`": "        ctx.key\n",
    "refusal that the handler catches": "        try:\n            pass\n        except ValueError:\n            pass\n",
    "`Maybe`": PASS + "    @on.answer\n    def got(self, ctx: Command, value: Maybe[int]) -> None:\n" + PASS,
    "IDs of rows": PASS + "    rows: Table[Open] = field.private()\n",
    "`is` compares": "        self.box is self.box\n",
    "storing a value": "        vote = Vote()\n        self.votes.append(vote)\n",
    "`ctx.start`": "        ctx.start\n",
    "nested JSON": PASS + "    @on.http('/x')\n    def post(self, ctx: Command, request: Request) -> None:\n" + PASS,
    "rescheduled alarm": PASS + "    @on.alarm\n    def ring(self, ctx: Command) -> None:\n" + PASS,
    "`ctx.delete`": "        ctx.delete\n",
    "string of a record": "        str(Vote())\n",
    "/-webhook/": PASS + "    @on.http('/-webhook/x')\n    def post(self, ctx: Command) -> None:\n" + PASS,
    "flow that fails": PASS + "    async def wait(self, ctx: Command) -> None:\n" + PASS,
    "`*=`": "        self.numbers *= 2\n",
    "loop over a list": "        for _ in self.numbers:\n            self.numbers.clear()\n",
    "schedule again": "        ctx.cron('0 9 * * *', self.go, id='go')\n",
    "too large for its index": PASS
    + "    @read.export\n    def count(self) -> int:\n        return 0\n"
    + "from cluster import Aggregate, measure\n"
    + "class Polls(Aggregate, source=Poll.count):\n    gate = anyone\n    every = measure.index()\n",
    "`import a.b`": PASS + "import collections.abc\n",
    "an HTTP body": "        request = Request('POST')\n        request.json()\n",
    "presence field": PASS
    + "    @read.policy\n    def sees(self, who: Principal) -> bool:\n        return True\n"
    + "    here: Presence[Open] = field.visible(sees)\n",
    "recipient of an ask": "        ctx.ask(ctx.sender, 1, self.go, None)\n",
    "cost more steps": "        self.rows.values()\n        {}.values()\n    rows: Table[Open] = field.private()\n",
    "an adoption": PASS + "    @on.adopt\n    def take(self, ctx: Command, guest: Principal) -> None:\n" + PASS,
    "@on.identify": PASS + "    @on.identify\n    def take(self, ctx: Command, user: Identity) -> None:\n" + PASS,
}
SAMPLES["an index limit"] = SAMPLES["too large for its index"]
SAMPLES["Chinese characters"] = SAMPLES["`listing` admits"] = f"""{PASS}    listing = anyone
    @read.export
    def row(self) -> "Row":
        return Row("", [])
class Row(Record):
    text: str
    members: list[Principal]
from cluster import Aggregate, measure
class Polls(Aggregate, source=Poll.row):
    gate = anyone
    mine = measure.index(of="members", words="text")
"""
(RECORD_STRINGS,) = [change for change in CHANGES if "string of a record" in change.what]
IN_PYTHON = [change for change in CHANGES if "TypeScript" not in change.what and not change.is_in_base]


@pytest.mark.parametrize("change", IN_PYTHON, ids=lambda change: change.what)
def test_a_change_is_found_only_in_code_that_it_affects(change):
    (sample,) = [source for words, source in SAMPLES.items() if words in change.what]
    head = HEAD.replace("(Document)", "(Document, guests=True)") if "adoption" in change.what else HEAD
    head = head.replace(" Maybe,", " Identity, Maybe,") if "identify" in change.what else head
    ((file, line),) = change.affected_lines(loaded(head + sample, format=max(3, change.since - 1)))
    assert (file, line >= BODY_LINE) == ("document.py", True)
    assert change.affected_lines(loaded(HEAD + PASS, format=3)) == []


CALLS = {"key": "", "refused": "", "due": "('x')", "send": "(None, 'x')", "delete": "()", "cron": "('* * * * *', None)"}


@pytest.mark.parametrize(
    ("name", "since"),
    [(name, each.since) for each in CHANGES if each.is_feature for name in re.findall(r"ctx\.(\w+)", each.what)],
)
def test_a_feature_is_missing_exactly_before_its_edition(name, since):
    source = f"{HEAD}        ctx.{name}{CALLS.get(name, '(None)')}\n"
    stages = [Stage(source, format=format) for format in (since - 1, since)]
    errors = [stage.run("") and stage.run("go").error for stage in stages]
    assert ["AttributeError" in error for error in errors] == [True, False], errors


@pytest.mark.parametrize(
    ("statement", "is_found"),
    [
        ("str(Vote('soup'))", True),
        ("repr(self.votes)", True),
        ("f'{self.votes[0]!r}'", True),
        ("'%s' % (self.box,)", True),
        ("'{v}'.format(v=self.box.vote)", True),
        ("list(map(str, self.votes))", True),
        ("[str(each) for each in sorted(self.votes)]", True),
        ("vote = self.last(); other = vote; str(other)", True),
        ("str(self.votes.pop())", True),
        ("str(Open('soup'))", False),
        ("f'{self.votes[0].option} {self.box.vote.voter} {len(self.votes)}'", False),
        ("[str(each) for each in self.numbers]", False),
    ],
)
def test_a_record_with_hidden_fields_is_followed_to_its_string(statement, is_found):
    assert RECORD_STRINGS.affected_lines(loaded(f"{HEAD}        {statement}\n")) == [("document.py", BODY_LINE)] * is_found
