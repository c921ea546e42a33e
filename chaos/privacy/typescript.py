"""The TypeScript class of the privacy tests. A build takes seconds, so this one class has a slot for each supported place and
rule.

Each command names its slot. Otherwise, the class executes the same steps and episodes as the Python classes.
"""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from chaos.privacy.classes import OWNER, RULES, TYPESCRIPT, VIEWER, Level, Shape
from cluster.documents.api.document import Document
from cluster.simulate import load

_PLACES: Final = {
    "field": ('str.default("")', "plain"),
    "text": ("text", "plain"),
    "tally": ("tally", "counted"),
    "dict key": ("dict(int)", "keys"),
    "record": ("maybe(Note)", "noted((held) => held, (doc, slot, note) => { doc[slot] = note; })"),
    "nested record": ("maybe(Outer)", "noted((held) => held?.inner, (doc, slot, note) => { doc[slot] = { inner: note }; })"),
    "list": ("list(Note)", "noted((held) => held[0], (doc, slot, note) => { doc[slot].splice(0, 1, note); })"),
    "dict": ("dict(Note)", "noted((held) => held.one, (doc, slot, note) => { doc[slot].one = note; })"),
    "table": ("table(Note)", "rows"),
    "public key": ('table(Note, "name")', "rows"),
    "window": ("table(Note, { latest: 2 })", "rows"),
}
"""The type of each place, and the functions that use it."""
_IS_MEMBER: Final = "doc.owner === who || doc.members.has(who)"
_VISIBLE: Final = {
    "private field": "",
    "field policy": f"(doc, who) => {_IS_MEMBER}",
    "row policy": f'(doc, who, row) => row.open || who === "{OWNER}"',
    "row policy by members": f"(doc, who, row) => {_IS_MEMBER}",
    "gate": "anyone",
}
_EXITS: Final = ("read", "history", "view", "answer", "refusal", "http", "event")
_SOURCE: Final = """
import {
  anyone, bool, dict, document, int, list, maybe, principal, record, refusal, set, str, table, tally, text,
} from "moot-client/document";

const Note = record("Note", { name: str, open: bool, secret: list(str) });
const Outer = record("Outer", { inner: Note });
export const Declined = refusal("Declined.", { told: str });

export const subject = document({
  gate: (doc, who) => !doc.gated || doc.owner === who || doc.members.has(who),
  state: {
    owner: principal, members: set(principal), gated: bool.default(false), label: str.default(""), draft: maybe(Note),
    current: str.default(""),
    %(state)s
  },
  visible: { label: anyone, %(visible)s },
  add: { %(add)s },
});
const maySee = (doc, who) => doc.owner === who || doc.members.has(who);

const plain = {
  store: (doc, slot, note) => { doc[slot] = note.secret.join(""); },
  amend: (doc, slot, value) => { doc[slot] += value; },
  wipe: (doc, slot) => { doc[slot] = ""; },
};
const counted = {
  store: (doc, slot, note) => { doc[slot] = note.secret.join("").length; },
  amend: (doc, slot, value) => { doc[slot] += value.length; },
  wipe: (doc, slot) => { doc[slot] = 0; },
};
const keys = {
  store: (doc, slot, note) => { doc[slot] = Object.fromEntries(note.secret.map((key) => [key, 1])); },
  amend: (doc, slot, value) => { doc[slot][value] = 1; },
  wipe: (doc, slot) => { for (const key of Object.keys(doc[slot])) delete doc[slot][key]; },
};
const noted = (note, store) => ({
  note,
  store,
  amend: (doc, slot, value) => { note(doc[slot]).secret.unshift(value); },
  wipe: (doc, slot) => { note(doc[slot]).secret.length = 0; },
});
const rows = noted((held) => held.values()[0], (doc, slot, note) => { doc[slot].clear(); doc[slot].put(note); });
const slots = { %(slots)s };

const made = (doc, value) => ({ name: "one", open: doc.members.size > 0, secret: value ? [value] : [] });
const told = (doc) => JSON.stringify(slots[doc.current].note?.(doc[doc.current]) ?? doc[doc.current]);

export const construct = subject.construct({ run(doc, ctx) { doc.owner = ctx.sender; } });
export const Changed = subject.event({ fields: { told: str }, to: maySee });
export const run = subject.message({
  args: { slot: str, steps: list(record("Step", { name: str, value: str })) },
  run(doc, ctx, { slot, steps }) {
    const place = slots[slot];
    doc.current = slot;
    doc.gated = slot.endsWith("_gate");
    for (const { name, value } of steps) {
      if (name === "label") doc.label = value;
      else if (name === "write" || name === "erase") place.store(doc, slot, made(doc, value));
      else if (name === "draft") doc.draft = made(doc, value);
      else if (name === "copy") place.store(doc, slot, structuredClone(doc.draft));
      else if (name === "move") { const note = doc.draft; doc.draft = null; place.store(doc, slot, note); }
      else if (name === "amend" || name === "wipe") place[name](doc, slot, value);
      else if (name === "refuse") throw new Declined({ told: "" });
      else if (!slot.endsWith("_private_field")) {
        if (name === "show") doc.members.add("%(viewer)s");
        else doc.members.delete("%(viewer)s");
        const note = place.note?.(doc[slot]);
        if (note) note.open = name === "show";
      }
    }
    ctx.emit(Changed, { told: told(doc) });
  },
});
export const tell = subject.message({ allow: maySee, returns: str, run: told });
export const object = subject.message({ allow: maySee, run(doc) { throw new Declined({ told: told(doc) }); } });
export const page = subject.get("/slot", { allow: maySee, returns: str, run: told });
export const shown = subject.personal({
  args: { page: int.default(0) },
  returns: str,
  run: (doc, who) => (doc.current && maySee(doc, who) ? told(doc) : ""),
});
"""
_SLOTS: Final = [
    (place, rule)
    for place, (kind, _) in _PLACES.items()
    for rule in _VISIBLE
    if (RULES[rule].level is not Level.ROW or kind.startswith("table")) and (place, rule) != ("window", "private field")
]


def slot_of(place: str, rule: str) -> str:
    """Return the name of the field for a place and a rule."""
    return f"{place} {rule}".replace(" ", "_")


def shapes(chance: random.Random) -> Iterator[Shape]:
    """Yield each slot with one exit, assigning the exits round-robin."""
    for number, (place, rule) in enumerate(_SLOTS, chance.randrange(len(_EXITS))):
        yield Shape(place, rule, TYPESCRIPT, _EXITS[number % len(_EXITS)])


def build(project: Path) -> type[Document]:
    """Build the class in an empty directory under one that has `moot-client` installed. Raises InvalidBundle."""
    source = _SOURCE % {
        "viewer": VIEWER,
        "state": ", ".join(f"{slot_of(place, rule)}: {_PLACES[place][0]}" for place, rule in _SLOTS),
        "visible": ", ".join(f"{slot_of(place, rule)}: {_VISIBLE[rule]}" for place, rule in _SLOTS if _VISIBLE[rule]),
        "add": ", ".join(f"{slot_of(place, rule)}: anyone" for place, rule in _SLOTS if place == "tally"),
        "slots": ", ".join(f"{slot_of(place, rule)}: {_PLACES[place][1]}" for place, rule in _SLOTS),
    }
    (project / "subject.ts").write_text(source, encoding="utf-8")
    (project / "package.json").write_text(json.dumps({"type": "module", "moot": {"document": "subject.ts"}}), encoding="utf-8")
    return load(project)
