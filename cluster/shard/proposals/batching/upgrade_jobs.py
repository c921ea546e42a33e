"""Finds the documents that need newer code, so that the leader upgrades them in the background or before a command."""

from __future__ import annotations

from cluster.documents.runtime import UPGRADE_CHANNEL
from cluster.errors.obstacles import Obstacle
from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Name
from cluster.shard.apply.upgrades import Upgrades
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import (
    UPGRADER,
    CommandKind,
    LogCommand,
)
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage, look_up
from cluster.shard.scheduling.clearances import Clearances, Job

_UPGRADE = int(CommandKind.UPGRADE)


class UpgradeJobs:
    """The upgrades that one shard's leader has found to be due, until they are proposed."""

    __slots__ = ("_cache", "_damage", "_due", "_programs", "_upgrades")

    def __init__(self, cache: DocumentCache, damage: Damage, programs: ProgramCache, upgrades: Upgrades) -> None:
        self._cache = cache
        self._damage = damage
        self._programs = programs
        self._upgrades = upgrades
        self._due: dict[Name, bool] = NO_ENTRIES
        """The documents that have an upgrade job which is not proposed yet, and whether a client's request waits for it."""

    def forget(self, name: Name) -> None:
        """Forget a job that was proposed or withdrawn."""
        self._due.pop(name, None)

    def reset(self) -> None:
        """Forget all jobs, because leadership has ended."""
        self._due = NO_ENTRIES

    def take(self) -> list[Job]:
        """Return a job for each of the next recently used documents that needs newer code.

        A job only names its document. The upgrades are determined when it gets its clearance, unless a command has caused them
        by then. A document whose job is queued in the background gets a second one when a client's request needs the upgrade.
        """
        jobs = []
        budget = self._cache.begin_slice()
        for name in self._cache.next_touched:
            if not budget.take_row():
                break
            self._cache.untouch(name)
            is_awaited = self._upgrades.take_awaited(name)
            if name in self._due and (self._due[name] or not is_awaited):
                continue
            live = self.find_upgradable(name)
            if live is not None and self._needs_upgrade(live):
                self._due = self._due or {}
                self._due[name] = is_awaited
                command = LogCommand(_UPGRADE, *name, UPGRADE_CHANNEL, b"", UPGRADER, b"", 0, 0, b"")
                jobs.append(Job(command, is_awaited=is_awaited))

        if not self._cache.touched:
            self._upgrades.forget_awaited()
        return jobs

    @property
    def pending(self) -> bool:
        """Whether documents have yet to be checked for newer code, or wait for their upgrade to be proposed."""
        return bool(self._cache.touched or self._due)

    def is_upgrading(self, name: Name) -> bool:
        """Return whether a document has an upgrade that is queued or in flight."""
        return name in self._due or name in self._upgrades.in_flight

    def find_upgradable(self, name: Name) -> LiveDocument | None:
        """Return a document that can be upgraded now and may need it."""
        live = look_up(self._cache, name, self._damage)
        if live is Obstacle.COLD:
            self._cache.want(name)
        if isinstance(live, Obstacle):
            return None  # its next use requeues it

        if (
            live is None
            or not live.alive
            or name in self._cache.unready.held
            or live.code_revision == self._programs.compilations.revision
        ):
            return None
        return live

    def _needs_upgrade(self, live: LiveDocument) -> bool:
        """Return whether `Upgrades.code_of` would queue an upgrade."""
        return live.id not in self._upgrades.in_flight and self._upgrades.is_next(live)

    def upgrade(self, live: LiveDocument, principal: str, clearances: Clearances | None) -> bytes:
        """Queue the upgrades that a document needs before a command, and return its code after them. Raises MustWait."""
        if clearances is not None and self._needs_upgrade(live):
            clearances.check_implied(live.id, principal, _UPGRADE)
        self._due.pop(live.id, None)
        return self._upgrades.code_of(live)
