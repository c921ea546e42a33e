"""Tests that every constant test and every discarded check is rejected, wherever it is, and that their lookalikes are not."""

import re
from itertools import product

import pytest

from cluster.documents.deploy.ineffective.expressions import ineffective_checks
from cluster.errors import InvalidBundle
from tests.documents.conftest import deployed, loaded

HEAD = """
from collections.abc import Callable, Iterator
from enum import Enum
from moot import Aggregate, Command, Document, Maybe, Principal, Record, Refused, Table, anyone, field, measure, on, read

ADMIN = "admin@acme"
DEBUG = True
LIMIT = 10
Done = Maybe[None]

class Denied(Refused):
    pass

class Stage(Enum):
    OPEN = 1
    CLOSED = 2

def is_staff(who: Principal) -> bool:
    return who.authority == "staff"

def denial() -> Denied:
    return Denied()

class Entry(Record):
    author: Principal
    text: str = ""
    check: bool = False

    @read.policy
    def is_author(self, who: Principal) -> bool:
        return who == self.author

    @property
    def is_empty(self) -> bool:
        return not self.text

class Organization(Document):
    gate = anyone

    @read.policy(shared_with="vault")
    def is_member(self, who: Principal) -> bool:
        return True

    @on.message
    def notify(self, ctx: Command) -> None:
        pass

    @on.message
    def count(self, ctx: Command) -> int:
        return 1

class Owned(Document):
    gate = anyone
    retries = 3
    org: str = field.public("")
    owner: Principal | None = field.public(None)
    stage: Stage = field.public(Stage.OPEN)
    entries: list[Entry] = field.private()
    rows: Table[Entry] = field.private()
    by_name: dict[str, Entry] = field.private()
    last: "Entry" = field.private(Entry(Principal("ann", "acme")))
    is_member = read.policy_of(Organization.is_member, key="org")

    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who == self.owner

    def authors(self) -> Iterator[Principal]:
        yield from (each.author for each in self.entries)

    def require_owner(self, who: Principal) -> None:
        if who != self.owner:
            raise Denied()

    def take(self) -> bool:
        return self.entries.pop().check

    def can_edit(self, who: Principal) -> bool:
        return self.is_owner(who) or is_staff(who) or self.can_read(who)

    def can_read(self, who: Principal) -> bool:
        entry = self.by_name.get(who.agent.lower())
        if entry is None:
            return self.can_edit(who)
        return entry.is_author(who)

    def can_take(self, who: Principal) -> bool:
        return self.can_edit(who) and self.take()

    def verify(self, who: Principal) -> bool:
        self.require_owner(who)
        return True

    def join(self, who: Principal) -> bool:
        self.owner = who
        return True

    def first(self) -> Entry | None:
        return self.entries[0]

    async def approved(self, ctx: Command) -> bool:
        return True
"""
PARAMETERS = "ctx: Command, who: Principal, done: Maybe[None], told: Done, answer: Maybe[bool], rule: Callable | None"

CONTEXTS = [
    "if {}: pass",
    "while not {}: pass",
    "assert {}",
    "x = who == ADMIN or {}",
    "x = {} and 1",
    "if DEBUG and (self.org or {}): pass",
    "x = 1 if {} else 2",
    "if ({} if DEBUG else False): pass",
    "x = [1 for _ in self.org if {}]",
    "x = any({} for _ in self.org)",
    "x = all([DEBUG, {}])",
    "x = bool({})",
    "x = filter(lambda _: {}, self.org)",
    "return {}",
]
CONSTANT = [
    "self.is_owner",
    "self.is_member",
    "super().is_owner",
    "Owned.is_owner",
    "is_staff",
    "self.last.is_author",
    "self.entries[0].is_author",
    "self.rows.find(text='').is_author",
    "self.by_name.get('').is_author",
    "self.first().is_author",
    "self.last.text.isdigit",
    "ctx.sender.agent.isalpha",
    "(lambda: False)",
    "(each for each in self.entries)",
    "self.authors()",
    "filter(None, self.entries)",
    "self.approved(ctx)",
    "done",
    "told",
]
VARIABLE = [
    "self.is_owner(who)",
    "self.last.check",
    "self.last.is_empty",
    "self.entries",
    "self.first()",
    "self.rows.find(text='')",
    "any(map(self.is_owner, [who]))",
    "list(self.authors())",
    "done.present",
    "answer",
    "answer.value",
    "rule",
    "self.is_owner is not None",
    "DEBUG",
    "True",
]
REJECTED = {
    "constant-test": [
        "assert (who == self.owner, 'owners only')",
        "if who == self.owner or 'admin@acme': pass",
        "if who == self.owner or ADMIN: pass",
        "if who == self.owner or ctx.sender: pass",
        "if self.stage != Stage.OPEN and Stage.CLOSED: pass",
        "if len(self.org) == 1 or 2: pass",
        "if len(self.org) != 1 and LIMIT: pass",
        "if who != self.owner and ADMIN and self.org: pass",
        "if self.stage != Stage.OPEN and Stage.CLOSED or self.org: pass",
        "if self.org == ('a' or 'b'): pass",
        "if self.is_owner is False: pass",
        "if who != self.first: pass",
        "if done is None: pass",
        "if answer == True: pass",
        "if not done.value: pass",
        "if not self.require_owner(who): pass",
        "allowed = self.is_owner\n        if allowed: pass",
        "x = [each for each in self.rows if each.is_author]",
        "x = [name for name, each in self.by_name.items() if each.is_author]",
        "x = [each for each in sorted(self.by_name.values()) if each.is_author]",
        "match who:\n            case _ if self.is_owner: pass",
        "def inner(): pass\n        if inner: pass",
        "if ctx.send(Organization.count, ''): pass",
    ],
    "discarded-check": [
        "self.is_owner(who)",
        "self.is_member(who)",
        "self.last.is_author(who)",
        "is_staff(who)",
        "self.can_edit(who)",
        "self.can_read(who)",
        "self.require_owner",
        "self.authors()",
        "who == self.owner",
        "not self.is_owner(who)",
        "Denied()",
        "Denied",
        "ValueError('no')",
        "denial()",
        "self.is_owner(who) or Denied()",
        "return Denied()",
    ],
}
ACCEPTED = [
    "self.require_owner(who)",
    "self.take()",
    "self.can_take(who)",
    "self.verify(who)",
    "self.join(who)",
    "if len(self.org) != 1 and LIMIT and len(self.entries) >= LIMIT: pass",
    "if who != self.owner and LIMIT: pass",
    "x = 'item' + (len(self.org) != 1 and 's' or '')",
    "_ = self.is_owner(who)",
    "raise denial()",
    "x = self.org or 'none'",
    "x = rule or self.is_owner",
    "x = DEBUG and 'a' or 'b'",
    "x = self.owner is None or DEBUG",
    "if self.org == '' or self.retries: pass",
    "while 1: pass",
    "assert False, 'unreachable'",
    "if [*self.entries]: pass",
    "if f'{self.org}': pass",
    "check = self.is_owner if DEBUG else None\n        if check: pass",
    "check = None\n        if DEBUG: check = self.is_owner\n        if check: pass",
    "x = [1 for is_staff in self.org if is_staff]",
    "x = [1 for each in self.by_name if each.is_author]",
    "x = y\n        y = x\n        if x: pass",
    "ctx.emit(None, to=self.is_owner)",
]


