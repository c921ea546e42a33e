"""Builds a deployable document type around a subject, the part of the author code that is specific to a trigger.

Every type has a `burn` function, which is the bug, and the messages `add` and `arm`. Code that runs for every document burns
only in those that are armed, so that a neighbour in the same space stays healthy.

The JavaScript is a program with a manifest, which is what the TypeScript build emits. It therefore takes the same path through
a node, and needs no Node.js.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from textwrap import dedent, indent
from typing import Any, Final, Literal, NamedTuple

import msgspec

from cluster.documents.deploy.bundle import Bundle, from_source
from cluster.documents.meter import ITEMS_PER_STEP
from cluster.documents.wasm.guest import PROGRAM_FUEL_PER_STEP

Language = Literal["python", "javascript"]
LANGUAGES: Final[tuple[Language, ...]] = ("python", "javascript")
ENDLESS: Final = 10**12
"""More steps than any budget has."""


@dataclass(frozen=True)
class Python:
    """Members of the document class, and the module-level code before and after it. upgrade: the members of version 2."""

    members: str = ""
    before: str = ""
    after: str = ""
    upgrade: str = ""


@dataclass(frozen=True)
class JavaScript:
    """Members of the manifest, and the functions by kind and name. upgrade: the manifest members of version 2."""

    manifest: dict[str, Any] = field(default_factory=dict)
    functions: dict[str, str] = field(default_factory=dict)
    upgrade: dict[str, Any] = field(default_factory=dict)


class Unsupported(NamedTuple):
    """Why a language cannot have a bug in some place."""

    reason: str


class Subject(NamedTuple):
    """The author code of a trigger in each language."""

    python: Python
    javascript: JavaScript | Unsupported


_PYTHON: Final = """
from datetime import timedelta
from moot import Aggregate, Command, Document, Event, Maybe, Presence, Principal, Record, Request, Table, Tally
from moot import anyone, field, link, measure, on, read

SOON = timedelta(seconds=1)

def burn(armed: bool = True) -> bool:
    left = {rounds} if armed else 0
    while left:
        left -= len("x" * {padding}) >= 0
    return True
{before}
class Subject(Document, version={version}, on_missing="create"):
    {gate}
    total: int = field.public(0)
    armed: bool = field.public(False)

    @on.message
    def add(self, ctx: Command) -> None:
        self.total += 1

    @on.message
    def arm(self, ctx: Command) -> None:
        self.armed = True
{members}
{after}
"""
_PYTHON_ROUND_STEPS: Final = 5
_PADDED_ROUNDS: Final = 8
_PADDING_STEPS_MAX: Final = 100_000

_JAVASCRIPT: Final = """
(() => {
  const SOON = 1000, padding = new Uint8Array(%(padding)d), patch = [], effects = [];
  const get = (name) => JSON.parse(mootRead(name, ""));
  const set = (name, value) => { patch.push({ op: "replace", path: `/${name}`, value }); };
  const times = (count, effect) => { for (let number = 0; number < count; number++) effects.push(effect(number)); };
  const burn = (armed = true) => { for (let left = armed ? %(rounds)d : 0; left > 0; left--) padding.fill(0); return true; };
  const functions = {
    "message add": () => set("total", get("total") + 1),
    "message arm": () => set("armed", true),
    %(functions)s
  };
  return (text) => {
    const call = JSON.parse(text), ok = functions[`${call.do} ${call.name}`.trim()]?.(call) ?? null;
    return JSON.stringify(patch.length + effects.length ? { ok, patch, effects } : { ok });
  };
})();
"""
_JAVASCRIPT_ROUND_INSTRUCTIONS: Final = 1_700
_PADDING_BYTES: Final = 32_768
"""Filling a byte counts as one instruction."""
_MANIFEST: Final[dict[str, Any]] = {
    "document": "Subject",
    "module": "subject.js",
    "on_missing": "create",
    "gate": "anyone",
    "fields": {
        "total": {"type": "int", "default": 0, "visible": "public"},
        "armed": {"type": "bool", "default": False, "visible": "public"},
    },
    "messages": {"add": {}, "arm": {}},
}


def bundle_of(code: Python | JavaScript, steps: int = ENDLESS, *, padded: bool = False, version: int = 1) -> bytes:
    """Return the encoded bundle of a type whose bug takes about `steps`.

    padded: whether the bug spends its steps on filling memory, which takes little real time.
    """
    if isinstance(code, Python):
        return _python(code, steps, padded, version).encode()
    return _javascript(code, steps, padded, version).encode()


def _python(code: Python, steps: int, padded: bool, version: int) -> Bundle:
    padding_steps = min(steps // _PADDED_ROUNDS - _PYTHON_ROUND_STEPS, _PADDING_STEPS_MAX) if padded else 0
    members = dedent(code.members) + (dedent(code.upgrade) if version > 1 else "")
    source = _PYTHON.format(
        rounds=steps // (_PYTHON_ROUND_STEPS + padding_steps),
        padding=padding_steps * ITEMS_PER_STEP,
        version=version,
        gate="" if "@read.gate" in members else "gate = anyone",
        before=dedent(code.before),
        members=indent(members, "    "),
        after=dedent(code.after),
    )
    return from_source(source, name="subject")


def _javascript(code: JavaScript, steps: int, padded: bool, version: int) -> Bundle:
    manifest = _MANIFEST | {"version": version}
    for name, member in (code.manifest | (code.upgrade if version > 1 else {})).items():
        manifest[name] = manifest[name] | member if name in ("fields", "messages") else member
    functions = ",\n".join(f'"{name}": (call) => {body}' for name, body in code.functions.items())
    padding = _PADDING_BYTES if padded else 0
    rounds = steps * PROGRAM_FUEL_PER_STEP // (_JAVASCRIPT_ROUND_INSTRUCTIONS + padding)
    program = _JAVASCRIPT % {"rounds": rounds, "padding": padding, "functions": functions}
    return Bundle("document", (("document.json", msgspec.json.encode(manifest)), ("subject.js", program.encode())))
