"""A document with private rows, and a viewer that follows its patches."""

from __future__ import annotations

import json
from typing import Any

from cluster.documents.state import apply_patch
from cluster.ids import Principal

ROWS = """
from cluster import Command, Document, Principal, Record, Table, anyone, field, latest, on, read

class Row(Record):
    name: str
    owner: Principal
    text: str = ""
    words: list[str] = []

class Stage(Document):
    gate = anyone

    @read.policy
    def may_see(self, row: Row, who: Principal) -> bool:
        return row.owner == who

    @read.policy
    def may_look(self, who: Principal) -> bool:
        return self.shown

    rows: Table[Row] = field.visible(may_see, key="name")
    newest: Table[Row] = field.visible(may_see, key="name", window=latest(2))
    shown: bool = field.private(True)
    text: str = field.visible(may_look, "first")

    @on.message
    def put(self, ctx: Command, name: str, owner: Principal, text: str = "") -> None:
        for table in (self.rows, self.newest):
            table.put(Row(name, owner, text))

    @on.message
    def write(self, ctx: Command, name: str, text: str, owner: Principal | None = None) -> None:
        for table in (self.rows, self.newest):
            row = table[name]
            row.text = text
            row.words.append(text)
            if owner is not None:
                row.owner = owner
            row.words.pop()

    @on.message
    def drop(self, ctx: Command, name: str) -> None:
        for table in (self.rows, self.newest):
            table.remove(name)

    @on.message
    def show(self, ctx: Command, shown: bool, text: str) -> None:
        self.shown = shown
        self.text = text
"""
ALICE, BOB = Principal("alice", "acme"), Principal("bob", "acme")


class Follower:
    """A viewer, patch by patch."""

    def __init__(self, document: Any, who: Principal, arguments: dict[str, Any] | None = None) -> None:
        self.document, self.who = document, who
        self.canonical = document.instance.arguments(json.dumps(arguments or {}).encode())
        self.projection = document.instance.projection(who, self.canonical)
        self.view = json.loads(self.projection.full())

    def after(self, *outcomes: Any) -> list[dict[str, Any]]:
        """The patch for what these commands did; it leads to the view."""
        patch: list[dict[str, Any]] = json.loads(self.projection.advance([outcome.changes for outcome in outcomes]))
        self.view = apply_patch(self.view, patch)
        anew = json.loads(self.document.instance.view(self.who, self.canonical))
        assert self.view == anew
        for name, window in anew.items():
            if isinstance(window, dict) and "total" in window:
                assert list(self.view[name]["rows"]) == list(window["rows"]), "pages show the newest rows in their order"
        return patch


NUMBERED = """
from cluster import Command, Document, Record, Table, anyone, field, latest, on

class Ticket(Record):
    name: {kind}

class Queue(Document):
    gate = anyone
    tickets: Table[Ticket] = field.public(key="name", window=latest(3))

    @on.message
    def put(self, ctx: Command, names: list[{kind}]) -> None:
        for name in names:
            self.tickets.put(Ticket(name))

    @on.message
    def drop(self, ctx: Command, name: {kind}) -> None:
        self.tickets.remove(name)
"""
