"""Linked documents in a simulated cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import chaos.documents.mirror
from cluster.documents.deploy.bundle import from_path
from cluster.foundation.session.operations import Kind
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import Client, World

SPACE = "mirror"
BUNDLE, ECHO = (from_path(Path(f"{chaos.documents.mirror.__file__}:{name}")).encode() for name in ("Mirror", "Echo"))


def mirrors(*keys: str, **options: Any) -> tuple[World, Client]:
    """A cluster with these documents of the simulator's `Mirror`."""
    world, client = authored(SPACE, BUNDLE, **options)
    for key in keys:
        ask(client, Kind.CREATE, key)
    return world, client


def ask(client: Client, kind: Kind, key: str, channel: str = "", space: str = SPACE, **parameters: object) -> Any:
    """An operation that must succeed. Returns its result."""
    return client.result(kind, key, channel, parameters, space=space)


def seen(client: Client, key: str) -> int | None:
    """The number of the first document that a document links to, as it has it."""
    number: int | None = ask(client, Kind.READ, key)["seen"]
    return number


def comes_to_see(world: World, client: Client, key: str, number: int | None) -> None:
    """Time passes until a document has this number of the one that it links to. Reading it keeps it in memory."""
    for _ in range(100):
        if seen(client, key) == number:
            return
        world.run(20)
    raise AssertionError(f"{key} sees {seen(client, key)}, not {number}")
