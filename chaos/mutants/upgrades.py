"""Mutants in document code upgrades."""

from __future__ import annotations

from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import OLDER_CODE, REMADE, ROLLOUTS, UPGRADES
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import UPGRADE_CHANNEL, Outcome
from cluster.errors import StorageDamaged
from cluster.foundation.session.operations import Kind, Operation
from cluster.foundation.session.table import SessionTable
from cluster.shard.apply import applier as applier_module
from cluster.shard.apply import upgrades
from cluster.shard.apply.applier import Applier
from cluster.shard.apply.run import Run
from cluster.shard.apply.runner import CommandRunner
from cluster.shard.apply.upgrades import Upgrades
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.code.deployments import Plan, Space
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.proposals.batcher import Batcher
from cluster.shard.reads.reader import Reader
from cluster.shard.storage.bundles import BundleStore
from cluster.shard.storage.engine import Batch

MUTANTS, mutant = collector()


@mutant("an upgrade that is proposed twice is applied twice", UPGRADES)
def upgrade_applied_twice(patch: Patch) -> None:
    def code_of(upgrading: Upgrades, live: LiveDocument) -> bytes:
        code: bytes = original(upgrading, live)
        queued = list(upgrading.queued)
        upgrading.queued = [*queued, *queued]
        return code

    patch.kind(CommandKind.UPGRADE, check=lambda live, run: None)
    original = patch.set(Upgrades, "code_of", code_of)


@mutant("a message is ordered before the upgrade that it was checked against", UPGRADES)
def message_before_its_upgrade(patch: Patch) -> None:
    def make_entries(batcher: Batcher, *arguments: Any) -> Any:
        made = original(batcher, *arguments)
        moved = []
        for _, origins, commands in made.entries:
            order = sorted(range(len(commands)), key=lambda place: commands[place].channel == UPGRADE_CHANNEL)
            commands = [commands[place] for place in order]
            origins = [origins[place] for place in order]
            moved.append((batcher._encode(commands, origins, arguments[1]), origins, commands))
        made.entries = moved
        return made

    original = patch.set(Batcher, "make_entries", make_entries)


@mutant("an upgrade drops the document's sessions", UPGRADES)
def upgrade_forgets_sessions(patch: Patch) -> None:
    def upgrade(live: LiveDocument, run: Run) -> Outcome:
        outcome = original.run(live, run)
        live.sessions = SessionTable()
        return outcome

    original = patch.kind(CommandKind.UPGRADE, run=upgrade)


@mutant("an upgrade resets the fields that no hook changes", UPGRADES)
def upgrade_carries_nothing_over(patch: Patch) -> None:
    def take_over(instance: DocumentInstance, state: bytes, sources: dict[str, str]) -> None:
        original(instance, state, {})

    original = patch.set(DocumentInstance, "take_over", take_over)


@mutant("a document is upgraded straight to the newest code, without the hooks of the versions between", UPGRADES)
def versions_skipped(patch: Patch) -> None:
    def next_code(space: Space, key: str, code_hash: bytes, *, directly: bool = False) -> bytes | None:
        found: bytes | None = original(space, key, code_hash, directly=True)
        return found

    original = patch.set(Space, "next_code", next_code)


@mutant("after an upgrade, viewers are sent patches made from changes of the old code", UPGRADES)
def ring_survives_the_upgrade(patch: Patch) -> None:
    def clear_ring(live: LiveDocument) -> None:
        if not live.upgraded_index or live.upgraded_index != live.index:
            original(live)

    original = patch.set(LiveDocument, "clear_ring", clear_ring)


@mutant("a watch that begins after a deployment first shows the view of the old code", UPGRADES)
def watch_opened_before_the_upgrade(patch: Patch) -> None:
    def awaits_upgrade(reader: Reader, live: LiveDocument, stream: StreamKey, operation: Operation, *more: Any) -> bool:
        return operation.kind != Kind.WATCH and bool(original(reader, live, stream, operation, *more))

    original = patch.set(Reader, "_awaits_upgrade", awaits_upgrade)


@mutant("a restarted leader serves the old code until it learns which nodes have compiled the new code", UPGRADES)
def old_code_after_a_restart(patch: Patch) -> None:
    patch.set(Upgrades, "_is_unreported", lambda upgrading, code_hash: False)


@mutant("a document is created with code that only the leader has compiled")
def created_before_others_compiled(patch: Patch) -> None:
    patch.set(Upgrades, "code_for", lambda upgrading, space, key: upgrading._metadata.code_for(space, key))


@mutant("a document is upgraded to code that only a minority has compiled", UPGRADES)
def upgraded_before_others_compiled(patch: Patch) -> None:
    def ready(upgrading: Upgrades, code_hash: bytes) -> bool:
        known = upgrading._programs.compilations
        return bool(original(upgrading, code_hash)) or (code_hash in known.own and code_hash not in known.engines)

    original = patch.set(Upgrades, "_ready", ready)


@mutant("a retried command is rejected because the new code encodes its payload differently", REMADE)
def repeats_across_upgrades_compared(patch: Patch) -> None:
    patch.set(upgrades, "spelt_otherwise", lambda live, command, stored: False)


@mutant("an entry starts to run before all code that it references is compiled, and restarts later without a rollback")
def entry_begins_without_its_code(patch: Patch) -> None:
    # `Applier.apply` no longer catches CodeMissing, so it skips the rollback that would prevent any harm.
    patch.set(applier_module, "CodeMissing", StorageDamaged)

    def shares(applier: Applier, commands: list[LogCommand]) -> Any:
        return original(applier, [msgspec.structs.replace(command, kind=CommandKind.SEND) for command in commands])

    original = patch.set(Applier, "_shares", shares)


@mutant("chunked code is stored without its last chunk")
def last_part_forgotten(patch: Patch) -> None:
    def put(store: BundleStore, batch: Batch, code_hash: bytes, body: bytes | tuple[bytes, ...]) -> None:
        original(store, batch, code_hash, body[:-1] if isinstance(body, tuple) else body)

    original = patch.set(BundleStore, "put", put)


@mutant("a replica follows the newest semantics as soon as it may write them, and not from the first such entry on", OLDER_CODE)
def semantics_of_the_replica(patch: Patch) -> None:
    def run(runner: CommandRunner, live: LiveDocument, offsets: list[int], task: Any) -> None:
        task.entry = msgspec.structs.replace(task.entry, semantics=task.metadata.semantics)
        original(runner, live, offsets, task)

    original = patch.set(CommandRunner, "run", run)


@mutant("code for some keys goes to all documents", ROLLOUTS)
def plan_ignored(patch: Patch) -> None:
    patch.set(Plan, "includes", lambda plan, space, key: True)


@mutant("documents keep code that was rolled back", ROLLOUTS)
def rollback_only_for_new_documents(patch: Patch) -> None:
    def rolled_back(space: Space, by: str, now_ms: int, *, returns: bool) -> Space:
        after: Space = original(space, by, now_ms, returns=False)
        return after

    original = patch.set(Space, "rolled_back", rolled_back)
