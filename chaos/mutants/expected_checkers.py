"""The checkers that are expected to detect the mutants of each layer.

A run with a mutant can also fail incidentally, in an unrelated checker or with an exception in the simulator. Such a failure
does not validate the intended checker, and may be a real bug that the mutant merely exposed. It therefore does not count as
detection, and the search continues.

"liveness" covers runs that never catch up or never become idle. "assertions" and "processes" cover the assertions in Moot
itself and in documents.
"""

from __future__ import annotations

from typing import Final

_RAFT: Final = (
    *("election safety", "leader completeness", "log matching", "state machine safety", "commitment", "durability"),
    *("configurations", "assertions", "liveness"),
)
_STATE: Final = ("equal replicas", "divergence", "lost", "exactly once")
_READS: Final = ("linearizability", "monotonic reads")
_VIEWS: Final = ("watches", "equal views", "privacy", "secrets")

MEANT: Final[dict[str, tuple[str, ...]]] = {
    "elections": (*_RAFT, *_READS, "days"),
    "consensus": _RAFT,
    "membership": _RAFT,
    "placement": ("leaderships", "copies", "failure domains", "liveness"),
    "trust": ("trust", "processes"),
    "routers": ("routers", "liveness"),
    "splits": (*_STATE, "configurations", "listings", "liveness"),
    "overlaps": ("equal histories", "kept", "liveness"),
    "leases": _READS,
    "quiescence": ("elections", "quiescence", "heartbeat rates", "assertions", "liveness"),
    "archive": ("archive", "restore", "old history", "erasures", "liveness"),
    "shelving": (*_STATE, "shelving", "old history"),
    "files": ("files", "liveness"),
    "storage": (*_RAFT, *_STATE, "storage", "power", "full disks", "answers"),
    "documents": (*_STATE, *_VIEWS, "order", "answers", "time", "counted work", "processes", "liveness"),
    "divergence": ("divergence", "positions", "equal replicas", "liveness"),
    "snapshots": (*_RAFT, *_STATE, "old history", "log bytes"),
    "history_transfer": ("kept",),
    "custody": ("copies",),
    "reads": (
        *_READS,
        *_VIEWS,
        "exactly once",
        "own writes",
        "spreading",
        "steering",
        "counted work",
        "assertions",
        "liveness",
    ),
    "scheduling": ("runaways",),
    "privacy": ("noninterference", "patched views"),
    "revocation": ("revocation", "availability"),
    "leaks": ("noninterference",),
    "presence": ("passing", "liveness"),
    "connections": ("connections", "liveness"),
    "upgrades": (*_STATE, "upgrades", "rollouts", "newest_code", "compiled_code", "answers", "watches", "liveness"),
    "operator_actions": (*_STATE, "by hand", "thaws", "erasures", "purges", "alarms", "watches", "liveness"),
    "endings": ("endings",),
    "alarms": ("alarms", "asks", "time", "local time", "equal replicas", "divergence", "liveness"),
    "workers": ("kiosks", "liveness"),
    "links": ("links", "liveness"),
    "sends": ("sends", "processes", "liveness"),
    "flows": ("flows", "equal replicas", "processes", "liveness"),
    "instances": ("fresh instances", "equal replicas", "divergence", "watches"),
    "tallies": ("tallies",),
    "aggregates": ("aggregates", "live pages", "feeds", "liveness"),
    "live_queries": ("live pages", "liveness"),
    "balances": ("balances",),
    "overload": ("overload", "files", "counted work", "assertions", "liveness"),
    "settings": ("settings", "equal replicas"),
    "clients": ("exactly once", "order", "answers", "hanging", "liveness"),
    "authentication": ("access", "guests", "webhooks"),
    "tracing": ("traces",),
    "transfers": ("transfers",),
    "disasters": ("owners", "states", "meanings", "losses", "repairs", "archives", "safety_copies", "copies"),
    "diagnoses": ("diagnoses", "losses"),
    "restores": ("states", "meanings", "losses", "archives"),
}
