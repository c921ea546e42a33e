"""Locates the example document types, and deploys them to a cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from cluster.client import Client
from cluster.documents.deploy.bundle import from_path
from cluster.errors import HandlerRefused

EXAMPLES: Final = ("text", "chat", "tictactoe", "counter", "cards", "poll", "auction", "assistant", "visitors")


async def deploy_examples(client: Client, names: tuple[str, ...] = EXAMPLES) -> list[str]:
    """Deploy the example document types that are not deployed yet. Returns their names."""
    present = await _spaces(client)
    deployed = []
    for name in names:
        if name in present:
            continue
        try:
            await client.admin("DeploySpace", space=name, bundle=from_path(example(name)).as_example().encode())
            deployed.append(name)
        except HandlerRefused:
            if name not in await _spaces(client):  # otherwise a concurrent `moot up` deployed it
                raise
    return deployed


async def _spaces(client: Client) -> set[str]:
    listed: Any = await client.admin("ListSpaces")
    return {space.name for space in listed.spaces}


def example(name: str) -> Path:
    """The path of an example document type: a file or a package."""
    from cluster import examples

    (folder,) = examples.__path__
    package = Path(folder) / name
    return package if package.is_dir() else Path(folder) / f"{name}.py"
