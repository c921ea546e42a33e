"""The subject of `moot node maintenance`, `drain` and `decommission`: one node, or with --host all nodes of a host."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Any

import typer

WholeHost = Annotated[bool, typer.Option("--host", help="Treat NODE as a host label, and include all nodes of that host.")]


@dataclass(frozen=True, slots=True)
class NodeTarget:
    """The node or host that a command acts on."""

    name: str
    is_host: bool

    def __str__(self) -> str:
        return f"host {self.name}" if self.is_host else self.name

    @property
    def fields(self) -> dict[str, Any]:
        """The fields that identify it in an admin request or response."""
        return {"host" if self.is_host else "node_id": self.name}

    @property
    def row(self) -> dict[str, Any]:
        """The keys that identify it in --json output."""
        return {"node": None, "host": self.name} if self.is_host else {"node": self.name}

    def includes(self, node: dict[str, Any]) -> bool:
        """Return whether it includes a node, given the node's row in `moot nodes --json`."""
        return bool(self.name == (node["labels"].get("host") if self.is_host else node["node_id"]))
