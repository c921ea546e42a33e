"""Mutants in the settings of spaces."""

from __future__ import annotations

from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import SETTINGS
from cluster.shard.apply.runner import CommandRunner
from cluster.shard.apply.task import Task
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.proposals.batcher import Batcher

MUTANTS, mutant = collector()


@mutant("replicas apply their locally known limits instead of those in the log", SETTINGS)
def own_limits(patch: Patch) -> None:
    def run(runner: CommandRunner, live: LiveDocument, offsets: list[int], task: Task) -> None:
        task.entry = msgspec.structs.replace(task.entry, limits=task.metadata.settings.limits or None)
        original(runner, live, offsets, task)

    original = patch.set(CommandRunner, "run", run)


@mutant("leaders do not log the limits of a space", SETTINGS)
def limits_not_logged(patch: Patch) -> None:
    def encode(batcher: Batcher, commands: list[LogCommand], *arguments: Any) -> bytes:
        known = batcher.metadata.settings
        limits, known.limits = known.limits, {}
        try:
            entry: bytes = original(batcher, commands, *arguments)
        finally:
            known.limits = limits
        return entry

    original = patch.set(Batcher, "_encode", encode)
