"""Divides the time for one bug among the searches. It knows only the paths of the patched files."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import takewhile
from pathlib import PurePosixPath

FOCUS_WEIGHT = 6


@dataclass(frozen=True, slots=True)
class Search:
    """A source of generated cases.

    name: that of a suite in `chaos.sim.batch`, in lower case, unless the search runs tests.
    weight: its share of the time. FOCUS_WEIGHT is added if the patch changes a package or module in `focus`.
    tests: the pytest node ID of its tests. Among all of `tests`, only those of `make fuzz` run.
    """

    name: str
    weight: int
    focus: tuple[str, ...]
    tests: str = ""


_PRIVACY = ("documents/api", "documents/declaration", "documents/deploy", "documents/views", "shard/reads")
_RESTORE = ("node/restore", "shard/archive")
_RECOVERY = ("shard/recovery", "tools/admin", "tools/status")
SEARCHES = (
    Search("ordinary", 4, ("foundation/session", "node/core", "raft", "shard", "workers")),
    Search("aimed", 2, ("node/core", "shard", "tools/transfer")),
    Search("disasters", 2, (*_RESTORE, *_RECOVERY, "node/core/archiving", "node/core/replicas", "shard/placement")),
    Search("composed", 0, _RESTORE),
    Search("fuzz", 3, ("client", "documents", "foundation/http2", "foundation/security", "node", "router"), "tests"),
    Search("matrix", 0, _PRIVACY, "tests/chaos/privacy/test_matrix.py::test_no_pair_leaks_hidden_values"),
    Search("prices", 0, ("documents/sandbox", "documents/state"), "tests/documents/prices"),
    Search("programs", 0, ("documents",), "tests/chaos/programs/test_programs.py::test_generated_programs_pass_every_check"),
    Search("privacy", 0, _PRIVACY),
    Search("large", 0, ("gossip", "shard/placement", "router/routing")),
)


def schedule(files: Sequence[str]) -> dict[str, int]:
    """The weights of the searches for a patch of these files, heaviest first."""
    weights = {}
    for search in SEARCHES:
        is_focused = any(file.startswith((f"cluster/{name}/", f"cluster/{name}.py")) for file in files for name in search.focus)
        if weight := search.weight + FOCUS_WEIGHT * is_focused:
            weights[search.name] = weight
    return dict(sorted(weights.items(), key=lambda pair: -pair[1]))


def closeness(test: str, files: Sequence[str]) -> int:
    """How many directories a test's path shares with a patched file. `tests/` mirrors `cluster/`."""
    own = PurePosixPath(test).parts[1:]
    pairs = (zip(own, PurePosixPath(file).parts[1:], strict=False) for file in files)
    return max(len(list(takewhile(lambda pair: pair[0] == pair[1], each))) for each in pairs)
