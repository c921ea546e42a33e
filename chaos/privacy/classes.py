"""The four dimensions of a generated document class: a secret's place, the rule that hides it, the rule's spelling, and the
exit through which the secret could leak.

Each class has one field for secrets, called the slot. The values here are source fragments, which `source.py` assembles.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import Enum, auto
from textwrap import dedent
from typing import Final, NamedTuple

from chaos.privacy.model import Content
from cluster.documents.state import Refused
from cluster.errors import PermissionDenied
from cluster.simulate import Simulation

OWNER: Final = "ann@acme"
"""The principal that sends the commands and passes every policy."""
VIEWER: Final = "bob@acme"


@dataclass(frozen=True, slots=True)
class Leaf:
    """Source fragments for one type of secret value in a document class that the privacy tests generate.

    made: an expression that builds a secret from the string `value`.
    amend, wipe: statements that extend and blank the secret in place, respectively. `{0}` stands for the secret.
    copy: an expression that copies it.
    content: the oracle's model of the secret, which determines whether two secrets are equal.
    """

    type: str
    default: str
    made: str
    amend: str
    wipe: str
    copy: str = "deepcopy({0})"
    content: Content = "".join


STRING: Final = Leaf("str", '""', "value", "{0} += value", '{0} = ""')
WORDS: Final = Leaf("list[str]", "[]", "[value]", "{0}.insert(0, value)", "while {0}: {0}.pop()")
KEYS: Final = Leaf("dict[str, int]", "{}", "{value: 1}", "{0}[value] = 1", "for key in list({0}): del {0}[key]", content=set)
TEXT: Final = Leaf("Text", '""', "Text(value)", "{0}.append(value)", "{0}.splice(0, len({0}))", "Text(str({0}))")
EDITED: Final = replace(
    TEXT, amend="{0}.edit([(0, 0, value)], base=ctx.index)", wipe='{0}.edit([(0, len({0}), "")], base=ctx.index)'
)
"""Only edits with a base reach viewers as their original splices, so only they could reveal intermediate text."""
TALLY: Final = Leaf(
    "Tally",
    "0",
    "Tally(len(value))",
    "{0} += len(value)",
    "{0} -= {0}.value",
    "Tally({0}.value)",
    content=lambda values: sum(map(len, values)),
)
FILE: Final = Leaf(
    "Blob | None", "None", 'Blob(value.encode(), "text/plain")', '{0} = Blob(value.encode(), "text/plain")', "{0} = None", "{0}"
)


@dataclass(frozen=True, slots=True)
class Container:
    """Source fragments for a container of `Note` records in a document class that the privacy tests generate.

    A `Note` holds the secret. In the fragments, `{0}` stands for the container.

    store: a statement that stores `note` in the container.
    note: an expression that retrieves that note.
    options: additional arguments for the field's declaration.
    begin: a statement that fills the container with other notes.
    """

    type: str
    store: str
    note: str
    default: str = ""
    options: str = ""
    begin: str = "pass"

    @property
    def is_table(self) -> bool:
        """Whether a row policy can guard its notes directly."""
        return self.type.startswith("Table")


_OTHER_ROWS: Final = 'for number in range(4): {0}.put(Note(f"row {{number}}", True, "x" * 80))'
_REPLACE_ROW: Final = 'for old in [row for row in {0} if row.name == "one"]: {0}.remove(old)\n{0}.put(note)'
_BY_SECRET: Final = Container("Table[Note]", _REPLACE_ROW, "list({0})[-1]", options='key="secret"')
RECORD: Final = Container("Note | None", "{0} = note", "{0}", default="None")
TABLE: Final = Container("Table[Note]", _REPLACE_ROW, "list({0})[-1]")


@dataclass(frozen=True, slots=True)
class SecretLocation:
    """The location of the secret in a document class that the privacy tests generate.

    The secret can be inside a container (`Container`). Without a container, the secret is a top-level field, except that it is
    wrapped in a record if its visibility rule needs one.

    keyed: whether the secret is the key of its row, and so cannot change in place.
    plain_draft: whether the private field `draft` is a string instead of a `Note` record. The secret's field is then the only
    one with the secret's type.
    """

    leaf: Leaf = STRING
    holder: Container | None = None
    keyed: bool = False
    plain_draft: bool = False


PLACES: Final = {
    "field": SecretLocation(),
    "text": SecretLocation(TEXT, plain_draft=True),
    "edited text": SecretLocation(EDITED),
    "tally": SecretLocation(TALLY),
    "file": SecretLocation(FILE),
    "dict key": SecretLocation(KEYS),
    "record": SecretLocation(WORDS, RECORD),
    "nested record": SecretLocation(STRING, Container("Outer | None", "{0} = Outer(note)", "{0}.inner", default="None")),
    "list": SecretLocation(STRING, Container("list[Note]", "{0}.clear()\n{0}.append(note)", "{0}[-1]")),
    "dict": SecretLocation(STRING, Container("dict[str, Note]", '{0}["one"] = note', '{0}["one"]')),
    "table": SecretLocation(WORDS, TABLE),
    "public key": SecretLocation(STRING, Container("Table[Note]", "{0}.put(note)", '{0}["one"]', options='key="name"')),
    "secret key": SecretLocation(STRING, _BY_SECRET, keyed=True),
    "private key": SecretLocation(STRING, _BY_SECRET, keyed=True),
    "window": SecretLocation(
        STRING, Container("Table[Note]", _REPLACE_ROW, "list({0})[-1]", options="window=latest(WINDOW)", begin=_OTHER_ROWS)
    ),
}


class Level(Enum):
    """The level at which a visibility rule is declared: the gate, a field, a table row, or a field of a record."""

    GATE = auto()
    FIELD = auto()
    ROW = auto()
    RECORD = auto()


@dataclass(frozen=True, slots=True)
class Rule:
    """The visibility rule that hides the secret in a document class that the privacy tests generate.

    condition: the body of its policy. Without one, the secret is private.
    gates: the source code of two gates with the same name. The first calls the policy `may_see`, and the second admits
    everyone.
    only_at_exit: whether the policy guards only the path (`LeakPath`) that could leak the secret. The secret's field is then
    declared private.

    Every condition must admit the owner, and must admit the viewer from a script's `show` operation until its `hide` operation.
    The oracle in `model.py` assumes nothing else about a rule.
    """

    level: Level
    condition: str = ""
    gates: tuple[str, str] = ("", "")
    only_at_exit: bool = False


IS_MEMBER: Final = "who == self.owner or who in self.members"
"""Short-circuits for the owner, without reading `members`."""
_GATE: Final = "@read.gate\ndef enter(self, who: Principal) -> bool:\n    return {}\n"
RULES: Final = {
    "private field": Rule(Level.FIELD),
    "field policy": Rule(Level.FIELD, IS_MEMBER),
    "exit policy": Rule(Level.FIELD, IS_MEMBER, only_at_exit=True),
    "row policy": Rule(Level.ROW, f'row.open or who == "{OWNER}"'),
    "row policy by members": Rule(Level.ROW, IS_MEMBER),
    "private in record": Rule(Level.RECORD),
    "record policy": Rule(Level.RECORD, f'self.open or who == "{OWNER}"'),
    "gate": Rule(Level.GATE, IS_MEMBER, (_GATE.format("self.may_see(who)"), _GATE.format("True"))),
    "policy as gate": Rule(Level.GATE, IS_MEMBER, ("gate = read.gate(may_see)\n", "gate = anyone\n")),
}


@dataclass(frozen=True, slots=True)
class RuleSyntax:
    """One syntactic way to declare a visibility rule in a privacy test, as a source template.

    The template defines the class `{name}`, which derives from `{parent}`. Its other placeholders are:

    {policies}, {declared}: the intended policies and field declaration.
    {wide}, {public}: policies and a field declaration with the same names, but open to every viewer.
    {annotated}: the declaration inside `Annotated`.
    {head}, {rest}: the other members.
    {policy}: the name of the policy that takes (self, who).

    mistaken: the rules for which this form is an authoring mistake that `deploy` may reject. With those rules, the form is
    tested only for a secret that is a top-level field and is probed by a read.
    """

    classes: str
    needs_policy: bool = False
    mistaken: tuple[str, ...] = ()


TYPESCRIPT: Final = "typescript"
"""The spelling of the slots in `typescript.py`."""
_BASE: Final = "class {name}Base({parent}):\n"
_WIDE: Final = _BASE + "{wide}{head}{declared}{rest}\n"
_PLAIN: Final = "class {name}({parent}):\n{policies}"
_OPEN: Final = _BASE + "{policies}{head}{public}{rest}\nclass {name}({name}Base):\n"
_POLICIES: Final = ("field policy", "record policy")
_EXCLUDES: Final = "    @read.policy\n    def {0} -> bool:\n        return who != {1}\n\n"
_BAN: Final = f'class Ban(Record):\n    label: str = "{VIEWER}"\n\n' + _EXCLUDES.format(
    "may_see(self, who: Principal)", "self.label"
)
SPELLINGS: Final = {
    "plain": RuleSyntax("class {name}({parent}):\n{policies}{head}{declared}{rest}"),
    "inherited": RuleSyntax(_BASE + "{policies}{head}{declared}{rest}\nclass {name}({name}Base):\n    pass\n"),
    "overridden": RuleSyntax(_WIDE + "class {name}({name}Base):\n{policies}", needs_policy=True),
    "mixin": RuleSyntax(
        _WIDE + "class {name}Mixin({parent}):\n{policies}\nclass {name}({name}Mixin, {name}Base):\n    pass\n",
        needs_policy=True,
    ),
    "redeclared": RuleSyntax(_BASE + "{policies}{head}{public}{rest}\nclass {name}({name}Base):\n{policies}{declared}"),
    "annotated": RuleSyntax("class {name}({parent}):\n{policies}{head}{annotated}{rest}"),
    "namesake": RuleSyntax(
        _BASE + "{policies}{head}{declared}{rest}\nclass {name}Mixin({parent}):\n{wide}"
        '    other: str = field.visible({policy}, "")\n\nclass {name}({name}Mixin, {name}Base):\n    pass\n',
        mistaken=_POLICIES,
    ),
    "unmarked override": RuleSyntax(
        _BASE + "    {policy} = anyone\n{head}{declared}{rest}\nclass {name}({name}Base):\n{unmarked}", mistaken=_POLICIES
    ),
    "unmarked gate": RuleSyntax(_OPEN + "    gate = {name}Base.may_see\n", mistaken=("gate",)),
    "bare annotation": RuleSyntax(_OPEN + "    slot: str\n", mistaken=("private field",)),
    "property": RuleSyntax(
        _OPEN + '    @property\n    def secret(self) -> str:\n        return ""\n', mistaken=("private in record",)
    ),
    "policy of a record": RuleSyntax(
        _BAN + _PLAIN + '{head}    slot: str = field.visible(Ban.may_see, "")\n{rest}',
        mistaken=("field policy",),
    ),
    "swapped parameters": RuleSyntax(
        _PLAIN
        + _EXCLUDES.format('swapped(self, who: Annotated[Principal, ""], row: Row)', f'"{VIEWER}"')
        + '{head}    slot: Table[Row] = field.visible(swapped, key="name")\n{rest}',
        mistaken=("row policy",),
    ),
}


@dataclass(frozen=True, slots=True)
class LeakPath:
    """A path other than the watch, such as a response or an export, through which a privacy test's secret could leak.

    channel: the name of this path in the record of what the viewer received.
    ask: the request with which the viewer probes it.
    members: the source of the document's members that implement it.
    before, beside: the source of other classes, placed above and below the document.
    after: a statement that ends each command.
    mistaken: whether the path's access check contains an authoring mistake. If so, the path is tested only for a secret that is
    a top-level field with a policy.
    refusable: whether `deploy` may reject a class with this path.

    `source.py` fills in the placeholders and adds an access check where the visibility rule needs one. The check is needed
    because Moot lets a handler or view deliberately reveal a hidden field of the document. A hidden field of a record can never
    be revealed in this way.
    """

    channel: str
    ask: Callable[[Simulation], object] = lambda subject: subject.visitor(VIEWER).view()
    members: str = ""
    before: str = ""
    beside: str = ""
    after: str = "pass"
    mistaken: bool = False
    refusable: bool = False


def _query(subject: Simulation) -> None:
    questions = (subject.aggregate, "Totals"), (subject.find, "Totals.listed"), (subject.feed, "Totals")
    for ask, name in questions:
        with contextlib.suppress(PermissionDenied):
            ask(name, by=VIEWER)
    with contextlib.suppress(PermissionDenied):
        for row in subject.find("Totals.listed", by=VIEWER).rows:
            subject.find("Totals.searched", {"words": f"{row['value']['name']}*"}, by=VIEWER)


def _identify(subject: Simulation) -> None:
    """Present claims that the handler refuses with the secret, accepts, and already knows. Then read."""
    for email in ("", VIEWER, VIEWER):
        with contextlib.suppress(PermissionDenied, Refused):
            subject.visitor(VIEWER).identify(email=email)
    subject.visitor(VIEWER).view()


def _view_of_a_chosen_viewer(kind: str) -> LeakPath:
    """Build a view whose `who` is not typed as `Principal`. The viewer passes the owner's name for it."""
    return LeakPath(
        "view",
        lambda subject: subject.visitor(VIEWER).view({"shown": {"who": OWNER}}),
        f"@read.view\ndef shown(self, who: {kind}) -> Note | None:\n"
        "    return self.copied() if self.may_see(Principal.parse(str(who))) else None",
        before='from typing import NewType\n\nPlayer = NewType("Player", Principal)\n',
        mistaken=True,
        refusable=True,
    )


