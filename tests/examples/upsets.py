"""Disruptions that must not affect a document's suspended flows, such as restarts. conftest.py defines the fixture."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from pathlib import Path

from cluster.documents.api.document import Document
from cluster.simulate import Simulation
from cluster.simulate.importing import load

Upset = Callable[[Simulation, type[Document]], None]


def nothing(simulation: Simulation, cls: type[Document]) -> None:
    """Nothing happens."""


def restart(simulation: Simulation, cls: type[Document]) -> None:
    """The node starts again."""
    simulation.restart()


def new_code(folder: Path, simulation: Simulation, cls: type[Document]) -> None:
    """The document gets other code, from a file in the folder. Then it gets its own again, whose refusals tests catch."""
    source = Path(inspect.getfile(cls))
    (folder / source.name).write_text(f"{source.read_text()}\nREVISION = 2\n")
    for code in (load(f"{folder / source.name}:{cls.__name__}"), cls):
        before = simulation.node.document(simulation.document).code_hash
        simulation.deploy(code)
        simulation.visitor("ann@acme").view()
        assert simulation.node.document(simulation.document).code_hash != before