def findings_by_statement(statements):
    """Load one class with a method for each statement, and return the codes of the findings in each."""
    source = f"{HEAD}\nclass Vault(Owned):\n"
    lines = {}
    for number, statement in enumerate(dict.fromkeys(statements)):
        first = source.count("\n") + 1
        source += f"    def method{number}(self, {PARAMETERS}) -> bool:\n        {statement}\n"
        lines |= dict.fromkeys(range(first, source.count("\n") + 1), statement)

    found = {statement: [] for statement in statements}
    for finding in ineffective_checks(loaded(source, entry="document:Vault")):
        found[lines[finding.line]].append(finding.code)
    return found


def test_a_value_with_a_constant_truth_is_rejected_in_every_context():
    pairs = [*product(CONTEXTS, ["self.is_owner", "done"]), *product(["if {}: pass", "return {}"], CONSTANT)]
    statements = [context.format(value) for context, value in pairs]
    assert findings_by_statement(statements) == {each: ["constant-test"] for each in statements}


@pytest.mark.parametrize("code", REJECTED)
def test_other_checks_without_effect_are_rejected(code):
    assert findings_by_statement(REJECTED[code]) == {each: [code] for each in REJECTED[code]}


def test_lookalikes_are_accepted():
    pairs = [*product(CONTEXTS, ["self.is_owner(who)"]), *product(["if {}: pass"], VARIABLE)]
    statements = [*ACCEPTED, *(context.format(value) for context, value in pairs)]
    assert findings_by_statement(statements) == {each: [] for each in statements}


PLACES = """
def may_read(entry: Entry) -> bool:
    return entry.is_author  # rejected

class Note(Entry):
    @read.policy
    def may_edit(self, who):
        return self.is_author  # rejected

class Checks:
    def check(self) -> None:
        assert self.is_owner  # rejected

class Vault(Checks, Owned):
    @read.policy
    def is_open(self, who: Principal) -> bool:
        return self.stage is Stage.OPEN

    @read.export
    def entry(self) -> Entry:
        return self.last

    async def pay(self, ctx: Command) -> None:
        if not await ctx.send(Organization.count, "acme"):
            return
        done = await ctx.send(Organization.notify, "acme")
        if not done:  # rejected
            return
        if await self.approved(ctx):
            return

class Entries(Aggregate, source=Vault.entry):
    total = measure.count()

    def is_staff(self, who: Principal) -> bool:
        return False

    @read.gate
    def enter(self, who: Principal) -> bool:
        return self.is_staff  # rejected
"""


def test_every_kind_of_function_is_checked_but_only_in_new_code():
    source = HEAD + PLACES
    with pytest.raises(InvalidBundle) as raised:
        deployed(source, entry="document:Vault")
    marked = [number for number, line in enumerate(source.splitlines(), 1) if line.endswith("# rejected")]
    assert [int(each) for each in re.findall(r"document.py:(\d+): constant-test", raised.value.message)] == marked, raised.value
    assert "test `done.present`" in raised.value.message
    assert loaded(source, entry="document:Vault", format=8)


@pytest.mark.parametrize(
    "member",
    [
        "@on.message(allow=is_open and Owned.is_owner)\n    def act(self, ctx: Command) -> None: pass",
        "pin: str = field.visible(is_open or Owned.is_owner, '')",
    ],
)
def test_policies_cannot_be_combined_with_operators(member):
    policy = "@read.policy\n    def is_open(self, who: Principal) -> bool: return True"
    program = loaded(f"{HEAD}\nclass Vault(Owned):\n    {policy}\n    {member}\n", entry="document:Vault", format=8)
    assert [each.reason.split()[0] for each in ineffective_checks(program)] == ["`is_open`"]
