"""The interface through which reads report failures of the author's views, policies, gates and exports."""

from __future__ import annotations

from typing import Final, Protocol

from cluster.ids import Principal
from cluster.shard.model.document import LiveDocument


class ReadObserver(Protocol):
    """The receiver of failures that document code raises during a shard's reads.

    It is an object instead of a callback to save memory: a bound method would take 64 bytes in every shard, even an idle one.
    """

    def report_read_failures(self, live: LiveDocument, who: Principal | None) -> None:
        """Charge for a read and record its failures (see `failures.settle_reads`)."""
        ...


class _NoObserver:
    """A read observer that ignores all failures."""

    def report_read_failures(self, live: LiveDocument, who: Principal | None) -> None:
        pass


NO_OBSERVER: Final[ReadObserver] = _NoObserver()
