"""Tests of `moot space rollback` on a real node, and of the commands that must follow its renames."""

from __future__ import annotations

import re

import pytest

from cluster.errors import InvalidBundle
from tests.cli.operated_node import operated_node

pytestmark = pytest.mark.slow

CODE = """
from moot import Command, Document, Record, Table, anyone, field, on

class Item(Record):
{members}
class Notes(Document, version={version}, on_missing="create"):
    gate = anyone
    items: Table[Item] = field.public()
{fields}
    @on.message
    def fill(self, ctx: Command, text: str) -> None:
        if not self.items:
            self.items.put(Item())
        for item in self.items.values():
{writes}"""
DOUBLES = """
    @on.upgrade(since=1)
    def double(self, ctx: Command) -> None:
        self.a *= 2
        for item in self.items.values():
            item.a *= 2
"""
REMINDS = """
    @on.message
    def remind(self, ctx: Command) -> None:
        ctx.after(timedelta(days=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.a = "rang"
"""


def code(version, fields):
    """Return a class that has the same fields as its record. Each is written as `name` or `name<was`."""
    pairs = [each.partition("<")[::2] for each in fields.split()]
    declared = "".join(f'    {name}: str = field.public(""{f", was={was!r}" if was else ""})\n' for name, was in pairs)
    writes = "".join(f"            self.{name} = item.{name} = text and text + {name!r}\n" for name, _ in pairs)
    return CODE.format(version=version, members=declared, fields=declared, writes=writes)


class Space:
    """A space with one document."""

    def __init__(self, node, name):
        self.node = node
        self.name = name
        self.version = 0

    def write(self, fields):
        (self.node.folder / "notes.py").write_text(code(self.version + 1, fields))

    async def deploy(self, fields):
        self.write(fields)
        self.version += 1
        await self.node.json(f"space deploy {self.name} notes.py --drop-fields")

    async def fill(self, text, key="one"):
        await self.node.member.send(self.name, key, "fill", {"text": text})

    async def values(self):
        view = dict((await self.node.member.read(self.name, "one")).value)
        (item,) = view.pop("items").values()
        assert item == view, "a record's fields are treated like the document's"
        return view

    async def roll_back(self):
        return await self.node.json(f"space rollback {self.name} --drop-fields")

    async def restored(self):
        assert (await self.node.json(f"space restore-fields {self.name}"))["left_out"] == {}
        return await self.values()


async def check_dropped_fields_return(space):
    await space.deploy("a")
    await space.deploy("b<a x")
    await space.deploy("c<b x y")
    await space.fill("3")
    assert (await space.roll_back())["fields_dropped"] == ["y", "Item.y"]
    assert await space.values() == {"b": "3c", "x": "3x"}
    assert set((await space.roll_back())["fields_dropped"]) == {"x", "y", "Item.x", "Item.y"}, "documents may have version 3"
    assert await space.values() == {"a": "3c"}
    await space.deploy("d<a x y")
    assert await space.restored() == {"d": "3c", "x": "3x", "y": "3y"}


async def check_only_the_latest_value_returns(space):
    await space.deploy("a")
    for text in "12":
        await space.deploy("a x")
        await space.fill(text)
        await space.roll_back()
        assert await space.values() == {"a": f"{text}a"}
    await space.deploy("a x")
    assert await space.restored() == {"a": "2a", "x": "2x"}
    await space.fill("")
    assert await space.restored() == {"a": "", "x": ""}


async def check_a_namesake_is_another_field(space):
    for fields in ("a", "x", "a<x"):
        await space.deploy(fields)
    await space.fill("3")
    await space.roll_back()
    assert (await space.roll_back())["fields_reset"] == ["a", "Item.a"]
    assert await space.values() == {"a": ""}


