"""Tests for `moot up` running concurrently with other commands in the same directory."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from cluster.cli.local.commands import _open_or_create
from cluster.errors import HandlerRefused
from cluster.tools.local.examples import deploy_examples


class Spaces:
    """The spaces of a cluster, to which somebody else deploys `chat` just before we do."""

    def __init__(self, *, refuses: str = "") -> None:
        self.names = {"text"}
        self.refuses = refuses

    async def admin(self, call: str, space: str = "", bundle: bytes = b"") -> object:
        if call == "ListSpaces":
            return SimpleNamespace(spaces=[SimpleNamespace(name=name) for name in self.names])
        if space == self.refuses:
            raise HandlerRefused("no room")
        known = space == "chat"
        self.names.add(space)
        if known:
            raise HandlerRefused("somebody else deployed to this space meanwhile; deploy again")
        return None


async def test_examples_that_another_command_deploys_meanwhile_are_no_error() -> None:
    spaces = Spaces()
    assert await deploy_examples(spaces, ("text", "chat", "counter")) == ["counter"]
    assert spaces.names == {"text", "chat", "counter"}


async def test_a_refused_example_is_an_error() -> None:
    with pytest.raises(HandlerRefused, match="no room"):
        await deploy_examples(Spaces(refuses="poll"), ("poll",))


@pytest.mark.parametrize(("nodes", "shards", "expected"), [(1, None, 1), (None, None, 3), (5, None, 5), (1, 4, 4)])
def test_a_new_cluster_has_one_shard_per_node_by_default(
    tmp_path: Path, nodes: int | None, shards: int | None, expected: int
) -> None:
    _open_or_create(tmp_path, nodes, shards, secure=False, near=0)
    reopened, _ = _open_or_create(tmp_path, None, None, secure=False, near=0)
    assert reopened._registry.shards == expected
