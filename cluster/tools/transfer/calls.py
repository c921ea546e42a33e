"""The interfaces of a transfer: admin calls to the cluster, and the report to the user."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from cluster.errors import Applied, ClusterError, OutcomeUnknown, RetryableError
from cluster.foundation.consent import Plan
from cluster.shard.model.purge_summary import Markers, join_markers

PATIENCE_S: Final = 60.0
"""How long a step is retried. It covers several elections."""
PAUSE_S_MIN: Final = 0.05
PAUSE_S_MAX: Final = 1.0

Admin = Callable[..., Awaitable[Any]]
"""Calls a method of AdminService, like `Client.admin`."""


class Problem(NamedTuple):
    """The reason why one document was not transferred. `line` is its line in the input, or 0 during an export."""

    line: int
    key: str
    cause: str


@dataclass(slots=True)
class Consents:
    """The plans of single documents, by address. A first pass skips the documents that need consent, and a second writes them.

    wanted: the plans that have no consent yet.
    accepted: the digests of those that the user has accepted.
    """

    wanted: dict[str, Plan] = field(default_factory=dict)
    accepted: dict[str, str] = field(default_factory=dict)

    def accept(self, documents: Iterable[str]) -> None:
        """Consent to the wanted plans of these documents."""
        for document in list(documents):
            self.accepted[document] = self.wanted.pop(document).digest


@dataclass(slots=True)
class Report:
    """The running totals of a transfer. Problems are passed on instead of stored, because there can be any number of them.

    on_progress: receives the number of documents that have been handled, and `total`.
    on_note: receives warnings and assumptions about the input.
    total: the number of rows that an import has counted in its file, if it has.
    existing: the number of documents that an import found already present.
    held: the documents that an import has skipped because they need consent, by key. They do not count as problems.
    """

    on_problem: Callable[[Problem], None]
    on_progress: Callable[[int, int | None], None] = lambda count, total: None
    on_note: Callable[[str], None] = lambda text: None
    total: int | None = None
    transferred: int = 0
    existing: int = 0
    problems: int = 0
    held: dict[str, Problem] = field(default_factory=dict)
    consents: Consents = field(default_factory=Consents)

    def refuse(self, line: int, key: str, cause: str) -> None:
        """Report a document that is not transferred."""
        self.problems += 1
        self.on_problem(Problem(line, key, cause))

    def show_progress(self) -> None:
        self.on_progress(self.transferred + self.existing + self.problems, self.total)


def refusal_of(plan: Plan) -> str:
    """Return why a document was not written without consent to its plan."""
    return f"it needs consent: {'; '.join(each.text for each in plan.effects)}"


class Backoff:
    """Exponential backoff for one step, which gives up PATIENCE_S after the first failure."""

    def __init__(self) -> None:
        self._until_s: float | None = None
        self._pause_s = PAUSE_S_MIN

    async def wait(self, error: ClusterError) -> None:
        """Wait before the next attempt, or raise `error` if the time is up."""
        now_s = asyncio.get_running_loop().time()
        self._until_s = self._until_s or now_s + PATIENCE_S
        if now_s >= self._until_s:
            raise error
        await asyncio.sleep(self._pause_s)
        self._pause_s = min(2 * self._pause_s, PAUSE_S_MAX)


async def insist(admin: Admin, method: str, **fields: Any) -> Any:
    """Make an idempotent call, and retry it after transient errors."""
    backoff = Backoff()
    in_doubt = False
    while True:
        try:
            return await admin(method, **fields)
        except ClusterError as error:
            if in_doubt:  # a refusal describes only the last attempt
                error.applied = Applied.UNKNOWN
            if not isinstance(error, RetryableError | OutcomeUnknown):
                raise
            in_doubt = error.applied is Applied.UNKNOWN
            await backoff.wait(error)


async def pages_of(
    admin: Admin, space: str, page_size: int = 0, erased: Markers | None = None, **options: bool
) -> AsyncIterator[Any]:
    """Yield the `ExportedDocument` entries of each page of a space, with its retired keys. `options` go into the request.

    erased: collects the markers of the erased keys.
    """
    token = ""
    while True:
        page = await insist(
            admin, "ExportDocuments", space=space, page_token=token, limit=page_size, with_retired=True, **options
        )
        if erased is not None:
            for origin, markers in sorted(page.erased.items()):
                erased[origin] = join_markers(erased.get(origin, b""), markers)
        yield page.documents
        if not (token := page.next_page_token):
            return
