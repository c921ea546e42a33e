"""Tests of `moot rollback`."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.cli.project.last_deployment import find_last_deployment
from cluster.foundation.command_errors import Exit, Refused
from cluster.shard.model.code.deployments import Deployment, space_of
from tests.cli.operated_node import operated_node


def last_deployment(steps):
    """steps: `x:a1,b1` deploys code to two spaces in batch x, `:a2` deploys without a batch, and `<a` rolls a space back."""
    spaces = {}
    for now_ms, step in enumerate(steps.split()):
        if step.startswith("<"):
            spaces[step[1]] = spaces[step[1]].rolled_back("", now_ms, returns=True)
            continue
        batch, codes = step.split(":")
        for code in codes.split(","):
            name = code[0]
            deployment = Deployment(code.encode(), 1, "", now_ms, batch=batch)
            spaces[name] = spaces[name].with_deployment(deployment) if name in spaces else space_of(name, deployment)

    def row(each):
        return SimpleNamespace(
            code_hash=each.code_hash, batch=each.batch, withdrawn=each.withdrawn, deployed_at_ms=each.deployed_ms
        )

    found = find_last_deployment({name: list(map(row, space.timeline)) for name, space in spaces.items()})
    return tuple(map("".join, found))


@pytest.mark.parametrize(
    ("steps", "standing", "withdrawn", "created"),
    [
        ("x:a1,b1", "", "", "ab"),
        ("x:a1,b1 y:a2,c1", "a", "", "c"),
        ("x:a1,b1 y:a2 y:b2", "ab", "", ""),
        ("x:a1,b1 y:a2,b2 <a", "b", "a", ""),
        ("x:a1,b1 y:a2,b2 z:a3 <a", "", "a", ""),
        ("x:a1,b1 y:a2,b2 <a <b y:a2,b2", "ab", "", ""),
        ("w:a0,b0 x:a1,b1 y:a2 x:a1", "a", "", ""),
        ("x:a1,b1 y:a2 :a3 <a", "a", "", ""),
        ("x:a1,b1 y:a2 :b2 <b", "a", "", ""),
    ],
)
def test_only_the_spaces_of_the_last_deployment_are_rolled_back_and_only_once(steps, standing, withdrawn, created):
    assert last_deployment(steps) == (standing, withdrawn, created)


@pytest.mark.parametrize("steps", [":a1 :a2", "x:a1,b1 y:a2 :a3", "x:a1,b1 y:a2 :b2"])
def test_code_from_another_command_is_not_rolled_back(steps):
    with pytest.raises(Refused):
        last_deployment(steps)


CLASS = """from datetime import timedelta
from moot import Command, Document, anyone, field, on

class {name}(Document, version={version}, on_missing="create"):
    gate = anyone
    balance: int = field.public(10)
{more}"""
FEES = """
    @on.message
    def open(self, ctx: Command) -> None:
        ctx.every(timedelta(days=1), self.take_fee)

    @on.alarm
    def take_fee(self, ctx: Command) -> None:
        self.balance -= 1
"""
NOTE = '    note: str = field.public("")\n'


@pytest.mark.slow
async def test_a_project_is_rolled_back_with_one_plan(tmp_path):
    def write(name, version, more=""):
        (tmp_path / f"{name.lower()}.py").write_text(CLASS.format(name=name, version=version, more=more))

    async def versions():
        return [(await node.member.admin("GetSpace", space=name)).space.version for name in ("bank", "shop", "wiki")]

    (tmp_path / "pyproject.toml").write_text('[tool.moot]\ndocument = "bank.py"\nspaces = ["shop.py", "wiki.py"]')
    async with operated_node(tmp_path) as node:
        for version in (1, 2):
            for name in ("Bank", "Shop", "Wiki"):
                write(name, version)
            await node.json("deploy")
        write("Bank", 3, FEES)
        write("Shop", 3, NOTE)
        await node.json("deploy")
        await node.member.send("bank", "ann", "open")

        refused = await node.moot("rollback --drop-fields")
        assert refused.code == Exit.REFUSED
        assert all(word in refused.err for word in ("take_fee", "note", "--cancel-pending")), refused.err
        kept = await node.moot("rollback --drop-fields --keep-pending")
        assert "wait for take_fee cannot revert" in kept.err
        assert await versions() == [3, 3, 2]

        await node.json("space rollback shop --drop-fields")  # as after an interruption
        done = await node.json("rollback --cancel-pending")
        assert (done["spaces"]["bank"]["work_cancelled"], done["already_rolled_back"]) == (["take_fee"], ["shop"])
        assert (await node.member.read("bank", "ann")).value == {"balance": 10}
        assert (await node.json("rollback"))["spaces"] == {}
        assert await versions() == [2, 2, 2]