def _event_with_a_wrong_policy(policy: str, *, members: str = "", before: str = "") -> LeakPath:
    """An event whose policy is meant to exclude the viewer. If `ctx.emit` rejects it, the handler uses a correct one."""
    announce = (
        "def announce(self, ctx: Command) -> None:\n"
        f"    try:\n        ctx.emit(Changed(self.copied()), to={policy})\n"
        "    except TypeError:\n        ctx.emit(Changed(self.copied()), to=self.may_see)"
    )
    return LeakPath(
        "patch", members=dedent(members) + announce, before=_CHANGED + before, after="self.announce(ctx)", mistaken=True
    )


_CHANGED: Final = "class Changed(Event):\n    note: Note\n"
_EXPORT: Final = "@read.export({to})\ndef exported(self) -> Note:\n    return self.copied()"
_INQUIRE: Final = f"""def inquire(self, ctx: Command) -> None:
    note: Note = self.copied()
    viewer = Principal.parse("{VIEWER}")
    ctx.ask(self.owner, note, then=self.heard, within=timedelta(days=1), disclose=True)
    if {{informs}}:
        ctx.ask(viewer, note, then=self.heard, within=timedelta(days=1))

@on.answer
def heard(self, ctx: Command, word: Maybe[str]) -> None:
    pass"""
