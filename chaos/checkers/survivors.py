"""Checks that the loss of one node destroys no command's history, at the moment of the loss."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.disk_contents import DiskContents
from chaos.checkers.violation import Violation

if TYPE_CHECKING:
    from chaos.sim.world import World


def check_survivors(world: World) -> None:
    """Check that a remaining disk has a history row or a replayable log entry for every applied command."""
    excuses = world.deletions.excuses
    disks = [DiskContents(node.disk, counts_moved=True) for node in world.nodes.values() if not node.gone]
    for document, applied in world.deletions.commands.items():
        copies = [disk.of(document, applied) for disk in disks]
        for command, run in applied.runs.items():
            survives = any(command in copy.history or command in copy.pending for copy in copies)
            if not (survives or excuses.is_erased(document, command) or excuses.is_old(document, command, run)):
                raise Violation("copies", f"one fault has destroyed the history of {document} at entry {command.log_index}")
