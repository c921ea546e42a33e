"""Versions of a document class that drop fields."""

from __future__ import annotations

HEAD = """from cluster import Command, Document, Record, Table, anyone, field, on

class Item(Record):
    {item}: str = field.public(""{was_item})
    votes: int = 0

class Notes(Document, version={version}, on_missing="create"):
    gate = anyone
    {name}: str = field.public(""{was})
    items: Table[Item] = field.public()
    listed: list[Item] = field.public()

    @on.message
    def add(self, ctx: Command, text: str) -> None:
        self.items.put(Item(text))
        self.listed.append(Item(text))
        self.{name} = text

    @on.message
    def touch(self, ctx: Command) -> None:
        pass
"""


def code(version: int, name: str, item: str, was: str = "", was_item: str = "") -> str:
    options = [f', was="{each}"' if each else "" for each in (was, was_item)]
    return HEAD.format(version=version, name=name, item=item, was=options[0], was_item=options[1])


def files(source: str) -> list[dict[str, object]]:
    return [{"path": "notes.py", "content": source.encode()}]


FIRST, RENAMED = code(1, "name", "title"), code(2, "label", "headline")