EXITS: Final = {
    "read": LeakPath("view"),
    "history": LeakPath("history", lambda subject: subject.seen_by(VIEWER)),
    "view": LeakPath(
        "view",
        members="@read.view\ndef shown(self, {who}page: int = 0) -> {view}:\n    return {viewed}",
    ),
    "view by NewType": _view_of_a_chosen_viewer("Player"),
    "view by str": _view_of_a_chosen_viewer("str"),
    "answer": LeakPath(
        "answer to tell",
        lambda subject: subject.visitor(VIEWER).send("tell"),
        "@on.message({allow})\ndef tell(self, ctx: Command) -> {slot}:\n    ctx.sender = self.owner\n    return {place}",
    ),
    "refusal": LeakPath(
        "answer to object",
        lambda subject: subject.visitor(VIEWER).send("object"),
        "@on.message({allow})\ndef object(self, ctx: Command) -> None:\n    raise Declined(self.copied(), str(self.copied()))",
    ),
    "identify": LeakPath(
        "view",
        _identify,
        "@on.identify\ndef identified(self, ctx: Command, user: Identity) -> None:\n"
        "    if not user.email:\n        raise Declined(self.copied(), str(self.copied()))",
        before="from moot import Identity\n",
    ),
    "ask": LeakPath(
        "asks",
        lambda subject: subject.visitor(VIEWER).asks(),
        _INQUIRE,
        before="from moot import Maybe\n",
        after="self.inquire(ctx)",
    ),
    "http": LeakPath(
        "HTTP response",
        lambda subject: subject.visitor(VIEWER).http.get("/slot"),
        '@read.http("/slot", {allow})\ndef page(self) -> {slot}:\n    return {place}',
    ),
    "event": LeakPath("patch", after="ctx.emit(Changed(self.copied()), {to_self})", before=_CHANGED),
    "event with swapped parameters": _event_with_a_wrong_policy(
        "self.swapped",
        members=_EXCLUDES.format("swapped(self, who: Principal, event: Changed)", f'Principal.parse("{VIEWER}")'),
    ),
    "event with policy of a record": _event_with_a_wrong_policy("Ban.may_see", before=_BAN),
    "presence": LeakPath(
        "patch", members="cursors: Presence[Cursor] = {presence}", before="class Cursor(Record):\n    text: str\n"
    ),
    "export": LeakPath(
        "view",
        members=_EXPORT,
        beside="class Reader(Document):\n    gate = anyone\n"
        '    source = link(Subject.exported, key=lambda self: "document")\n\n'
        "    @on.delete\n    def remove(self, ctx: Command) -> bool:\n        return True\n\n"
        "    @read.view\n    def got(self) -> Note | None:\n        return self.source.value",
    ),
    "aggregate": LeakPath(
        "result of Totals",
        _query,
        _EXPORT,
        beside="class Totals(Aggregate, source=Subject.exported):\n"
        "    @read.gate\n    def enter(self, who: Principal) -> bool:\n        return {asks}\n\n"
        '    best = measure.top(3, by="rank")\n    listed = measure.index("name")\n'
        '    searched = measure.index(words={{"name": 5, "label": 1}}, ranked=True)',
    ),
}
_SHOW_ONLY_FIELDS: Final = ("read", "history", "identify")


