"""Entries that offload, erase and heal documents."""

from __future__ import annotations

import msgspec

from cluster.documents.runtime import ERASE_CHANNEL
from cluster.foundation.session.identity import new_identity
from cluster.ids import DocumentId
from cluster.shard.apply import heals
from cluster.shard.apply.cold_storage import offload_command, reload_command
from cluster.shard.apply.erasures import EraseOrder
from cluster.shard.model.document import LiveDocument, decode_record
from cluster.shard.model.entries import CommandKind, LogCommand, decode_row
from cluster.shard.storage.engine import Family
from tests.shard.parts import TALLY, Parts


def offloaded(parts: Parts, cluster: bytes = b"") -> tuple[LogCommand, LogCommand]:
    """The commands that offload the document as it is now, and bring it back."""
    live = parts.live("a")
    body = live.record()
    return offload_command(live.id, decode_record(body), "cold/1", cluster), reload_command(live.id, body, TALLY)


SESSION = new_identity(1_000, b"0123456789")
SECRET = 7_654_321
A = DocumentId("tally", "a")


def erase(parts: Parts, *, history: bool = False, **more: object) -> LogCommand:
    order = msgspec.json.encode(EraseOrder("she asked for it", history))
    return parts.command(CommandKind.ERASE, "a", ERASE_CHANNEL, order, principal="root@acme", **more)  # type: ignore[arg-type]


def with_forgotten_secret() -> Parts:
    """A document that was told a secret and has forgotten it. Its history has it, and the answers of a session."""
    parts = Parts()
    parts.apply(parts.create("a", session=SESSION, sequence=1))
    parts.apply(parts.add("a", SECRET, session=SESSION, sequence=2))
    parts.live("a").instance.numbers.clear()  # type: ignore[union-attr]
    parts.apply(parts.add("a", 0, session=SESSION, sequence=3))
    return parts


def stored(parts: Parts) -> bytes:
    """Everything that the replica has on disk of documents."""
    families = (Family.RECORDS, Family.HISTORY, Family.WAITS)
    return b"".join([value for family in families for _, value in parts.engine.scan(family, b"", b"\xff" * 16)])


def holds_secret(parts: Parts) -> bool:
    parts.save_all()
    return any(form in stored(parts) for form in (b"%d" % SECRET, SECRET.to_bytes(4, "big")))


def kept(parts: Parts) -> list[int]:
    """The kinds of the commands in the history."""
    history = parts.history
    found = [history.read(A, epoch, history.earliest_index(A, epoch) or 0, 99) for epoch in history.epochs(A)]
    return [command.kind for rows in found for _, _, body in rows for command in decode_row(body).commands]


def heal_of(live: LiveDocument, epoch: int) -> LogCommand:
    return heals.command(live.id, decode_record(live.record()), epoch, "replicas differed")
