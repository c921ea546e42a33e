"""A loader that loads only code that has already been analyzed, so that analysis never blocks a turn.

Analysis dominates the cost of compilation (see documents/deploy/analysis.py). Unanalyzed code is treated like missing code: the
caller gets CodeMissing and retries. The driver collects the pending bundles, analyzes them in the background, returns the
results through `store_result`, and then notifies the node core.

Invariant: nothing is evicted during a turn. The code that an entry needs is loaded before its first command runs, and stays
loaded.
"""

from __future__ import annotations

from typing import Final

from cluster.documents.deploy import bundle as bundles
from cluster.documents.deploy.loader import BundleLoader, Loadable
from cluster.documents.execution.program import DocumentProgram
from cluster.errors import ClusterError, CodeMissing
from cluster.foundation.session.failures import error_of, failure_of
from cluster.foundation.session.operations import Failure

ANALYSES_KEPT_MAX: Final = 4
"""The number of cached analyses. Each takes a few megabytes and is needed until the code is loaded, which a deployment does
more than once.
"""
PAUSE_MS: Final = 50
BYTES_PER_MS: Final = 5_000
"""Scales the retry delay with the bundle's size. A large bundle contains an interpreter, which takes many seconds to compile,
and each retry costs a few milliseconds.
"""


class AnalysedLoader:
    """A `runtime.Loader` that raises CodeMissing for a bundle until the bundle has been analyzed in the background.

    loader: loads the analyzed code.
    """

    def __init__(self, loader: BundleLoader) -> None:
        self._loader = loader
        self._analyses: dict[bytes, Loadable | Failure] = {}
        self._wanted: dict[bytes, bytes] = {}
        self._coming: set[bytes] = set()
        """The hashes of the bundles whose analysis is in progress."""

    def load(self, bundle: bytes) -> DocumentProgram:
        """Load an analyzed bundle. If it has not been analyzed, queue it and raise CodeMissing."""
        code_hash = bundles.code_hash(bundle)
        analysis = self._analyses.get(code_hash)
        if analysis is None:
            if code_hash not in self._coming:
                self._wanted[code_hash] = bundle
            pause_ms = PAUSE_MS + len(bundle) // BYTES_PER_MS
            raise CodeMissing(f"the code {code_hash.hex()[:12]} is being compiled", retry_after_ms=pause_ms)
        if isinstance(analysis, Failure):
            raise error_of(analysis)
        return self._loader.load(analysis)

    def take_wanted(self) -> dict[bytes, bytes]:
        """Return the bundles that need analysis, by hash. Each is returned only once."""
        wanted = self._wanted
        self._wanted = {}
        self._coming.update(wanted)
        return wanted

    def store_result(self, code_hash: bytes, analysis: Loadable | ClusterError) -> None:
        """Store the result of an analysis, after which the code can be loaded.

        analysis: an error if the code was rejected, or the bundle itself if this process has already loaded it.
        """
        self._coming.discard(code_hash)
        if isinstance(analysis, ClusterError):
            self._analyses[code_hash] = failure_of(analysis)
        else:
            self._analyses[code_hash] = analysis

        if len(self._analyses) > ANALYSES_KEPT_MAX:
            oldest = next(iter(self._analyses))
            del self._analyses[oldest]
        assert len(self._analyses) <= ANALYSES_KEPT_MAX, "results arrive one at a time, so one eviction is enough"
