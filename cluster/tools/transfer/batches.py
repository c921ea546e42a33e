"""Sends documents to a cluster in batches, and retries each one until it has a final result."""

from __future__ import annotations

import asyncio
from collections import deque
from functools import partial
from typing import Any, Final

from cluster.errors import Applied, BalanceExhausted, ConsentRequired, Unavailable, UnknownSpace
from cluster.foundation.consent import read_plan
from cluster.shard.model.entries import TOMBSTONES
from cluster.tools.transfer.calls import Admin, Backoff, Problem, Report, insist, refusal_of
from cluster.v1 import admin_pb2

BATCH_DOCUMENTS_FIRST: Final = 4
BATCH_DOCUMENTS_MAX: Final = 256
BATCH_S: Final = 2.0
"""The intended duration of a batch. It is far below a node's timeout, so that slow constructors do not cause retries."""
BATCH_BYTES: Final = 512 * 1024
"""The size limit of a batch. A larger document is sent alone."""
IN_FLIGHT_MAX: Final = 3
"""Enough batches to keep the client, the leaders and the followers busy at the same time."""

Imported = dict[str, Any]
"""The fields of an `ImportedDocument`."""


class ImportBatcher:
    """The buffer of an import. Leaving its context waits for all results. A dry run only asks for the results.

    source_space: the space from which the documents were exported, if any.
    """

    def __init__(self, admin: Admin, space: str, report: Report, *, dry_run: bool, source_space: str = "") -> None:
        self._source_space = source_space
        self._admin = admin
        self._space = space
        self._report = report
        self._dry_run = dry_run
        self._waiting: list[tuple[int, Imported]] = []
        self._bytes = 0
        self._documents_max = BATCH_DOCUMENTS_FIRST
        self._has_warned = False
        self._sending: deque[asyncio.Task[None]] = deque()

    async def __aenter__(self) -> ImportBatcher:
        return self

    async def __aexit__(self, error: type[BaseException] | None, *details: object) -> None:
        try:
            if error is None:
                await self._dispatch()
                while self._sending:
                    await self._sending.popleft()
        finally:
            for task in self._sending:
                task.cancel()
            await asyncio.gather(*self._sending, return_exceptions=True)

    def takes(self, key: str) -> bool:
        """Return whether this pass imports a key. The second pass has only the documents that the user has accepted."""
        accepted = self._report.consents.accepted
        return not accepted or f"{self._space}/{key}" in accepted

    async def add(self, line: int, document: Imported) -> None:
        """Buffer the document from this line of the input."""
        size = len(document.get("state") or document["arguments"]) + len(document.get("failures", b""))
        if len(self._waiting) >= self._documents_max or self._bytes + size > BATCH_BYTES:
            await self._dispatch()
        self._waiting.append((line, document))
        self._bytes += size

    async def add_tombstone(self, line: int, key: str, state: bytes, failures: bytes = b"") -> None:
        """Buffer a deleted document. It is reported only if it is refused."""
        await self.add(line, {"key": key, "state": state, "failures": failures})

    async def _dispatch(self) -> None:
        """Start sending the buffered documents, once there is room for another batch."""
        while self._sending and (len(self._sending) >= IN_FLIGHT_MAX or self._bytes > BATCH_BYTES):
            await self._sending.popleft()
        self._sending.append(asyncio.create_task(self._import(self._waiting)))
        self._waiting = []
        self._bytes = 0
        await asyncio.sleep(0)  # reading the input never yields

    async def _import(self, waiting: list[tuple[int, Imported]]) -> None:
        clock = asyncio.get_running_loop().time
        began_s = clock()
        results = await self.send([each for _, each in waiting])
        self._resize(len(waiting), clock() - began_s)
        for (line, document), result in zip(waiting, results, strict=True):
            self.record(line, document, result)
        self._report.show_progress()

    def _resize(self, documents: int, seconds: float) -> None:
        """Size the next batches by the duration of one that has ended. They at most double."""
        fitting = int(documents * BATCH_S / max(seconds, BATCH_S / 2))
        self._documents_max = max(1, min(fitting, BATCH_DOCUMENTS_MAX))

    async def send(self, documents: list[Imported]) -> list[Any]:
        """Return the final `ImportResult` of each document. Raises ClusterError."""
        results: dict[int, Any] = {}
        pending = list(range(len(documents)))
        backoff = Backoff()
        while pending:
            answered = await self._send_once([self._with_consent(documents[at]) for at in pending])
            results.update(zip(pending, answered, strict=True))
            if not all(each.retryable for each in answered):
                backoff = Backoff()  # only a batch that makes no progress gives up
            if pending := [at for at in pending if results[at].retryable]:
                await backoff.wait(Unavailable(results[pending[0]].message, applied=Applied.UNKNOWN))
        return list(results.values())

    async def _send_once(self, batch: list[Imported]) -> list[Any]:
        call = partial(insist, self._admin, "ImportDocuments", space=self._space, source_space=self._source_space)
        if not self._dry_run:
            return list((await call(documents=batch)).results)

        try:
            results = list((await call(previewed=batch)).results)
        except UnknownSpace:  # only from a node of release 0.8, which otherwise returns no results
            results = []
        if not results and not self._has_warned:
            self._has_warned = True
            self._report.on_note("a node of release 0.8 cannot look up the keys, so the import may refuse more documents")
        return results or [admin_pb2.ImportResult()] * len(batch)

    def _with_consent(self, document: Imported) -> Imported:
        return document | {"consent": self._report.consents.accepted.get(f"{self._space}/{document['key']}", "")}

    def record(self, line: int, document: Imported, result: Any) -> None:
        """Add a result to the report. Raises BalanceExhausted, which all further documents would receive too."""
        if result.reason == BalanceExhausted.reason:
            raise BalanceExhausted(result.message)
        key = document["key"]
        self._report.held.pop(key, None)
        if result.reason == ConsentRequired.reason:
            plan = self._report.consents.wanted[f"{self._space}/{key}"] = read_plan(result.plan)
            self._report.held[key] = Problem(line, key, refusal_of(plan))
        elif result.reason:
            self._report.refuse(line, key, result.message)
        elif document.get("state") in TOMBSTONES:
            return
        elif result.existed:
            self._report.existing += 1
        else:
            self._report.transferred += 1
