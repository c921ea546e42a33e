"""Writes the export of a space.

Invariant: a document that exists throughout the export appears exactly once, in a state that it had during the export and with
all of that state's files, or it is named as omitted.
"""

from __future__ import annotations

import shutil
from tempfile import SpooledTemporaryFile
from typing import IO, Any, Final

from msgspec import Raw

from cluster.documents.handlers.alarms import waits_of
from cluster.documents.state.blob_store import files_of
from cluster.errors import FileGone, UnknownBlob
from cluster.shard.model.entries import DELETED, RETIRED
from cluster.shard.model.failed_commands import decode_failures
from cluster.shard.model.purge_summary import Markers
from cluster.shard.storage.files import PART_BYTES, part_count
from cluster.tools.transfer import state_json
from cluster.tools.transfer.calls import Admin, Report, insist, pages_of
from cluster.tools.transfer.deployments import code_records
from cluster.tools.transfer.export_file import (
    FORMAT,
    SPOOL_BYTES,
    Chunk,
    Deleted,
    Document,
    End,
    Erased,
    Header,
    Omitted,
    Retired,
    line_of,
)

READS_MAX: Final = 5
"""How often a document is read if it keeps dropping files while they are exported."""


async def export_space(admin: Admin, space: str, out: IO[bytes], report: Report, page_size: int = 0) -> None:
    """Write a complete export. By default, the nodes choose the page size. Raises ClusterError or OSError."""
    out.write(line_of(Header(FORMAT, space)))
    writer = _DocumentWriter(admin, space, out, report)
    erased: Markers = {}
    async for page in pages_of(admin, space, page_size, erased):
        for document in page:
            await writer.write(document)
        report.show_progress()
    for origin, markers in sorted(erased.items()):
        out.write(line_of(Erased(origin, markers)))
    async for record in code_records(admin, space, writer.used):
        out.write(line_of(record))
    out.write(line_of(End(report.transferred, report.problems, writer.chunks, writer.retired, writer.deleted, len(erased))))


def from_own_replicas(node: Admin) -> Admin:
    """Return the calls with which `export_space` reads one node's own replicas. node: calls exactly that node."""

    async def admin(method: str, **fields: Any) -> Any:
        if method == "ExportDocuments":
            return await node("ExportLocalDocuments", **fields)
        if method == "ExportFile":
            return await node(method, local=True, **fields)
        return await node(method, **fields)

    return admin


class _DocumentWriter:
    """Writes documents with their files.

    used: the hashes of the code that the written documents run.
    chunks, retired, deleted: the numbers of these records written.
    """

    def __init__(self, admin: Admin, space: str, out: IO[bytes], report: Report) -> None:
        self._admin = admin
        self._space = space
        self._out = out
        self._report = report
        self.used: set[str] = set()
        self.chunks = 0
        self.retired = 0
        self.deleted = 0

    async def write(self, document: Any) -> None:
        """Write an `ExportedDocument`, or the reason why it is omitted."""
        key = document.key
        problem = "its files changed faster than they could be exported"
        for _ in range(READS_MAX):
            if document.state == RETIRED:
                self._out.write(line_of(Retired(key, decode_failures(document.failures))))
                self.retired += 1
                return
            if document.state == DELETED:
                self._out.write(line_of(Deleted(key, decode_failures(document.failures))))
                self.deleted += 1
                return
            if document.problem:
                problem = document.problem
                break
            try:
                if files := files_of(document.state):
                    await self._write_files(key, files)
            except FileGone:
                problem = "one of its files is lost"
                break
            except UnknownBlob:
                current = (
                    await insist(self._admin, "ExportDocuments", space=self._space, key=key, with_retired=True)
                ).documents
                if not current:
                    return  # it was deleted during the export
                document = current[0]
            else:
                self._write_state(document)
                return

        self._out.write(line_of(Omitted(key, problem)))
        self._report.refuse(0, key, problem)

    def _write_state(self, document: Any) -> None:
        code = document.code_hash.hex()
        at = document.position
        state = document.state
        failed = decode_failures(document.failures)
        record = Document(document.key, at.epoch, at.index, code, Raw(state_json.encode(state)), document.frozen, failed)
        self._out.write(line_of(record))
        self.used.add(code)
        self._report.transferred += 1
        if waits_of(state).sends:
            self._report.on_note(f"{self._space}/{document.key} has messages in flight, whose outcomes an import leaves to you")

    async def _write_files(self, key: str, files: dict[str, int]) -> None:
        """Write all files of a document, or none of them."""
        document = {"space": self._space, "key": key}
        with SpooledTemporaryFile(SPOOL_BYTES) as spool:
            for hash, size in files.items():
                for number in range(part_count(size)):
                    answer = await insist(self._admin, "ExportFile", document=document, hash=hash, chunk=number)
                    spool.write(line_of(Chunk(hash, size, number * PART_BYTES, answer.data)))
            spool.seek(0)
            shutil.copyfileobj(spool, self._out)
        self.chunks += sum(map(part_count, files.values()))
