"""The interface through which reads report failures of the author's views, policies, gates and exports."""

from __future__ import annotations

from typing import Final, Protocol

from cluster.ids import Principal
from cluster.shard.model.document import LiveDocument


class ReadObserver(Protocol):
    """The receiver of a shard's read failures. It is an object because a bound method would cost each idle shard 64 bytes."""

    def report_read_failures(self, live: LiveDocument, who: Principal | None) -> None:
        """Report what failed while the document was read for `who`, or while its exports were computed if `who` is None."""
        ...


class _NoObserver:
    """An observer that ignores failures."""

    def report_read_failures(self, live: LiveDocument, who: Principal | None) -> None:
        pass


NO_OBSERVER: Final[ReadObserver] = _NoObserver()
