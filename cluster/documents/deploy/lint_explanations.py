"""Explains every reason not to deploy: `moot space explain` prints it, and docs/authoring/refusals.md is made of it.

    python -m cluster.documents.deploy.lint_explanations > docs/authoring/refusals.md

Invariant: every code of a finding is here. Each `broken` is refused for that code, and each `repaired` is accepted. Tests load
these examples, and compare the page with the file.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from textwrap import indent
from typing import Final

_IMPORTED: Final = re.compile(
    r"\b(Aggregate|Before|Blob|Command|Document|Event|Presence|Principal|Record|Refused|Table|anyone|field|link|measure|on|read)\b"
)


@dataclass(frozen=True, slots=True)
class Explanation:
    """One rule.

    code: as findings name it.
    refused, instead: a row of the table.
    why: the purpose of the rule.
    broken, repaired: modules, without the line that imports from moot. Empty if a module of Python cannot break the rule.
    entry: the document class, where there are several.
    deployed: the module that a space has before, for rules about new versions.
    """

    code: str
    refused: str
    instead: str
    why: str
    broken: str = ""
    repaired: str = ""
    entry: str = ""
    deployed: str = ""


def whole(module: str) -> str:
    """A module of an example, with the line that imports from moot."""
    library, blank, rest = module.partition("\n\n") if module.startswith(("import ", "from ")) else ("", "", module)
    names = ", ".join(sorted(set(_IMPORTED.findall(rest))))
    return f"{library}{blank}from moot import {names}\n\n{rest}"


def _stage(body: str, *, top: str = "", fields: str = "    notes: list[str] = field.public()\n") -> str:
    """A document whose one handler has this body."""
    handler = f"    @on.message\n    def act(self, ctx: Command) -> None:\n{indent(body, ' ' * 8)}\n"
    return f"{top}\n\nclass Stage(Document):\n    gate = anyone\n\n{fields}\n{handler}".lstrip("\n")


def _waiting(body: str) -> str:
    """A document whose one flow has this body."""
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
        "clocks: `time`, `datetime.now()`",
        "`ctx.now`",
        "Replay must see the time that the command saw. `ctx.now` is the position's time, the same on every replica.",
        _stage("self.notes.append(str(time.time()))", top="import time"),
        _stage("self.notes.append(ctx.now.isoformat())"),
    ),
    Explanation(
        "randomness",
        "`random`, `secrets`",
        "`ctx.random`, `ctx.new_id()`",
        "Replicas must draw the same. `ctx.random` and `ctx.new_id()` follow from the command's seed; no client can guess it.",
        _stage("self.notes.append(str(random.random()))", top="import random"),
        _stage("self.notes.append(str(ctx.random.below(6)))"),
    ),
    Explanation(
        "identity",
        "`id(value)`",
        "`ctx.new_id()`, or the key of a row",
        "`id` is an address in memory.",
        _stage("self.notes.append(str(id(self)))"),
        _stage("self.notes.append(str(ctx.new_id()))"),
    ),
    Explanation(
        "hash",
        "`hash(value)`, except in a `__hash__`",
        "the value itself as a key",
        "`hash` of a string differs from process to process.",
        _stage("self.notes.append(str(hash('a')))"),
        _stage("self.notes.append('a')"),
    ),
    Explanation(
        "platform",
        "the language, time zone and Unicode tables of a machine",
        "UTC, or an offset that the client sends; `f'{ctx.now:%H:%M}'`",
        "Replicas run on different machines, whose settings and tables differ.",
        _stage("self.notes.append(str(ctx.now.astimezone()))"),
        _stage("self.notes.append(f'{ctx.now:%A, %H:%M}')"),
    ),
    Explanation(
        "encoding",
        "rare encodings, such as `cp437`",
        "`utf-8`, `ascii`, `latin-1`, `cp1252` or `utf-16`",
        "Documents have the encodings of files that people save. Others are slow, or differ between versions of Python.",
        _stage("self.notes.append(b'tea'.decode('cp437'))"),
        _stage("self.notes.append(b'tea'.decode('cp1252', errors='replace'))"),
    ),
    Explanation(
        "input-output",
        "files, sockets, processes, logs",
        "a message, or an answer to `ctx.ask`, that brings the data",
        "A handler runs on every replica, and again in every replay. Its effects on the world would happen as often.",
        _stage("self.notes.append(open('notes.txt').read())"),
        _class(
            "gate = anyone\n\nnotes: list[str] = field.public()\n\n"
            "@on.message\ndef act(self, ctx: Command, text: str) -> None:\n    self.notes.append(text)"
        ),
    ),
    Explanation(
        "secrets",
        "`hmac`",
        "a program in front of the cluster that checks signatures",
        "Every replica and every log would have the secret.",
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
        "threads, locks, queues",
        "plain functions",
        "Commands of a document run one at a time; there is nothing to wait for and nothing to lock.",
        _stage("threading.Thread(target=self.notes.clear).start()", top="import threading"),
        _stage("self.notes.clear()"),
    ),
    Explanation(
        "async",
        "`async for` and `async with`",
        "`for`, and an `await` in it",
        "A flow waits for people, services, time and documents, and each `await` is a place at which new code can go on.",
        _waiting("async for note in self.notes:\n    pass"),
        _waiting("for note in self.notes:\n    await ctx.sleep(timedelta(days=1))"),
    ),
    Explanation(
        "flow",
        "an `await` from which a flow could not go on",
        "the line that the finding shows",
        "A flow that waits is data: the name of its `await`, and the variables that are read later. New code must know both.",
        _waiting("ctx.sleep(timedelta(days=1))"),
        _waiting("await ctx.sleep(timedelta(days=1))"),
    ),
)
_PYTHON: Final = (
    Explanation(
        "import",
        "modules that are not in the reference, and `import *`",
        "a copy in the bundle, and the names that you need",
        "Only modules that are the same everywhere and have no effects can be imported.",
        _stage("self.notes.append(json.dumps({}))", top="import json"),
        _stage("self.notes.append('{}')"),
    ),
    Explanation(
        "undefined-name",
        "a name that nothing defines",
        "its import, or the right name",
        "The name would fail when its line runs. Mostly an import is missing.",
        _stage("self.notes.append(str(sqrt(2)))"),
        _stage("self.notes.append(str(sqrt(2)))", top="from math import sqrt"),
    ),
    Explanation(
        "builtin",
        "built-in names that are not in the reference, such as `KeyboardInterrupt`",
        "one that is",
        "Some names end processes, or only make sense outside a document.",
        _stage("raise KeyboardInterrupt"),
        _stage("raise ValueError('not now')"),
    ),
    Explanation(
        "reflection",
        "`getattr`, `eval`, `vars` and the like",
        "the attribute or type, named in the source",
        "Names that are made while a command runs could reach what no rule has looked at.",
        _stage("getattr(self, 'notes').clear()"),
        _stage("self.notes.clear()"),
    ),
    Explanation(
        "regular-expression",
        "`re`",
        "methods of `str`",
        "The cost of a match cannot be bounded before it runs.",
        _stage("self.notes = [note for note in self.notes if re.match('[a-z]', note)]", top="import re"),
        _stage("self.notes = [note for note in self.notes if note[:1].islower()]"),
    ),
    Explanation(
        "special-name",
        "names with two underscores, such as `__dict__`",
        "a function or an operator",
        "Names with two underscores reach the interpreter's own objects.",
        _stage("self.notes.append(str(ctx.__dict__))"),
        _stage("self.notes.append(type(ctx).__name__)"),
    ),
    Explanation(
        "private-name",
        "names with an underscore that the bundle does not define",
        "a public name",
        "They belong to the runtime, which may change them.",
        _stage("self.notes.append(str(ctx._seed))"),
        _stage("self.notes.append(str(ctx.index))"),
    ),
    Explanation(
        "shadowing",
        "`list`, `str`, `self` and the like as names of your own",
        "another name",
        "Work on built-in types is counted by their names, so the names must mean them.",
        _stage("list = self.notes\nlist.clear()"),
        _stage("notes = self.notes\nnotes.clear()"),
    ),
    Explanation(
        "super",
        "`super(Class, self)`",
        "`super()`",
        "`super()` finds its class by itself; arguments could name another.",
        _stage("super(Stage, self).gate(ctx.sender)"),
        _stage("pass"),
    ),
    Explanation(
        "property",
        "`property(function)`, also `staticmethod`, `classmethod`",
        "the same as a decorator",
        "They are decorators here, not functions to call.",
        _class("gate = anyone\n\ndef whole(self) -> int:\n    return 1\n\ntotal = property(whole)"),
        _class("gate = anyone\n\n@property\ndef total(self) -> int:\n    return 1"),
    ),
    Explanation(
        "pattern",
        "a method of a built-in type in a `case`",
        "the attribute, in the body of the case",
        "Such methods are counted when they are called. A pattern would take them uncounted.",
        _stage("match 'x':\n    case str(join=join):\n        pass"),
        _stage("match 'x':\n    case str():\n        pass"),
    ),
    Explanation(
        "chained-membership",
        "`a in b in c`",
        "two comparisons",
        "It means `a in b and b in c`, which is hardly what was meant.",
        _stage("if 'a' in self.notes in ([], []):\n    self.notes.clear()"),
        _stage("if 'a' in self.notes:\n    self.notes.clear()"),
    ),
    Explanation(
        "complex",
        "complex numbers",
        "two floats",
        "Complex numbers are no state and have no JSON.",
        _stage("self.notes.append(str(1j))"),
        _stage("self.notes.append(str((0.0, 1.0)))"),
    ),
    Explanation(
        "long-number",
        "whole numbers beyond 2**2048",
        "a shorter one",
        "Arithmetic on numbers without a bound has a cost without a bound.",
        _stage(f"self.notes.append(str({10**700}))"),
        _stage("self.notes.append(str(10**9))"),
    ),
    Explanation(
        "generator",
        "`yield` in a handler, or beside a `finally`",
        "a list, or a `yield` outside of the `try`",
        "When a generator is forgotten before its end, its `finally` blocks run, at another time on every node.",
        _stage(
            "self.notes.extend(names())", top="def names():\n    try:\n        yield 'a'\n    finally:\n        print('done')"
        ),
        _stage("self.notes.extend(names())", top="def names():\n    yield 'a'\n    print('done')"),
    ),
    Explanation(
        "bare-except",
        "`except:`",
        "`except Exception:`",
        "It would catch the end of the budget. `except Exception` does not.",
        _stage("try:\n    self.notes.pop()\nexcept:\n    pass"),
        _stage("try:\n    self.notes.pop()\nexcept IndexError:\n    pass"),
    ),
    Explanation(
        "finally",
        "`return`, `break` or `continue` in a `finally`",
        "the same after it",
        "Leaving a finally block swallows what was raised, refusals and budgets included.",
        _stage("for note in self.notes:\n    try:\n        self.notes.remove(note)\n    finally:\n        break"),
        _stage("for note in self.notes:\n    self.notes.remove(note)\n    break"),
    ),
    Explanation(
        "exception-group",
        "`except*`",
        "`except`",
        "Exception groups are for concurrent work, which a document does not have.",
        _stage("try:\n    self.notes.pop()\nexcept* IndexError:\n    pass"),
        _stage("try:\n    self.notes.pop()\nexcept IndexError:\n    pass"),
    ),
    Explanation(
        "nested-class",
        "a class inside of a function",
        "a class of the module",
        "A class that is made while a command runs is another one each time.",
        _stage("class Note:\n    pass"),
        _stage("self.notes.append(Note('a').text)", top="class Note(Record):\n    text: str"),
    ),
    Explanation(
        "base-class",
        "classes that derive from `list`, `dict` and the like",
        "a `Record` that holds one",
        "A subclass of a built-in container would step around the budget and the undo.",
        _stage("pass", top="class Notes(list):\n    pass"),
        _stage("pass", top="class Notes(Record):\n    texts: list[str]"),
    ),
    Explanation(
        "syntax",
        "source that is not Python 3.11",
        "older syntax",
        "Every supported release of Python must understand the bundle in the same way.",
        "class Stage(Document)\n    gate = anyone\n",
        _class("gate = anyone"),
    ),
)
_MODULES: Final = (
    Explanation(
        "top-level",
        "modules and classes that act when they are loaded",
        "the same in a handler",
        "Modules and classes declare. Their actions would happen at different times on every node.",
        _stage("pass", top="print('loaded')"),
        _stage("print('running')"),
    ),
    Explanation(
        "module-mutable",
        "functions that change an object of the module",
        "a field, or a copy",
        "All documents share the module. Lists, dictionaries and sets are constants there; only decorators fill them.",
        _stage("SEEN.append('a')", top="SEEN = ['b']"),
        _stage("self.notes = [*SEEN, 'a']", top="SEEN = ['b']"),
    ),
    Explanation(
        "mutable-default",
        "`def more(found=[])`",
        "`def more(found=())`",
        "A default value is made once and shared by all calls.",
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
        "a module that raises an error when it is loaded",
        "the corrected line",
        "All nodes load the code before any document gets it.",
        _stage("pass", top="LIMIT = (1, 2)[5]"),
        _stage("pass", top="LIMIT = (1, 2)[1]"),
    ),
    Explanation(
        "entry",
        "a bundle with several document classes, or none",
        "`FILE.py:Class`",
        "A space has documents of one class.",
        "class Note(Record):\n    text: str\n",
        _class("gate = anyone"),
    ),
    Explanation(
        "manifest",
        "an error in `document.json`",
        "the members that the guide to WebAssembly lists",
        "The manifest declares the state and the handlers of a document in WebAssembly.",
    ),
    Explanation(
        "module",
        "a module of WebAssembly that does not fit",
        "one that `moot wasm build` makes",
        "The module must run in the same way on every node, and without functions of the system.",
    ),
)
_CLASSES: Final = (
    Explanation(
        "gate",
        "a class without a gate",
        "`gate = anyone`, or a `@read.gate`",
        "A class must say who may connect, even if everybody may.",
        _class("notes: list[str] = field.public()"),
        _class("gate = anyone\n\nnotes: list[str] = field.public()"),
    ),
    Explanation(
        "construct",
        "two constructors, or an `__init__`",
        "one `@on.construct`",
        "A document is constructed one way.",
        _class(
            "gate = anyone\n\n@on.construct\ndef one(self, ctx: Command) -> None:\n    pass\n\n"
            "@on.construct\ndef two(self, ctx: Command) -> None:\n    pass"
        ),
        _class("gate = anyone\n\n@on.construct\ndef one(self, ctx: Command) -> None:\n    pass"),
    ),
    Explanation(
        "handler",
        "two handlers of one name",
        "a name for each",
        "Python forgets the first, and nobody would notice.",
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
        "a function that reads and writes, or a decorator that hides `on` or `read`",
        "two functions, or another order",
        "Decorators under `on` and `read` can be stacked, and each counts. A function that reads cannot also write.",
        _class("gate = anyone\n\n@read.view\n@on.message\ndef total(self, ctx: Command) -> int:\n    return 1"),
        _class("gate = anyone\n\n@read.view\n@read.export\ndef total(self) -> int:\n    return 1"),
    ),
    Explanation(
        "connection",
        "two handlers for `@on.connect`, or for `@on.disconnect`",
        "one that does both",
        "Nothing would say in which order they run.",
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
        "two handlers for one path, or a path that is not allowed",
        "a path for each",
        "At most one handler takes a request. /static is for files, and names in braces are parameters.",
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
        "parameters that a handler of this kind cannot have",
        "`(self, ctx: Command, ...)`, each with a name",
        "Parameters are the wire schema of a handler, so each needs a name; `ctx` comes first.",
        _class("gate = anyone\n\n@on.message\ndef act(self, text: str) -> None:\n    pass"),
        _class("gate = anyone\n\n@on.message\ndef act(self, ctx: Command, text: str) -> None:\n    pass"),
    ),
    Explanation(
        "annotation",
        "a field, parameter or result without a type that state can hold",
        "a type from the guide to state",
        "The types are the schema of a document.",
        _class("gate = anyone\n\nnotes: object = field.public()"),
        _class("gate = anyone\n\nnotes: list[str] = field.public()"),
    ),
    Explanation(
        "default",
        "a default that has another type than its parameter",
        "a value of that type",
        "Clients see the default in the schema.",
        _class("gate = anyone\n\n@on.message\ndef act(self, ctx: Command, count: int = 'one') -> None:\n    pass"),
        _class("gate = anyone\n\n@on.message\ndef act(self, ctx: Command, count: int = 1) -> None:\n    pass"),
    ),
    Explanation(
        "policy",
        "a function that is not marked as a policy, where one is needed or overridden",
        "`@read.policy` above it",
        "A policy decides who may see a value, so it cannot write.",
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
        "a view with the name of a field",
        "another name",
        "A view is shown beside the fields, so it needs a name of its own.",
        _class("count: int = field.public(0)", "Base")
        + "\n\nclass Stage(Base):\n    gate = anyone\n\n    @read.view\n    def count(self) -> int:\n        return 1\n",
        _class("count: int = field.public(0)", "Base")
        + "\n\nclass Stage(Base):\n    gate = anyone\n\n    @read.view\n    def more(self) -> int:\n        return 2\n",
        "document:Stage",
    ),
    Explanation(
        "channel",
        "a handler whose name no channel can have",
        "a letter, then at most 62 letters, digits and underscores",
        "The name of a handler is the name of its channel.",
        _class("gate = anyone\n\n@on.message\ndef _act(self, ctx: Command) -> None:\n    pass"),
        _class("gate = anyone\n\n@on.message\ndef act(self, ctx: Command) -> None:\n    pass"),
    ),
    Explanation(
        "reserved-name",
        "attributes named `on`, `read` or `field`",
        "another name",
        "They would hide the namespaces for everything below them.",
        _class("gate = anyone\n\n@on.message\ndef read(self, ctx: Command) -> None:\n    pass"),
        _class("gate = anyone\n\n@on.message\ndef look(self, ctx: Command) -> None:\n    pass"),
    ),
    Explanation(
        "write-in-read",
        "a function under `@read` that changes the state",
        "`@on.message`",
        "Functions under `@read` run whenever somebody looks, on any node, and may not change anything.",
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
        '`on_missing="create"` with a constructor that needs parameters',
        "defaults for them",
        "The first visitor of a key brings nothing but its name.",
        'class Stage(Document, on_missing="create"):\n    gate = anyone\n\n    @on.construct\n'
        "    def open(self, ctx: Command, title: str) -> None:\n        pass\n",
        'class Stage(Document, on_missing="create"):\n    gate = anyone\n\n    @on.construct\n'
        '    def open(self, ctx: Command, title: str = "") -> None:\n        pass\n',
    ),
)
_STATE: Final = (
    Explanation(
        "stored-twice",
        "one object in two places of the state",
        "its key in one of them, or `copy.deepcopy`",
        "State is a tree. One object in two places would be two after the handler, and a change of one not change the other.",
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
        "a record of a subclass in a field of its base class",
        "one class, with an Enum for the kind",
        "A field holds records of one class, so that everybody who reads it knows what is there.",
        "class Shape(Record):\n    x: int\n\nclass Circle(Shape):\n    radius: int = 1\n\n"
        + _stage("self.shapes.append(Circle(1))", fields="    shapes: list[Shape] = field.public()\n"),
        "from enum import Enum\n\nclass Kind(Enum):\n    POINT = 'point'\n    CIRCLE = 'circle'\n\n"
        "class Shape(Record):\n    kind: Kind\n    x: int\n    radius: int = 0\n\n"
        + _stage("self.shapes.append(Shape(Kind.CIRCLE, 1, radius=1))", fields="    shapes: list[Shape] = field.public()\n"),
    ),
    Explanation(
        "table-method",
        "methods of lists and dictionaries that a `Table` lacks",
        "`put(row)`, `order_by(...)`, `name_of(row)`",
        "A `Table` names its rows by their key, or by an id. No method puts a row at a position, or under another name.",
        _ADDING.format(put="append"),
        _ADDING.format(put="put"),
    ),
    Explanation(
        "privacy",
        "a visibility marker that would be ignored, or a table that shows rows under a private key",
        "`pin: int = field.private()`; another key, or no key and an index",
        "A marker counts only as the value of a field of a Document or Record, and a record that declares a hidden field again "
        "must repeat it. Everybody who sees the rows of a table sees their keys, also in a result.",
        "class Vote(Record):\n    who: str = field.private()\n    choice: str = field.public()\n\n"
        + _class("gate = anyone\n\nvotes: Table[Vote] = field.public(key='who')"),
        "class Vote(Record):\n    who: str = field.private()\n    choice: str = field.public()\n\n"
        + _class("gate = anyone\n\nvotes: Table[Vote] = field.public()"),
    ),
    Explanation(
        "blob",
        "a `Blob` as parameter of an alarm or a view",
        "its `hash`",
        "Arguments of alarms and views are in no field, and only fields keep the bytes of files.",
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
        "an `Event` with private fields",
        "`ctx.emit(event, to=policy)`",
        "Everybody who hears of an event hears all of it.",
        "class Rolled(Event):\n    face: int\n    seed: int = field.private(0)\n\n" + _class("gate = anyone"),
        "class Rolled(Event):\n    face: int\n\n" + _class("gate = anyone"),
    ),
    Explanation(
        "presence",
        "code that reads a `Presence`",
        "a message that says what the handler should know",
        "Presence is in no log. Code that looked at it would be no function of its commands.",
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
_OTHERS: Final = (
    Explanation(
        "link",
        "a link to something that is not exported",
        "an `@read.export`",
        "A link has what another document exports. Other functions and fields are for the document itself, and for people.",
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
        "aggregate",
        "a measure of something that is not exported, or of another type",
        "a field of the export",
        "An aggregate uses fields that its documents export. Its sums are exact: of whole numbers, or of `Decimal`.",
        _SCORED + _aggregate("total = measure.sum('player')"),
        _SCORED + _aggregate("total = measure.sum('points')"),
    ),
)
_VERSIONS: Final = (
    Explanation(
        "upgrade",
        "a change of fields that could lose something",
        "a default, `was=`, or an `@on.upgrade` hook",
        "Documents that exist get the new code, and nobody else says what becomes of their state.",
        _VERSION.format(2) + "    price: float = field.public(0.0)\n",
        _VERSION.format(2) + "    price: float = field.public(0.0)\n\n    @on.upgrade(since=1)\n"
        "    def in_euros(self, ctx: Command, before: Before) -> None:\n        self.price = before.price / 100\n",
        deployed=_VERSION.format(1) + "    price: int = field.public(0)\n",
    ),
    Explanation(
        "version",
        "other fields under the same version number, or a lower one",
        "`version=` with a higher number; in TypeScript `document({ version: 2, ... })`",
        "Hooks name the version that they start from, so each version has one set of fields.",
        _VERSION.format(1) + "    name: str = field.public('')\n    stars: int = field.public(0)\n",
        _VERSION.format(2) + "    name: str = field.public('')\n    stars: int = field.public(0)\n",
        deployed=_VERSION.format(1) + "    name: str = field.public('')\n",
    ),
    Explanation(
        "message",
        "a handler or parameter that clients still use, and that is gone or changed",
        "the old one beside it, or `--force`",
        "Clients of the old code would be refused.",
        _VERSION.format(1) + "\n    @on.message\n    def act(self, ctx: Command, text: str) -> None:\n        pass\n",
        _VERSION.format(1) + "\n    @on.message\n    def act(self, ctx: Command, text: str = '') -> None:\n        pass\n",
        deployed=_VERSION.format(1) + "\n    @on.message\n    def act(self, ctx: Command) -> None:\n        pass\n",
    ),
    Explanation(
        "armed",
        "a handler that a pending alarm or question needs, and that is gone",
        "the handler, until nothing waits for it",
        "The alarm would ring for nobody.",
        _ARMED.format("chime") + _ALARM.format("chime"),
        _ARMED.format("chime") + _ALARM.format("chime") + _ALARM.format("ring"),
        deployed=_ARMED.format("ring") + _ALARM.format("ring"),
    ),
)
GROUPS: Final = {
    "Things that differ between nodes": _DIFFERING,
    "Python that documents lack": _PYTHON,
    "Modules and bundles": _MODULES,
    "Document classes": _CLASSES,
    "State": _STATE,
    "Other documents": _OTHERS,
    "New versions": _VERSIONS,
}
EXPLANATIONS: Final = {each.code: each for group in GROUPS.values() for each in group}


def page() -> str:
    """docs/authoring/refusals.md, as Markdown."""
    lines = [
        "# Refused code",
        "",
        "`moot space deploy` checks a bundle as a whole. It prints every reason with its code, file and line, and what to",
        "write instead, and changes nothing. `moot space explain CODE` has the purpose of a rule and an example. Most rules",
        "exist because every replica, and every replay, must come to the same bytes.",
        "",
        "See also the [modules and built-in names](reference.md#other-modules) that documents have, the [types](state.md) of",
        "the state, the [manifest](wasm.md#the-manifest) of a document in WebAssembly, and [new versions](versions.md).",
    ]
    for title, group in GROUPS.items():
        lines += ["", f"## {title}", "", "| code | refused | instead |", "|---|---|---|"]
        lines += [f"| `{each.code}` | {each.refused} | {each.instead} |" for each in group]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    print(page(), end="")
