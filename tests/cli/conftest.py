"""Shared fixtures for the CLI tests."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from tests.cli.scripted import ScriptedNode, scripted


@pytest.fixture(name="node")
async def only_node() -> AsyncIterator[ScriptedNode]:
    """A cluster of the one node n1, which answers as the test prepares it."""
    async with scripted("n1") as (node,):
        yield node
