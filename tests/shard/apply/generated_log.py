"""Generates logs of messages in series, mixed with everything that may end a series."""

from __future__ import annotations

import random
from collections import Counter
from pathlib import Path

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import DELETE_CHANNEL, ERASE_CHANNEL, Limits, Settings
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import CommandKind, ExtendedEntry, LogCommand, encode_entry
from cluster.shard.system.program import bundle_hash
from tests.shard.parts import STREAM
from tests.shard.persistence.disk import Disk

SOURCE = """
from datetime import timedelta

from moot import Command, Document, Event, Principal, Refused, field, on, read

class Told(Event):
    total: int

class Odd(Refused):
    pass

class Mixed(Document%s):
    total: int = field.public(0)
    rolls: list[int] = field.public()

    @read.gate
    def may_enter(self, who: Principal) -> bool:
        return self.total & 15 != 13 or who.agent == "ann"

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True

    @on.message
    def add(self, ctx: Command, amount: int) -> int:
        self.total += amount
        self.rolls = [*self.rolls[-3:], ctx.random.below(100) + ctx.index]
        if amount == 50:
            raise Odd
        if amount == 51:
            return self.total // 0
        if amount == 52:
            ctx.emit(Told(self.total))
        if amount == 53:
            self.total += sum(number & 1 for number in range(1_500))
        if amount == 54:
            ctx.delete()
        return self.total
"""
KEYS = "abcdefg"
SETTINGS = Settings(session_window=6, sessions_max=3, keys_max=2, change_ring_bytes=2_000)
AMOUNTS = [*range(50, 55), *[1, 2, 3] * 20]


def write_code(folder: Path) -> list[bytes]:
    """Return two bundles, of which one has documents that expire."""
    bundles = []
    for options in ("", ", delete_after=timedelta(days=1)"):
        (folder / "mixed.py").write_text(SOURCE % options)
        bundles.append(bundle.from_path(folder / "mixed.py").encode())
    return bundles


class Replica(Disk):
    """A replica that runs real document code, under limits that a few commands reach."""

    def __init__(self, bundles, engine=None):
        super().__init__(engine=engine, loader=BundleLoader(SETTINGS))
        for code in bundles:
            self.store_code(code)

    def apply_entry(self, index, entry, *, leads=True):
        """Apply an entry and finish its paused runs. Return the replies in the order of the commands."""
        origins = [(STREAM, offset) for offset in range(len(entry.commands))]
        turn = ReadyBuilder()
        self.applier.apply(index, encode_entry(entry), origins if leads else None, turn, 0.0)
        while self.cache.unready.busy:
            self.applier.resume(next(iter(self.cache.unready.busy.values())), turn, 1)
        self.write(turn)
        return sorted(turn.replies.get(STREAM, []), key=lambda reply: reply.id)


def generate(chance: random.Random, bundles, sessions, semantics, entries):
    """Return a log, and the replies and checkpoints after each entry on a replica that applies it."""
    replica = Replica(bundles)
    codes = {key: bundle_hash(bundles[key == "b"]) for key in KEYS}
    last = Counter()
    log = []
    for index in range(1, entries + 1):
        commands = [_command(CommandKind.CREATE, key, "", b"{}", codes) for key in KEYS if not replica.live(key).alive]
        for _ in range(chance.choice([1, 4, 12])):
            commands += _series(chance, chance.choice("aab" + KEYS), chance.choice(sessions), last, codes)
        pins = {offset: (chance.choice([1, 2]), False) for offset in range(len(commands)) if index % 5 == 0 and offset % 7 < 3}
        limits = {"tally": Limits(steps_max=1_000)} if index % 4 == 0 else None
        entry = ExtendedEntry(semantics, 1_000 * index, chance.randbytes(32), commands, limits, pins=pins)

        replies = replica.apply_entry(index, entry)
        for command, reply in zip(commands, replies, strict=True):
            if reply.failure is not None and reply.failure.reason == "SEQUENCE_GAP":
                last[command.key, command.session] = int(dict(reply.failure.details)["expected"]) - 1
        log.append((entry, replies, [replica.live(key).record() for key in KEYS]))
    return log, replica


def _command(kind, key, channel, payload, codes):
    return LogCommand(kind, "tally", key, channel, payload, "ann@test", b"", 0, 0, codes[key])


def _series(chance, key, session, last, codes):
    """Return a client's next messages, with retries and gaps, and sometimes an operator's command among them."""
    commands = []
    principal = chance.choice(["ann@test", "bob@test"])
    acked = max(0, last[key, session] - chance.choice([0, 0, 3, 100, -2]))
    for _ in range(chance.choice([1, 1, 2, 15])):
        sequence = max(0, last[key, session] + chance.choice([1] * 30 + [0, -3, 2]))
        last[key, session] = max(last[key, session], sequence)
        payload = b'{"amount":%d}' % random.Random(f"{key} {sequence} {session}").choice(AMOUNTS)
        acked += chance.random() < 0.05
        commands.append(
            LogCommand(CommandKind.SEND, "tally", key, "add", payload, principal, session, sequence, acked, codes[key])
        )
        if chance.random() < 0.01:
            commands.append(_command(CommandKind.ERASE, key, ERASE_CHANNEL, b'{"reason":"asked","history":true}', codes))
        elif chance.random() < 0.01:
            commands.append(_command(CommandKind.DELETE, key, DELETE_CHANNEL, b"{}", codes))
            commands.append(_command(CommandKind.CREATE, key, "", b"{}", codes))
    return commands
