"""Explanations of all deployment rules, printed by `moot space explain` and used to generate docs/authoring/refusals.md.

    python -m cluster.documents.deploy.lint_explanations > docs/authoring/refusals.md

Invariant: every finding code is explained here. Each `broken` example is rejected with that code, and each
`repaired` example is accepted. Tests load the examples and compare the generated page with the file.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from textwrap import indent
from typing import Final

from cluster.documents.deploy.remote_policies.entry_points import ENTRY_POINTS, Unattended
from cluster.documents.deploy.warnings.notices import Harmless

_IMPORTED: Final = re.compile(
    r"\b(Aggregate|Before|Blob|Command|Document|Event|Presence|Principal|Record|Refused|Table|anyone|field|link|measure|on|read)\b"
)


@dataclass(frozen=True, slots=True)
class Explanation:
    """The documentation of one deployment rule, with a failing and a passing example.

    code: the rule's identifier, as it appears in deployment errors.
    refused, instead: what the rule rejects and what to write instead, as shown in the table of rules.
    why: the purpose of the rule.
    broken, repaired: example modules, without the import from moot. Empty if a Python module cannot violate the rule.
    entry: the document class, if the example has several.
    deployed: the previously deployed module, for rules about new versions.
    needs_consent: whether a confirmation or `--force` overrides the rule. The test kit does not apply such a rule.
    """

    code: str
    refused: str
    instead: str
    why: str
    broken: str = ""
    repaired: str = ""
    entry: str = ""
    deployed: str = ""
    needs_consent: bool = False


def whole(module: str) -> str:
    """Return an example module with its import from moot added."""
    library, blank, rest = module.partition("\n\n") if module.startswith(("import ", "from ")) else ("", "", module)
    names = ", ".join(sorted(set(_IMPORTED.findall(rest))))
    return f"{library}{blank}from moot import {names}\n\n{rest}"


def _stage(body: str, *, top: str = "", fields: str = "    notes: list[str] = field.public()\n") -> str:
    """Return the source of a document whose only handler has this body."""
    handler = f"    @on.message\n    def act(self, ctx: Command) -> None:\n{indent(body, ' ' * 8)}\n"
    return f"{top}\n\nclass Stage(Document):\n    gate = anyone\n\n{fields}\n{handler}".lstrip("\n")


def _waiting(body: str) -> str:
    """Return the source of a document whose only flow has this body."""
    flow = f"async def remind(self, ctx: Command) -> None:\n{indent(body, ' ' * 4)}"
    start = "@on.message\ndef act(self, ctx: Command) -> None:\n    ctx.start(self.remind)"
    notes = "notes: list[str] = field.public()"
    return "from datetime import timedelta\n\n" + _class(f"gate = anyone\n\n{notes}\n\n{start}\n\n{flow}")


def _class(body: str, name: str = "Stage") -> str:
    return f"class {name}(Document):\n{indent(body, ' ' * 4)}\n"


def _aggregate(measures: str) -> str:
    return f"\n\nclass Scores(Aggregate, source=Stage.score):\n    gate = anyone\n\n    {measures}\n"


_SCORED: Final = "class Score(Record):\n    player: str\n    points: int\n\n\n" + _class(
    "gate = anyone\n\npoints: int = field.public(0)\n\n"
    "@read.export\ndef score(self) -> Score:\n    return Score('ann', self.points)"
)

_VERSION: Final = "class Note(Document, version={}):\n    gate = anyone\n\n"
_ALARM: Final = "\n    @on.alarm\n    def {}(self, ctx: Command) -> None:\n        pass\n"
_ARMED: Final = (
    "from datetime import timedelta\n\n"
    "class Note(Document):\n    gate = anyone\n\n    @on.construct\n    def begin(self, ctx: Command) -> None:\n"
    "        ctx.after(timedelta(days=1), self.{})\n"
)

_ADDING: Final = "class Job(Record):\n    name: str\n\n\n" + _class(
    "gate = anyone\n\njobs: Table[Job] = field.public(key='name')\n\n"
    "@on.message\ndef add(self, ctx: Command, name: str) -> None:\n    self.jobs.{put}(Job(name))"
)

_DIFFERING: Final = (
    Explanation(
        "ambient-time",
        "Clocks: `time`, `datetime.now()`",
        "`ctx.now`",
        "A replay must see the same time as the original command. `ctx.now` is identical on every replica.",
        _stage("self.notes.append(str(time.time()))", top="import time"),
        _stage("self.notes.append(ctx.now.isoformat())"),
    ),
    Explanation(
        "randomness",
        "`random`, `secrets`",
        "`ctx.random`, `ctx.new_id()`",
        "Replicas must draw the same values. `ctx.random` and `ctx.new_id()` use a seed that is logged with the command and "
        "that clients cannot guess.",
        _stage("self.notes.append(str(random.random()))", top="import random"),
        _stage("self.notes.append(str(ctx.random.below(6)))"),
    ),
    Explanation(
        "identity",
        "`id(value)`",
        "`ctx.new_id()`, or a row's key",
        "`id` returns a memory address.",
        _stage("self.notes.append(str(id(self)))"),
        _stage("self.notes.append(str(ctx.new_id()))"),
    ),
    Explanation(
        "hash",
        "`hash(value)` outside `__hash__`",
        "the value itself, for example as a dictionary key",
        "The hash of a string differs between processes.",
        _stage("self.notes.append(str(hash('a')))"),
        _stage("self.notes.append('a')"),
    ),
    Explanation(
        "platform",
        "The machine's locale, time zone and Unicode tables",
        "UTC, or an explicit `ZoneInfo`; format times as in `f'{ctx.now:%H:%M}'`",
        "Replicas run on machines whose settings and tables differ.",
        _stage("self.notes.append(str(ctx.now.astimezone()))"),
        _stage("self.notes.append(f'{ctx.now:%A, %H:%M}')"),
    ),
    Explanation(
        "encoding",
        "Rare encodings, such as `cp437`",
        "`utf-8`, `ascii`, `latin-1`, `cp1252` or `utf-16`",
        "Only common file encodings are supported. Others are slow or differ between Python versions.",
        _stage("self.notes.append(b'tea'.decode('cp437'))"),
        _stage("self.notes.append(b'tea'.decode('cp1252', errors='replace'))"),
    ),
    Explanation(
        "input-output",
        "Files, sockets, processes, logging",
        "a message that carries the input, or `ctx.ask` to have a worker perform the I/O",
        "A handler runs on every replica and in every replay, so its side effects would be repeated.",
        _stage("self.notes.append(open('notes.txt').read())"),
        _class(
            "gate = anyone\n\nnotes: list[str] = field.public()\n\n"
            "@on.message\ndef act(self, ctx: Command, text: str) -> None:\n    self.notes.append(text)"
        ),
    ),
    Explanation(
        "secrets",
        "`hmac`",
        "a proxy in front of Moot that verifies the signatures",
        "The HMAC key would be stored on every replica and in every log.",
        "import hmac\n\n"
        + _class(
            "gate = anyone\n\npaid: bool = field.public(False)\n\n"
            "@on.message\ndef pay(self, ctx: Command, body: str, proof: str) -> None:\n"
            "    self.paid = hmac.new(b'key', body.encode(), 'sha256').hexdigest() == proof"
        ),
        _class(
            "gate = anyone\n\npaid: bool = field.public(False)\n\n"
            "@on.message\ndef pay(self, ctx: Command) -> None:\n    self.paid = ctx.sender == 'checkout@acme'"
        ),
    ),
    Explanation(
        "threads",
        "Threads, locks, queues",
        "plain functions",
        "A document executes commands serially, so it needs no synchronization.",
        _stage("threading.Thread(target=self.notes.clear).start()", top="import threading"),
        _stage("self.notes.clear()"),
    ),
    Explanation(
        "async",
        "`async for` and `async with`",
        "`for` with an `await` in its body",
        "A flow can be suspended only at an explicit `await`, where later versions of the code can resume it.",
        _waiting("async for note in self.notes:\n    pass"),
        _waiting("for note in self.notes:\n    await ctx.sleep(timedelta(days=1))"),
    ),
    Explanation(
        "flow",
        "An `await` at which a flow cannot be resumed",
        "the form that the error suggests",
        "A waiting flow is stored as the name of its `await` and the variables that it still needs. A later version of the "
        "code must be able to resume the flow from these.",
        _waiting("ctx.sleep(timedelta(days=1))"),
        _waiting("await ctx.sleep(timedelta(days=1))"),
    ),
)
_PYTHON: Final = (
    Explanation(
        "import",
        "Modules that the API reference does not list, and `import *`",
        "a copy of the module in the bundle; an explicit list of names instead of `*`",
        "Only deterministic modules without side effects can be imported.",
        _stage("self.notes.append(json.dumps({}))", top="import json"),
        _stage("self.notes.append('{}')"),
    ),
    Explanation(
        "undefined-name",
        "An undefined name",
        "an import, or the correct name",
        "The line would fail at run time. Usually an import is missing.",
        _stage("self.notes.append(str(sqrt(2)))"),
        _stage("self.notes.append(str(sqrt(2)))", top="from math import sqrt"),
    ),
    Explanation(
        "builtin",
        "Built-ins that the API reference does not list, such as `KeyboardInterrupt`",
        "a listed built-in",
        "Some built-ins terminate the process or have no meaning in a document.",
        _stage("raise KeyboardInterrupt"),
        _stage("raise ValueError('not now')"),
    ),
    Explanation(
        "reflection",
        "Reflection, such as `getattr`, `eval` and `vars`",
        "the name of the attribute or type, written out in the source",
        "Names that are computed at run time would bypass the static checks.",
        _stage("getattr(self, 'notes').clear()"),
        _stage("self.notes.clear()"),
    ),
    Explanation(
        "regular-expression",
        "`re`",
        "`str` methods",
        "The cost of a match cannot be bounded in advance.",
        _stage("self.notes = [note for note in self.notes if re.match('[a-z]', note)]", top="import re"),
        _stage("self.notes = [note for note in self.notes if note[:1].islower()]"),
    ),
    Explanation(
        "special-name",
        "Dunder names, such as `__dict__`",
        "a function or operator",
        "Dunder names expose the interpreter's internals.",
        _stage("self.notes.append(str(ctx.__dict__))"),
        _stage("self.notes.append(type(ctx).__name__)"),
    ),
    Explanation(
        "private-name",
        "Names with a leading underscore that the bundle does not define",
        "a public name",
        "These names are internal to the runtime and may change.",
        _stage("self.notes.append(str(ctx._seed))"),
        _stage("self.notes.append(str(ctx.index))"),
    ),
    Explanation(
        "shadowing",
        "Rebinding names such as `list`, `str` and `self`",
        "another name",
        "Metering recognizes built-in types by name, so those names must keep their meaning.",
        _stage("list = self.notes\nlist.clear()"),
        _stage("notes = self.notes\nnotes.clear()"),
    ),
    Explanation(
        "super",
        "`super(Class, self)`",
        "`super()`",
        "`super()` finds the class automatically; explicit arguments could name a different one.",
        _stage("super(Stage, self).gate(ctx.sender)"),
        _stage("pass"),
    ),
    Explanation(
        "property",
        "Calling `property`, `staticmethod` or `classmethod`",
        "the decorator form",
        "Documents support these only as decorators.",
        _class("gate = anyone\n\ndef whole(self) -> int:\n    return 1\n\ntotal = property(whole)"),
        _class("gate = anyone\n\n@property\ndef total(self) -> int:\n    return 1"),
    ),
    Explanation(
        "pattern",
        "A `case` pattern that captures a method of a built-in type",
        "a call of the method in the body of the `case`",
        "Calls of these methods are metered, and a pattern would capture the unmetered method.",
        _stage("match 'x':\n    case str(join=join):\n        pass"),
        _stage("match 'x':\n    case str():\n        pass"),
    ),
    Explanation(
        "chained-membership",
        "`a in b in c`",
        "two comparisons",
        "It means `a in b and b in c`, which is rarely intended.",
        _stage("if 'a' in self.notes in ([], []):\n    self.notes.clear()"),
        _stage("if 'a' in self.notes:\n    self.notes.clear()"),
    ),
    Explanation(
        "complex",
        "Complex numbers",
        "two floats",
        "Complex numbers cannot be stored and have no JSON form.",
        _stage("self.notes.append(str(1j))"),
        _stage("self.notes.append(str((0.0, 1.0)))"),
    ),
    Explanation(
        "long-number",
        "Integers beyond 2**2048",
        "a smaller integer",
        "Arithmetic on unbounded integers has unbounded cost.",
        _stage(f"self.notes.append(str({10**700}))"),
        _stage("self.notes.append(str(10**9))"),
    ),
    Explanation(
        "generator",
        "`yield` in a handler, or in a `try` that has a `finally`",
        "a list, or `yield` outside the `try`",
        "An abandoned generator runs its `finally` blocks when it is collected, at a different time on each node.",
        _stage(
            "self.notes.extend(names())", top="def names():\n    try:\n        yield 'a'\n    finally:\n        print('done')"
        ),
        _stage("self.notes.extend(names())", top="def names():\n    yield 'a'\n    print('done')"),
    ),
    Explanation(
        "bare-except",
        "`except:`",
        "`except Exception:`",
        "A bare `except` would catch the error that stops a command when it runs out of steps. `except Exception` does not.",
        _stage("try:\n    self.notes.pop()\nexcept:\n    pass"),
        _stage("try:\n    self.notes.pop()\nexcept IndexError:\n    pass"),
    ),
    Explanation(
        "finally",
        "`return`, `break` or `continue` in a `finally`",
        "the same statement after the block",
        "Jumping out of a `finally` block discards the exception, even a refusal or the error that stops a command when it "
        "runs out of steps.",
        _stage("for note in self.notes:\n    try:\n        self.notes.remove(note)\n    finally:\n        break"),
        _stage("for note in self.notes:\n    self.notes.remove(note)\n    break"),
    ),
    Explanation(
        "exception-group",
        "`except*`",
        "`except`",
        "Exception groups are for concurrent work, which documents do not have.",
        _stage("try:\n    self.notes.pop()\nexcept* IndexError:\n    pass"),
        _stage("try:\n    self.notes.pop()\nexcept IndexError:\n    pass"),
    ),
    Explanation(
        "nested-class",
        "A class inside a function",
        "a module-level class",
        "A class that is defined at run time is a different class in each call.",
        _stage("class Note:\n    pass"),
        _stage("self.notes.append(Note('a').text)", top="class Note(Record):\n    text: str"),
    ),
    Explanation(
        "base-class",
        "Subclasses of containers such as `list` and `dict`",
        "a `Record` that holds the container",
        "A subclass of a built-in container would bypass metering and rollback.",
        _stage("pass", top="class Notes(list):\n    pass"),
        _stage("pass", top="class Notes(Record):\n    texts: list[str]"),
    ),
    Explanation(
        "syntax",
        "Source that is not valid Python 3.11",
        "Python 3.11 syntax",
        "Every supported Python version must interpret the bundle identically.",
        "class Stage(Document)\n    gate = anyone\n",
        _class("gate = anyone"),
    ),
)
_MODULES: Final = (
    Explanation(
        "top-level",
        "Side effects in module or class bodies",
        "the same code in a handler",
        "Nodes load modules at different times, so module and class bodies may contain only declarations.",
        _stage("pass", top="print('loaded')"),
        _stage("print('running')"),
    ),
    Explanation(
        "module-mutable",
        "Mutating a module-level object",
        "a field, or a copy",
        "All documents share the module, so its lists, dictionaries and sets are constants. Only decorators may add to them.",
        _stage("SEEN.append('a')", top="SEEN = ['b']"),
        _stage("self.notes = [*SEEN, 'a']", top="SEEN = ['b']"),
    ),
    Explanation(
        "mutable-default",
        "`def more(found=[])`",
        "`def more(found=())`",
        "A default value is created once and shared by all calls.",
        _stage("self.notes.extend(more())", top="def more(found=[]):\n    return found"),
        _stage("self.notes.extend(more())", top="def more(found=()):\n    return found"),
    ),
    Explanation(
        "global",
        "`global`",
        "a field",
        "A module must not change while documents run.",
        _stage("global count\ncount = 1", top="count = 0"),
        _stage("self.count += 1", fields="    count: int = field.public(0)\n"),
    ),
    Explanation(
        "load",
        "A module that raises on import",
        "a fix for the reported line",
        "Nodes must load the code before a document can use it.",
        _stage("pass", top="LIMIT = (1, 2)[5]"),
        _stage("pass", top="LIMIT = (1, 2)[1]"),
    ),
    Explanation(
        "entry",
        "A bundle without exactly one document class",
        "one document class, or `FILE.py:Class` on the command line to select one",
        "All documents of a space have the same class.",
        "class Note(Record):\n    text: str\n",
        _class("gate = anyone"),
    ),
    Explanation(
        "pin",
        "A comment or project key that asks for the rules of an earlier release",
        "no pin, after the steps in the changelog",
        "All code gets the same rules, and some of them differ from those that it asks for.",
    ),
    Explanation(
        "access",
        "A deployment that exposes more only because it replaces code of an earlier release",
        "the change that the finding names, or `--force` to accept the wider access",
        "Earlier releases left out some static files, spaces and page access, and ran an adoption for fewer users.",
    ),
    Explanation(
        "manifest",
        "An invalid `document.json`",
        "only the members that the manifest format defines",
        "The manifest declares the state and handlers of a WebAssembly document.",
    ),
    Explanation(
        "module",
        "An incompatible WebAssembly module",
        "a module from `moot wasm build`",
        "The module must run identically on every node, without system calls.",
    ),
)
_CLASSES: Final = (
    Explanation(
        "gate",
        "A class without a gate",
        "`gate = anyone`, or a `@read.gate`",
        "A class must declare who may connect, even if it admits all principals.",
        _class("notes: list[str] = field.public()"),
        _class("gate = anyone\n\nnotes: list[str] = field.public()"),
    ),
    Explanation(
        "construct",
        "Two constructors, or an `__init__`",
        "one `@on.construct`",
        "A document has at most one constructor.",
        _class(
            "gate = anyone\n\n@on.construct\ndef one(self, ctx: Command) -> None:\n    pass\n\n"
            "@on.construct\ndef two(self, ctx: Command) -> None:\n    pass"
        ),
        _class("gate = anyone\n\n@on.construct\ndef one(self, ctx: Command) -> None:\n    pass"),
    ),
    Explanation(
        "handler",
        "Two handlers with the same name",
        "distinct names",
        "Python would silently discard the first handler.",
        _class(
            "gate = anyone\n\n@on.message\ndef act(self, ctx: Command) -> None:\n    pass\n\n"
            "@on.message\ndef act(self, ctx: Command, text: str) -> None:\n    pass"
        ),
        _class(
            "gate = anyone\n\n@on.message\ndef act(self, ctx: Command) -> None:\n    pass\n\n"
            "@on.message\ndef say(self, ctx: Command, text: str) -> None:\n    pass"
        ),
    ),
    Explanation(
        "decorators",
        "A function with both an `on` and a `read` decorator, or another decorator that hides one of these",
        "two functions, or another decorator order",
        "Decorators can be stacked, but a function is either read-only or a handler.",
        _class("gate = anyone\n\n@read.view\n@on.message\ndef total(self, ctx: Command) -> int:\n    return 1"),
        _class("gate = anyone\n\n@read.view\n@read.export\ndef total(self) -> int:\n    return 1"),
    ),
    Explanation(
        "connection",
        "Two `@on.connect` or `@on.disconnect` handlers",
        "one combined handler",
        "Their order would be undefined.",
        _class(
            "gate = anyone\n\nguests: list[Principal] = field.public()\n\n"
            "@on.connect\ndef arrive(self, ctx: Command) -> None:\n    self.guests.append(ctx.sender)\n\n"
            "@on.connect\ndef greet(self, ctx: Command) -> None:\n    self.guests.append(ctx.sender)"
        ),
        _class(
            "gate = anyone\n\nguests: list[Principal] = field.public()\n\n"
            "@on.connect\ndef arrive(self, ctx: Command) -> None:\n    self.guests.append(ctx.sender)"
        ),
    ),
    Explanation(
        "http-route",
        "A duplicate or invalid HTTP path",
        "a distinct, valid path",
        "A request must match at most one handler. /static is reserved for files, and names in braces are parameters.",
        _class(
            'gate = anyone\n\n@read.http("/feed/{page}")\ndef feed(self, page: int) -> str:\n    return "feed"\n\n'
            '@read.http("/feed/{name}")\ndef named(self, name: str) -> str:\n    return name'
        ),
        _class(
            'gate = anyone\n\n@read.http("/feed/{page}")\ndef feed(self, page: int) -> str:\n    return "feed"\n\n'
            '@read.http("/named/{name}")\ndef named(self, name: str) -> str:\n    return name'
        ),
    ),
    Explanation(
        "signature",
        "Invalid parameters for the kind of handler",
        "`(self, ctx: Command, ...)` with named parameters",
        "The parameters form the handler's wire schema, so each needs a name. `ctx` comes first.",
        _class("gate = anyone\n\n@on.message\ndef act(self, text: str) -> None:\n    pass"),
        _class("gate = anyone\n\n@on.message\ndef act(self, ctx: Command, text: str) -> None:\n    pass"),
    ),
    Explanation(
        "annotation",
        "A field, parameter or result without a supported type",
        "a state type",
        "The annotations form the document's schema.",
        _class("gate = anyone\n\nnotes: object = field.public()"),
        _class("gate = anyone\n\nnotes: list[str] = field.public()"),
    ),
    Explanation(
        "default",
        "A default that does not match its parameter's type",
        "a value of that type",
        "Clients see the default in the schema.",
        _class("gate = anyone\n\n@on.message\ndef act(self, ctx: Command, count: int = 'one') -> None:\n    pass"),
        _class("gate = anyone\n\n@on.message\ndef act(self, ctx: Command, count: int = 1) -> None:\n    pass"),
    ),
    Explanation(
        "policy",
        "A function without `@read.policy` that is used as a policy or overrides a policy",
        "`@read.policy`",
        "A policy decides who may see a value, so it must be declared read-only.",
        _class(
            "gate = anyone\n\ndef everybody(self, who: Principal) -> bool:\n    return True\n\n"
            "notes: list[str] = field.visible(everybody)"
        ),
        _class(
            "gate = anyone\n\n@read.policy\ndef everybody(self, who: Principal) -> bool:\n    return True\n\n"
            "notes: list[str] = field.visible(everybody)"
        ),
    ),
    Explanation(
        "view",
        "A view with the same name as a field",
        "another name",
        "Views and fields share one namespace in the data that viewers receive.",
        _class("count: int = field.public(0)", "Base")
        + "\n\nclass Stage(Base):\n    gate = anyone\n\n    @read.view\n    def count(self) -> int:\n        return 1\n",
        _class("count: int = field.public(0)", "Base")
        + "\n\nclass Stage(Base):\n    gate = anyone\n\n    @read.view\n    def more(self) -> int:\n        return 2\n",
        "document:Stage",
    ),
    Explanation(
        "channel",
        "A handler name that is not a valid channel name",
        "a letter, then at most 62 letters, digits and underscores",
        "A handler's name is also the name of its channel.",
        _class("gate = anyone\n\n@on.message\ndef _act(self, ctx: Command) -> None:\n    pass"),
        _class("gate = anyone\n\n@on.message\ndef act(self, ctx: Command) -> None:\n    pass"),
    ),
    Explanation(
        "reserved-name",
        "Attributes named `on`, `read` or `field`",
        "another name",
        "They would shadow Moot's own `on`, `read` and `field` in the rest of the class body.",
        _class("gate = anyone\n\n@on.message\ndef read(self, ctx: Command) -> None:\n    pass"),
        _class("gate = anyone\n\n@on.message\ndef look(self, ctx: Command) -> None:\n    pass"),
    ),
    Explanation(
        "write-in-read",
        "A `@read` function that writes",
        "`@on.message`",
        "`@read` functions run on any node whenever a client reads, so they must not change the state.",
        _class(
            "gate = anyone\n\nlooks: int = field.public(0)\n\n@read.view\ndef seen(self) -> int:\n"
            "    self.looks += 1\n    return self.looks"
        ),
        _class(
            "gate = anyone\n\nlooks: int = field.public(0)\n\n@on.message\ndef look(self, ctx: Command) -> int:\n"
            "    self.looks += 1\n    return self.looks"
        ),
    ),
    Explanation(
        "on-missing",
        '`on_missing="create"` with required constructor parameters',
        "parameter defaults",
        "Creation on first use supplies no constructor arguments.",
        'class Stage(Document, on_missing="create"):\n    gate = anyone\n\n    @on.construct\n'
        "    def open(self, ctx: Command, title: str) -> None:\n        pass\n",
        'class Stage(Document, on_missing="create"):\n    gate = anyone\n\n    @on.construct\n'
        '    def open(self, ctx: Command, title: str = "") -> None:\n        pass\n',
    ),
)
_OWNED: Final = (
    "gate = anyone\n\nowner: str = field.public('ann@acme')\n\n"
    "@read.policy\ndef is_owner(self, who: Principal) -> bool:\n    return who == self.owner\n\n"
)
_REVEAL: Final = _OWNED + "@on.message\ndef reveal(self, ctx: Command) -> str:\n    {}\n    return 'secret'"
_REQUIRE_OWNER: Final = "if not self.is_owner(ctx.sender):\n        raise Refused('owners only')"
_RESET: Final = _OWNED + "@on.http('/reset'{})\n@on.message(allow=is_owner)\ndef reset(self, ctx: Command) -> None:\n    pass"
_HAND: Final = (
    "gate = anyone\n\nhands: dict[Principal, str] = field.private()\n\n"
    "@read.view\ndef hand(self, {0}: Principal) -> str:\n    return self.hands.get({0}, '')"
)
_AUTHORED: Final = (
    "class Line(Record):\n    author: Principal\n\n    @read.{}\n    def is_author(self, who: Principal) -> bool:\n"
    "        return who == self.author\n\n    text: str = {}\n\n\n"
    + _class("gate = anyone\n\nlines: list[Line] = field.public()")
)
_MIXIN: Final = (
    "class {0}:\n    @read.policy\n    def {1}(self, who: Principal) -> bool:\n        return who.agent == '{2}'\n\n"
    "    {2}_notes: str = field.visible({1}, '')\n\n\n"
)
_MIXED: Final = "class Stage(Wiki, Payroll, Document):\n    gate = anyone\n"
_INEFFECTIVE: Final = (
    Explanation(
        "constant-test",
        "A test of a policy, method or generator that is not called or consumed, of a `Maybe[None]`, or of a constant, as in "
        '`who == self.owner or "admin"` and `assert (a, "why")`',
        "the call, `any(...)`, `.present`, or a comparison for each alternative. For an optional function, `is not None`",
        "The test always has the same outcome, so `if not self.is_owner` would admit everyone.",
        _class(_REVEAL.format(_REQUIRE_OWNER.replace("(ctx.sender)", ""))),
        _class(_REVEAL.format(_REQUIRE_OWNER)),
    ),
    Explanation(
        "discarded-check",
        "A statement that only calls a policy, compares values, names a method, or creates a refusal or a generator",
        "`if` and `raise`. To discard a result deliberately, `_ = ...`",
        "The handler would continue regardless of the result.",
        _class(_REVEAL.format("self.is_owner(ctx.sender)")),
        _class(_REVEAL.format(_REQUIRE_OWNER)),
    ),
    Explanation(
        "dropped-policy",
        "A second decorator or an override that omits `allow=` or `to=`",
        "the policy again, or `allow=anyone` or `to=anyone`. For a view, constructor or connection handler, a second function",
        "A policy guards only its own decorator. Alarms, answers, links and upgrades need none, because the document itself "
        "arranges them.",
        _class(_RESET.format("")),
        _class(_RESET.format(", allow=is_owner")),
    ),
    Explanation(
        "viewer",
        "A positional `Principal` parameter of a view that does not begin with `who: Principal`",
        "`who` for the viewer, or a keyword-only parameter, as in `(self, *, author: Principal)`",
        "The caller chooses every other argument, so any client could pass another user.",
        _class(_HAND.format("me")),
        _class(_HAND.format("who")),
    ),
    Explanation(
        "misplaced",
        "A handler, view or gate in a record, a handler, view or listing policy in an aggregate, or a `@read.policy` named "
        "`listing`",
        "the member in the document class, `field.visible` in a record, or `@read.listing`",
        "Nothing would ever apply it.",
        _AUTHORED.format("gate", "''"),
        _AUTHORED.format("policy", "field.visible(is_author, '')"),
    ),
    Explanation(
        "ambiguous-policy",
        "Two unrelated bases that each define and use a policy of the same name",
        "distinct names",
        "One policy would override the other by accident.",
        _MIXIN.format("Wiki", "may_read", "ann") + _MIXIN.format("Payroll", "may_read", "bob") + _MIXED,
        _MIXIN.format("Wiki", "may_read", "ann") + _MIXIN.format("Payroll", "may_audit", "bob") + _MIXED,
    ),
)
_STATE: Final = (
    Explanation(
        "stored-twice",
        "One object stored in two places",
        "the object in one place and its key in the other, or a `copy.deepcopy`",
        "The state is a tree. Two references to one object would become independent copies after the handler.",
        "class Player(Record):\n    name: str\n    hp: int = 9\n\n"
        + _class(
            "gate = anyone\n\nplayers: dict[str, Player] = field.public()\nbest: Player | None = field.public(None)\n\n"
            "@on.message\ndef heal(self, ctx: Command, name: str) -> None:\n"
            "    self.players[name].hp += 1\n    self.best = self.players[name]"
        ),
        "class Player(Record):\n    name: str\n    hp: int = 9\n\n"
        + _class(
            "gate = anyone\n\nplayers: dict[str, Player] = field.public()\nbest: str = field.public('')\n\n"
            "@on.message\ndef heal(self, ctx: Command, name: str) -> None:\n"
            "    self.players[name].hp += 1\n    self.best = name"
        ),
    ),
    Explanation(
        "subclass",
        "An instance of a Record subclass in a field that is declared with the base class",
        "one class, with an Enum for the kind",
        "A field holds records of exactly one class, so that every reader knows their schema.",
        "class Shape(Record):\n    x: int\n\nclass Circle(Shape):\n    radius: int = 1\n\n"
        + _stage("self.shapes.append(Circle(1))", fields="    shapes: list[Shape] = field.public()\n"),
        "from enum import Enum\n\nclass Kind(Enum):\n    POINT = 'point'\n    CIRCLE = 'circle'\n\n"
        "class Shape(Record):\n    kind: Kind\n    x: int\n    radius: int = 0\n\n"
        + _stage("self.shapes.append(Shape(Kind.CIRCLE, 1, radius=1))", fields="    shapes: list[Shape] = field.public()\n"),
    ),
    Explanation(
        "table-method",
        "List or dictionary methods that `Table` does not have",
        "`put(row)`, `order_by(...)`, `name_of(row)`",
        "A `Table` names its rows by key or id. Rows cannot be inserted at a position or under another name.",
        _ADDING.format(put="append"),
        _ADDING.format(put="put"),
    ),
    Explanation(
        "privacy",
        "A visibility marker, such as `field.private()`, where it would have no effect; or a visible table whose key field "
        "is private",
        "the marker as a field's value, as in `pin: int = field.private()`; for the table, a public key field, or `index=` "
        "instead of `key=`",
        "A marker is valid only as the value of a Document or Record field, and a record that redeclares a hidden field "
        "must repeat the marker. A client that sees a table's rows also sees their keys, even if the table is a handler's "
        "result.",
        "class Vote(Record):\n    who: str = field.private()\n    choice: str = field.public()\n\n"
        + _class("gate = anyone\n\nvotes: Table[Vote] = field.public(key='who')"),
        "class Vote(Record):\n    who: str = field.private()\n    choice: str = field.public()\n\n"
        + _class("gate = anyone\n\nvotes: Table[Vote] = field.public()"),
    ),
    Explanation(
        "blob",
        "A `Blob` parameter of an alarm or view",
        "its `hash`",
        "A file's bytes are retained only while a field holds the Blob, and the arguments of alarms and views are not "
        "stored in a field.",
        "from datetime import timedelta\n\n"
        + _class(
            "gate = anyone\n\n@on.message\ndef hang(self, ctx: Command, picture: Blob) -> None:\n"
            "    ctx.after(timedelta(days=1), self.fade, picture)\n\n"
            "@on.alarm\ndef fade(self, ctx: Command, picture: Blob) -> None:\n    pass"
        ),
        "from datetime import timedelta\n\n"
        + _class(
            "gate = anyone\n\npicture: Blob | None = field.public(None)\n\n"
            "@on.message\ndef hang(self, ctx: Command, picture: Blob) -> None:\n    self.picture = picture\n"
            "    ctx.after(timedelta(days=1), self.fade, picture.hash)\n\n"
            "@on.alarm\ndef fade(self, ctx: Command, hash: str) -> None:\n"
            "    if self.picture and self.picture.hash == hash:\n        self.picture = None"
        ),
    ),
    Explanation(
        "event",
        "An `Event` with private fields",
        "`ctx.emit(event, to=policy)`",
        "Every recipient of an event receives all its fields.",
        "class Rolled(Event):\n    face: int\n    seed: int = field.private(0)\n\n" + _class("gate = anyone"),
        "class Rolled(Event):\n    face: int\n\n" + _class("gate = anyone"),
    ),
    Explanation(
        "presence",
        "Reading a `Presence` field",
        "a message that carries the value",
        "Presence is not logged, so code that read it could not be replayed.",
        "class Cursor(Record):\n    at: int\n\n"
        + _class(
            "gate = anyone\n\ncursors: Presence[Cursor] = field.public()\n\n"
            "@on.message\ndef count(self, ctx: Command) -> int:\n    return len(self.cursors)"
        ),
        "class Cursor(Record):\n    at: int\n\n"
        + _class(
            "gate = anyone\n\ncursors: Presence[Cursor] = field.public()\n\n"
            "@on.message\ndef count(self, ctx: Command, seen: int) -> int:\n    return seen"
        ),
    ),
)
_UNATTENDED: Final = [name for name, entry in ENTRY_POINTS.items() if isinstance(entry, Unattended)]
_STAFFED: Final = (
    _class(
        "gate = anyone\n\nagents: list[Principal] = field.private()\n\n@read.policy(shared_with='stage')\n"
        "def is_agent(self, who: Principal) -> bool:\n    return who in self.agents",
        "Team",
    )
    + "\n\n"
    + _class(
        "gate = anyone\nis_agent = read.policy_of(Team.is_agent, key='team')\n\nteam: str = field.public('acme')\n\n"
        "@read.view\ndef staffed(self{}) -> bool:\n    return self.is_agent({})"
    )
)
_BANS: Final = (
    "gate = anyone\n\nbanned: list[Principal] = field.private()\n\n"
    "@read.export\ndef bans(self) -> list[Principal]:\n    return self.banned"
)
_CLUB: Final = f"class Club(Document, space='clubs'):\n{indent(_BANS, ' ' * 4)}\n\n\n"
_CLUB_LINK: Final = "    club = link(Club.bans, key=lambda self: 'main')\n"
_LOBBY: Final = (
    f"{_CLUB}class Stage(Document, on_missing='create'):\n{_CLUB_LINK}\n"
    "    @read.gate\n    def enter(self, who: Principal) -> bool:\n{}        return who not in self.club.get([])\n"
)
_OTHERS: Final = (
    Explanation(
        "link",
        "A link to a value that is not exported",
        "a `@read.export`",
        "Other documents can read only a document's exports.",
        ""
        + _class("gate = anyone\n\nname: str = field.public('')", "Profile")
        + _class("gate = anyone\n\nhost = link(Profile.name, key=lambda self: 'ann')"),
        ""
        + _class(
            "gate = anyone\n\nname: str = field.public('')\n\n@read.export\ndef known(self) -> str:\n    return self.name",
            "Profile",
        )
        + _class("gate = anyone\n\nhost = link(Profile.known, key=lambda self: 'ann')"),
        entry="document:Stage",
    ),
    Explanation(
        "wrong-space",
        "A link, `read.policy_of` or scope whose class suggests another space than the one that it would read",
        "a `space=` on the class that it names, and none on a base that several spaces share",
        "A base of a document's own class stands for its own space, and a class does not inherit the space of its base.",
        f"{_CLUB}class Stage(Club):\n{_CLUB_LINK}",
        _class(_BANS, "Base") + f"\n\nclass Club(Base, space='clubs'):\n    pass\n\n\nclass Stage(Base):\n{_CLUB_LINK}",
        entry="document:Stage",
    ),
    Explanation(
        "empty-link",
        "Without a test of `.present`: a gate or policy that admits if a link is empty. In a class with "
        '`on_missing="create"`, also a gate that does not evidently admit only by the value of a link',
        "a test of `.present` that decides who has access without a value, or explicit creation",
        "A link is empty if its source is deleted or fails, and while a first use creates the document. The policy would then "
        "ignore a list of bans.",
        _LOBBY.format(""),
        _LOBBY.format("        if not self.club.present:\n            return who.agent == 'host'\n"),
        entry="document:Stage",
    ),
    Explanation(
        "policy-of",
        "A `read.policy_of` whose policy is not shared with the space or is itself another document's, or whose `key` is not a "
        "string field. Without consent: a new version that stops sharing a policy",
        "`@read.policy(shared_with=...)` with the name of every space that uses the policy",
        "A verdict reveals who has a role, so a document gives it only to the spaces that its policy names. "
        "In any other space, the policy admits nobody.",
        _STAFFED.format(", who: Principal", "who").replace("(shared_with='stage')", ""),
        _STAFFED.format(", who: Principal", "who"),
        entry="document:Stage",
    ),
    Explanation(
        "role",
        f"A call of a `read.policy_of` policy from {'; '.join(_UNATTENDED[:-1])}; or {_UNATTENDED[-1]}",
        "a check in a message handler, a policy, or a view with `who`",
        "The other document decides only for the sender of a command or for a viewer, and this code has neither. "
        "A call that deployment does not detect raises an exception.",
        _STAFFED.format("", "Principal('ann', 'acme')"),
        _STAFFED.format(", who: Principal", "who"),
        entry="document:Stage",
    ),
    Explanation(
        "aggregate",
        "A measure over a field that is not exported, or whose type the measure does not support",
        "a field of the export",
        "An aggregate reads only exported fields. Sums are exact, so they require `int` or `Decimal`.",
        _SCORED + _aggregate("total = measure.sum('player')"),
        _SCORED + _aggregate("total = measure.sum('points')"),
    ),
)
_VERSIONS: Final = (
    Explanation(
        "upgrade",
        "A schema change that would lose data, or that needs an upgrade hook and has none",
        "a default, `was=`, or an `@on.upgrade` hook",
        "Existing documents receive the new code, so it must define how their state is migrated.",
        _VERSION.format(2) + "    price: float = field.public(0.0)\n",
        _VERSION.format(2) + "    price: float = field.public(0.0)\n\n    @on.upgrade(since=1)\n"
        "    def in_euros(self, ctx: Command, before: Before) -> None:\n        self.price = before.price / 100\n",
        deployed=_VERSION.format(1) + "    price: int = field.public(0)\n",
    ),
    Explanation(
        "version",
        "Changed fields with an unchanged `version`, or a `version` that is lower than the deployed one",
        "a higher `version=`; in TypeScript, `document({ version: 2, ... })`",
        "An upgrade hook names the version that it migrates from, so each version must have exactly one schema.",
        _VERSION.format(1) + "    name: str = field.public('')\n    stars: int = field.public(0)\n",
        _VERSION.format(2) + "    name: str = field.public('')\n    stars: int = field.public(0)\n",
        deployed=_VERSION.format(1) + "    name: str = field.public('')\n",
    ),
    Explanation(
        "message",
        "A removed or incompatibly changed handler or parameter",
        "the old form alongside the new one, or `--force`",
        "Messages from clients of the old code would be rejected.",
        _VERSION.format(1) + "\n    @on.message\n    def act(self, ctx: Command, text: str) -> None:\n        pass\n",
        _VERSION.format(1) + "\n    @on.message\n    def act(self, ctx: Command, text: str = '') -> None:\n        pass\n",
        deployed=_VERSION.format(1) + "\n    @on.message\n    def act(self, ctx: Command) -> None:\n        pass\n",
    ),
    Explanation(
        "audience",
        "Without consent: a stored field that more viewers may see",
        "a new field, if the stored values must stay hidden, or `--force`",
        "Values that were stored under the old visibility would be shown under the new one.",
        _VERSION.format(2) + "    name: str = field.public('')\n",
        _VERSION.format(2) + "    name: str = field.private('')\n    shown_name: str = field.public('')\n",
        deployed=_VERSION.format(1) + "    name: str = field.private('')\n",
        needs_consent=True,
    ),
    Explanation(
        "broken-link",
        "Without consent: code with which a link between two deployed spaces, or a `read.policy_of`, would get no value",
        "the source first, and a changed export under a new name. `moot deploy` changes the spaces of a project together",
        "The link would be empty, as if its document did not exist.",
    ),
    Explanation(
        "grpc-name",
        "Without consent: code in which a name of the typed gRPC service stands for another member",
        "`grpc_names` that keep the old meaning, or `--force`",
        "A client that uses the name would read or set the wrong member.",
    ),
    Explanation(
        "grpc-stubs",
        "Without consent: code that existing stubs of the typed gRPC service would misread",
        "a new member beside the old one until all clients are updated, or `--force`",
        "A client would get another member's value, or take part of an ask for zero.",
    ),
    Explanation(
        "armed",
        "Removing a handler that a pending alarm or ask needs",
        "the old handler, kept until no pending alarm or ask needs it",
        "The alarm would fire without a handler.",
        _ARMED.format("chime") + _ALARM.format("chime"),
        _ARMED.format("chime") + _ALARM.format("chime") + _ALARM.format("ring"),
        deployed=_ARMED.format("ring") + _ALARM.format("ring"),
    ),
)
GROUPS: Final = {
    "Nondeterminism": _DIFFERING,
    "Unsupported Python": _PYTHON,
    "Modules and bundles": _MODULES,
    "Document classes": _CLASSES,
    "Checks without effect": _INEFFECTIVE,
    "State": _STATE,
    "Other documents": _OTHERS,
    "New versions": _VERSIONS,
}
EXPLANATIONS: Final = {each.code: each for group in GROUPS.values() for each in group}


def page() -> str:
    """Return the Markdown of docs/authoring/refusals.md."""
    lines = [
        "# Deployment checks",
        "",
        "`moot space deploy` checks the whole bundle against the rules on this page. If the bundle violates a rule, nothing is",
        "deployed, and the CLI prints each violation with the rule's diagnostic code, the file, the line and a suggested fix.",
        "`moot space explain CODE` shows an example for a diagnostic code. Most rules exist because a command must produce",
        "exactly the same result on every replica and in every replay.",
        "",
        "See also the [available modules and built-ins](reference.md#standard-library-and-built-ins), the",
        "[state types](state.md#types), the [WebAssembly manifest](wasm.md#the-manifest), and [versioning](versions.md).",
    ]

    for title, group in GROUPS.items():
        lines += ["", f"## {title}", "", "| Code | Rejected | Why | Write instead |", "|---|---|---|---|"]
        lines += [f"| `{each.code}` | {each.refused} | {each.why} | {each.instead} |" for each in group]

    lines += [
        "",
        "## Warnings",
        "",
        "These are all the warnings of a deployment. None is about access, data loss or a wrong result. Such a finding rejects",
        "the code or, where it may be intended, needs consent: a confirmation in a terminal, `--force` or `--drop-fields`.",
        "",
        "| Warning | Why it is harmless |",
        "|---|---|",
        *(f"| {each.subject} | {each.why} |" for each in Harmless),
    ]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    print(page(), end="")
