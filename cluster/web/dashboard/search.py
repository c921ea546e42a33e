"""Finds a text in what documents hold now, also in private fields. It reads them one by one, so it looks at some only."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import Program
from cluster.errors import Unavailable
from cluster.ids import DocumentId
from cluster.overview.calls import Place, ask_one
from cluster.overview.history import CALL_TIMEOUT_S
from cluster.overview.rows import Row
from cluster.shard.model.document import decode_record

BYTES_MAX: Final = 32 << 20
"""The search ends when it has read so much."""
AROUND: Final = 30
"""Characters that are shown before and after what was found."""


async def search(places: Mapping[str, Place], names: Sequence[DocumentId], text: str, running: asyncio.Lock) -> Row:
    """`found`: the first place in each document that has the text. `read`: how many were looked at.

    running: held while code of documents runs. Raises ClusterError.
    """
    found: list[Row] = []
    programs: dict[bytes, Program] = {}
    read = read_bytes = 0
    while read < len(names) and read_bytes < BYTES_MAX:
        name = names[read]
        read += 1
        named = {"space": name.space, "key": name.key}
        leader = places.get((await ask_one(next(iter(places.values())), "Where", document=named)).shard.leader)
        if leader is None:
            raise Unavailable(f"the shard of {name} has no leader that answers")
        inspected = await ask_one(leader, "InspectDocument", timeout_s=CALL_TIMEOUT_S, document=named, with_record=True)
        read_bytes += len(inspected.record)
        record = decode_record(inspected.record)
        if not record.alive:
            continue
        if record.code_hash not in programs:
            brought = await ask_one(leader, "GetBundle", timeout_s=CALL_TIMEOUT_S, code_hash=record.code_hash)
            async with running:
                programs[record.code_hash] = await asyncio.to_thread(BundleLoader().load, brought.bundle)
        async with running:
            place = await asyncio.to_thread(_first_place, programs[record.code_hash], name, record.state, text)
        if place is not None:
            found.append({"document": str(name), **place})
    return {"found": found, "read": read}


def _first_place(program: Program, name: DocumentId, state: bytes, text: str) -> Row | None:
    instance = program.load(name, state)
    if not isinstance(instance, DocumentInstance):
        return None
    declared = {field: value for field, value in instance.state().items() if not field.startswith("-")}
    return next((place for field, value in declared.items() for place in places_of(text, value, f"/{field}")), None)


def places_of(text: str, value: Any, path: str) -> Iterator[Row]:
    """The values and keys within a value that have a text, in capitals or not: `path`, and what stands `around` it there."""
    if isinstance(value, dict | list):
        for key, member in value.items() if isinstance(value, dict) else enumerate(value):
            below = f"{path}/{str(key).replace('~', '~0').replace('/', '~1')}"
            if isinstance(value, dict):
                yield from places_of(text, key, below)
            yield from places_of(text, member, below)
        return
    shown = value if isinstance(value, str) else json.dumps(value)
    if (at := shown.lower().find(text.lower())) >= 0:
        begin, end = max(0, at - AROUND), at + len(text) + AROUND
        yield {"path": path, "around": f"{'…' if begin else ''}{shown[begin:end]}{'…' if end < len(shown) else ''}"}
