"""Substring search in the current state of documents, including private fields.

The scan is sequential, and therefore bounded.
"""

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
from cluster.shard.model.document import decode_record
from cluster.tools.admin.history import CALL_TIMEOUT_S
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.rows import Row

BYTES_MAX: Final = 32 << 20
"""The search stops after reading this many bytes."""
AROUND: Final = 30
"""The number of context characters shown before and after a match."""


async def search(routes: Mapping[str, NodeRoute], names: Sequence[DocumentId], text: str, running: asyncio.Lock) -> Row:
    """Search documents for a string. The result has `found`, the first match in each document, and `read`, the number scanned.

    `running` is held while document code runs. Raises ClusterError.
    """
    found: list[Row] = []
    programs: dict[bytes, Program] = {}
    read = read_bytes = 0

    while read < len(names) and read_bytes < BYTES_MAX:
        name = names[read]
        read += 1
        named = {"space": name.space, "key": name.key}
        leader = routes.get((await ask_one(next(iter(routes.values())), "Where", document=named)).shard.leader)
        if leader is None:
            raise Unavailable(f"the shard of {name} has no reachable leader")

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
            match = await asyncio.to_thread(_first_match, programs[record.code_hash], name, record.state, text)
        if match is not None:
            found.append({"document": str(name), **match})
    return {"found": found, "read": read}


def _first_match(program: Program, name: DocumentId, state: bytes, text: str) -> Row | None:
    instance = program.load(name, state)
    if not isinstance(instance, DocumentInstance):
        return None
    declared = {field: value for field, value in instance.state().items() if not field.startswith("-")}
    return next((match for field, value in declared.items() for match in find_matches(text, value, f"/{field}")), None)


def find_matches(text: str, value: Any, path: str) -> Iterator[Row]:
    """Yield the case-insensitive matches in a value's nested keys and values, each with its `path` and context (`around`)."""
    if isinstance(value, dict | list):
        members = value.items() if isinstance(value, dict) else enumerate(value)
        for key, member in members:
            below = f"{path}/{str(key).replace('~', '~0').replace('/', '~1')}"
            if isinstance(value, dict):
                yield from find_matches(text, key, below)
            yield from find_matches(text, member, below)
        return
    shown = value if isinstance(value, str) else json.dumps(value)
    if (at := shown.lower().find(text.lower())) >= 0:
        begin = max(0, at - AROUND)
        end = at + len(text) + AROUND
        yield {"path": path, "around": f"{'…' if begin else ''}{shown[begin:end]}{'…' if end < len(shown) else ''}"}
