"""`AnalysedLoader`: loads only code that was analysed before, so that no turn of a node has to do that.

Analysing is most of the work of compiling code (see documents/deploy/analysis.py). Code that is not analysed yet is like code
that is not on this node yet: whoever needs it gets CodeMissing and comes back. The pump's owner takes what is wanted, has it
analysed elsewhere, hands it back with `analysed`, and then tells the pump.

Invariant: during a turn nothing is forgotten. What an entry needs is loaded before its first command runs, and stays.
"""

from __future__ import annotations

from typing import Final

from cluster.documents.deploy import bundle as bundles
from cluster.documents.deploy.loader import BundleLoader, Loadable
from cluster.documents.execution.program import DocumentProgram
from cluster.errors import ClusterError, CodeMissing

ANALYSES_KEPT_MAX: Final = 4
"""Each takes some megabytes, and is needed until the code is loaded. For a deployment that is done more than once."""
PAUSE_MS: Final = 50
BYTES_PER_MS: Final = 5_000
"""What is large has an interpreter in it, which takes many seconds. To ask for it again costs some milliseconds."""


class AnalysedLoader:
    """See runtime.Loader. loader: executes what was analysed."""

    def __init__(self, loader: BundleLoader) -> None:
        self._loader = loader
        self._analyses: dict[bytes, Loadable | ClusterError] = {}
        self._wanted: dict[bytes, bytes] = {}
        self._coming: set[bytes] = set()
        """Code that is being analysed."""

    def load(self, bundle: bytes) -> DocumentProgram:
        """See runtime.Loader. Raises CodeMissing if the code must be analysed first."""
        code_hash = bundles.code_hash(bundle)
        analysis = self._analyses.get(code_hash)
        if analysis is None:
            if code_hash not in self._coming:
                self._wanted[code_hash] = bundle
            pause_ms = PAUSE_MS + len(bundle) // BYTES_PER_MS
            raise CodeMissing(f"the code {code_hash.hex()[:12]} is being compiled", retry_after_ms=pause_ms)
        if isinstance(analysis, ClusterError):
            raise analysis.with_traceback(None)
        return self._loader.load(analysis)

    def take_wanted(self) -> dict[bytes, bytes]:
        """The bundles that must be analysed, by their hash, each once."""
        wanted, self._wanted = self._wanted, {}
        self._coming.update(wanted)
        return wanted

    def analysed(self, code_hash: bytes, analysis: Loadable | ClusterError) -> None:
        """This code can be loaded from now on. analysis: an error if the code is refused; the bundle itself if this process has
        loaded it already.
        """
        self._coming.discard(code_hash)
        self._analyses[code_hash] = analysis
        if len(self._analyses) > ANALYSES_KEPT_MAX:
            del self._analyses[next(iter(self._analyses))]