async def check_tools_follow_renames(space):
    await space.deploy("a")
    await space.deploy("b<a")
    await space.deploy("c<b")
    await space.fill("3")
    position = (await space.node.member.read(space.name, "one")).position
    await space.fill("4")
    await space.roll_back()
    await space.roll_back()

    space.write("x")  # the document still has version 3, but is about to fill `a`
    assert (await space.node.moot(f"space deploy {space.name} notes.py --json")).json["error"]["reason"] == "FIELDS_LOST"
    space.write("d<a")
    checked = await space.node.moot(f"space deploy {space.name} notes.py --check")
    assert re.search(r'state +d +.*"4c"', checked.out), checked.out

    await space.node.json(f"doc repair {space.name}/one --back-to {position} --reason r")
    assert await space.values() == {"a": "3c"}
    assert (await space.node.json(f"doc replay {space.name}/one"))["chain"] == "verified"


async def check_documents_outside_the_plan(space):
    await space.deploy("a x")
    for version, fields in ((2, "a"), (3, "a z")):
        files = [{"path": "notes.py", "content": code(version, fields).encode()}]
        await space.node.member.admin("DeploySpace", space=space.name, files=files, plan={"keys": ["canary"]})
    assert set((await space.roll_back())["fields_dropped"]) == {"x", "z", "Item.x", "Item.z"}


async def check_withdrawn_code_is_compared(space):
    """Documents that cannot revert keep a field private, which the earlier code and its successor publish."""
    await space.deploy("a")
    wider = code(2, "a").replace("a: str =", "a: str | None =")
    (space.node.folder / "notes.py").write_text(wider.replace('field.public("")', 'field.private("")'))
    await space.node.json(f"space deploy {space.name} notes.py --force")
    await space.node.json(f"space rollback {space.name} --force")
    (space.node.folder / "notes.py").write_text(wider.replace("version=2", "version=3"))
    assert "the audience of a grows" in (await space.node.moot(f"space deploy {space.name} notes.py")).err


async def check_converted_values_stay_converted(space):
    await space.deploy("a")
    await space.fill("1")
    position = (await space.node.member.read(space.name, "one")).position
    (space.node.folder / "notes.py").write_text(code(2, "a") + DOUBLES)
    await space.node.json(f"space deploy {space.name} notes.py")
    await space.fill("2")
    await space.node.json(f"doc repair {space.name}/one --back-to {position} --reason r")
    assert await space.values() == {"a": "1a1a"}

    assert not (await space.node.json(f"space rollback {space.name} --force"))["returns"]
    files = [{"path": "notes.py", "content": code(1, "a").encode()}]
    again = await space.node.member.admin("DeploySpace", space=space.name, files=files, plan={"percent": 1})
    assert not again.changed, "a new plan would replace the record of the rollback"
    files = [{"path": "notes.py", "content": code(3, "a").encode()}]
    with pytest.raises(InvalidBundle, match="keep that hook"):
        await space.node.member.admin("DeploySpace", space=space.name, files=files)


async def check_an_export_carries_the_cancellation(space):
    await space.deploy("a")
    await space.fill("1")
    (space.node.folder / "notes.py").write_text("from datetime import timedelta" + code(2, "a") + REMINDS)
    await space.node.json(f"space deploy {space.name} notes.py")
    await space.node.json(f"doc send {space.name}/one remind")
    assert (await space.node.json(f"space rollback {space.name} --force --cancel-pending"))["work_cancelled"] == ["ring"]

    copy = Space(space.node, "copy")
    await space.node.json(f"space export {space.name} notes.jsonl")
    await space.node.json(f"space import {copy.name} notes.jsonl")
    assert await copy.values() == {"a": "1a"}
    shown = await space.node.json(f"space show {copy.name}")
    assert [each["documents_in_memory"] for each in shown["versions"]] == [0, 0, 1]


async def test_after_the_upgrade_is_finished_a_rollback_keeps_renamed_fields(tmp_path):
    async with operated_node(tmp_path) as node:
        await check_dropped_fields_return(Space(node, "dropped"))
        await check_only_the_latest_value_returns(Space(node, "latest"))
        await check_a_namesake_is_another_field(Space(node, "namesake"))
        await check_tools_follow_renames(Space(node, "tools"))
        await check_documents_outside_the_plan(Space(node, "planned"))
        await check_withdrawn_code_is_compared(Space(node, "hidden"))
        await check_converted_values_stay_converted(Space(node, "converted"))
        await check_an_export_carries_the_cancellation(Space(node, "cancelled"))
