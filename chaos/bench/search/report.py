"""The labels of the benchmark's figures, in the order of its report."""

from typing import Final

_EVENTS: Final = {
    "restart": "a restart",
    "failover": "a failover",
    "deployment": "a deployment",
    "upgrade": "an export changed",
}
_SEARCHES: Final = {
    "page": "page",
    "two_words": "two words",
    "common": "common word",
    "rare": "rare word",
    "prefix": "three-letter prefix",
    "letter": "one-letter prefix",
}
LABELS: Final = {
    **{
        f"{event}_{kind}_ms": f"first {kind} after {label} (ms)"
        for event, label in _EVENTS.items()
        for kind in ("page", "search", "sum")
    },
    "failover_ms": "election and first search (ms)",
    **{
        f"{kind}_of_{share}_ms": f"member of {share}: {label} (ms)"
        for share in ("few", "all")
        for kind, label in _SEARCHES.items()
    },
    "p99_ms": "member of all: two words, p99 (ms)",
    "sum_ms": "sum (ms)",
    "edited_search_ms": "search for an edited word (ms)",
    "create_cpu_ms": "create: CPU time of all nodes (ms)",
    "edit_cpu_ms": "edit: CPU time of all nodes (ms)",
    "longest_turn_ms": "longest turn (ms)",
    "node_mib": "largest node (MiB)",
    "index_mib": "growth from queries, all nodes (MiB)",
    "disk_bytes_per_note": "disk per note and node (bytes)",
    "index_bytes_per_note": "of which the index (bytes)",
    "build_s": "build: until queries answer (s)",
    "build_cpu_s": "build: CPU time per node (s)",
    "build_turn_ms": "build: longest turn (ms)",
    "build_mib": "build: largest node (MiB)",
    "load_average": "load average",
}