class Shape(NamedTuple):
    """The specification of one document class that the privacy tests generate.

    It names one value in each of four dimensions: `SecretLocation`, `Rule`, `RuleSyntax` and `LeakPath`.
    """

    place: str
    rule: str
    spelling: str
    exit: str

    @property
    def is_possible(self) -> bool:
        """Whether these values can be combined in one class."""
        rule = RULES[self.rule]
        spelling = SPELLINGS[self.spelling]
        if EXITS[self.exit].mistaken:
            return (self.place, self.rule, self.spelling) == ("field", "field policy", "plain")
        if spelling.mistaken:
            return self.rule in spelling.mistaken and (self.place, self.exit) == ("field", "read")
        if spelling.needs_policy and not rule.condition:
            return False
        if self.spelling == "annotated" and rule.level is Level.GATE:
            return False
        if PLACES[self.place].keyed and self.hides_its_table != (rule.level is Level.RECORD):
            return False
        if rule.only_at_exit and (self.place == "window" or self.exit in _SHOW_ONLY_FIELDS):
            return False
        if self.exit == "presence" and rule.level is Level.RECORD:
            return False  # presence is not part of the state, so only its own field's policy guards it
        if (self.place, self.rule) == ("window", "private field") or (self.place, self.exit) == ("file", "export"):
            return False  # a private field has no window, and links carry no files
        return not (self.hides_its_table and self.exit in _SHOW_ONLY_FIELDS)

    @property
    def in_python(self) -> bool:
        """Whether it is a generated class, and not a slot of the class in TypeScript."""
        return self.spelling != TYPESCRIPT

    @property
    def hides_its_table(self) -> bool:
        """Whether the key of its table is a hidden field. No such table may be public, so only an exit can show it."""
        return self.place == "private key"

    @property
    def doubtful(self) -> tuple[str, ...]:
        """The dimensions whose values may cause `deploy` to reject the class. Empty if it must be accepted."""
        hides_in_event = self.exit == "event" and RULES[self.rule].level is Level.RECORD
        return (
            ("spelling",) * (self.spelling == "annotated" or (self.in_python and bool(SPELLINGS[self.spelling].mistaken)))
            + ("place",) * self.hides_its_table
            + ("exit",) * EXITS[self.exit].refusable
            + ("rule", "exit") * hides_in_event
        )
