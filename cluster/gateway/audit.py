"""The log of who administers a secure cluster, and of who was refused: `cluster.audit`, one line of JSON for each admin call,
each refusal, each failed proof, and each user for whom a delegate acts.

    {"who": "alice@staff", "address": "10.0.0.7", "method": "DeploySpace", "target": "chat", "outcome": "ok"}
    {"who": "shop@acme", "address": "10.0.0.8", "method": "act", "target": "ann@acme", "outcome": "ok"}
    {"who": "bob@acme", "address": "10.0.0.9", "method": "Read", "target": "chat/lobby", "outcome": "PERMISSION_DENIED"}

Invariants
- No line has a payload or a token. Of a request it has only the names of what the request is about.
- Strangers cannot fill the disk: so many failed proofs are logged each second, then only counted, and so are refusals.
- Neither can a dashboard or a delegate: whoever asks again and again how the cluster is has one line for that in ten minutes.
  So has whoever acts again and again for the same user, or is refused the same again and again.
"""

from __future__ import annotations

import json
import logging
import time
from typing import Any, Final

from cluster.errors import PermissionDenied
from cluster.logs import log_event

logger = logging.getLogger("cluster.audit")

FAILED_PROOFS_PER_SECOND: Final = 20
REFUSALS_PER_SECOND: Final = 5
"""Of users who are known. Each can cause as many as they like."""
TARGET_CHARACTERS_MAX: Final = 600
REPEATED: Final = frozenset(
    ("GetStatus", "ListNodes", "ListShards", "ListHalted", "ListDivergences", "ExplainPlacement", "GetCounters")
)
"""Calls that ask how the cluster is, and show no contents."""
REPEATED_EVERY_S: Final = 600.0
CALLERS_KEPT_MAX: Final = 10_000
ACT: Final = "act"
"""What a delegate does for a user, in place of the name of a method."""
TARGETS: Final = (
    "principal",
    "role",
    "document",
    "space",
    "spaces",
    "source",
    "shard_id",
    "node_id",
    "standing",
    "from_node",
    "to_node",
    "lost",
    "name",
    "issuer",
    "audience",
    "client_id",
    "reach",
    "anonymous",
    "code_hash",
    "recovery",
    "frozen",
    "force",
    "dry_run",
    "history",
    "check_only",
)
"""Fields of requests that say what a call is about, and whether it changes anything."""


def admin_call(who: str, address: str, method: str, request: dict[str, Any], outcome: str) -> None:
    """One call of AdminService. outcome: `ok`, or the reason of the error."""
    if outcome == "ok" and method in REPEATED and not _LOOKS.is_new((who, address, method), time.monotonic()):
        return
    if outcome == PermissionDenied.reason:
        _write_refusal(who, address, method, target_of(request), outcome)
    else:
        _write(who, address, method, target_of(request), outcome)


def failed_proof(address: str, method: str, cause: str) -> None:
    """A caller did not prove who it is."""
    if _FAILED.admits(time.monotonic()):
        _write("", address, method, "", f"UNAUTHENTICATED {cause}")


def acted_for(delegate: str, address: str, user: str) -> None:
    """A delegate uses documents as somebody else."""
    if _LOOKS.is_new((delegate, address, user), time.monotonic()):
        _write(delegate, address, ACT, user, "ok")


def refused_to_act_for(delegate: str, address: str, user: str) -> None:
    """A delegate wanted to act for somebody for whom it may not."""
    if _FAILED.admits(time.monotonic()):
        _write(delegate, address, ACT, user, PermissionDenied.reason)


def came_from(who: str, address: str) -> None:
    """A caller has proven who it is. Refusals come from deeper inside, where nobody knows the address."""
    if len(_ADDRESSES) >= CALLERS_KEPT_MAX:
        _ADDRESSES.clear()
    _ADDRESSES[who] = address


def refused(who: str, method: str, target: str) -> None:
    """Somebody may not use something. The line has the address from which this user came last."""
    _write_refusal(who, _ADDRESSES.get(who, ""), method, target[:TARGET_CHARACTERS_MAX], PermissionDenied.reason)


def refused_peer(name: str, address: str, reason: str) -> None:
    """Somebody wanted to connect as a node, and did not prove to be it. name: as it was said."""
    if _FAILED.admits(time.monotonic()):
        _write("", address, "Connect", name[:TARGET_CHARACTERS_MAX], reason)


def refused_site(address: str, site: str) -> None:
    """A page of another site, or one that came by a foreign name, wanted to use the cluster."""
    if _FAILED.admits(time.monotonic()):
        _write("", address, "HTTP", site[:TARGET_CHARACTERS_MAX], f"{PermissionDenied.reason} site")


class Looks:
    """Who has done lately what is logged once in a while."""

    def __init__(self) -> None:
        self._until_s: dict[tuple[str, str, str], float] = {}

    def is_new(self, caller: tuple[str, str, str], now_s: float) -> bool:
        """Whether this needs a line. caller: with the address, and the method or the user for whom it acts."""
        if self._until_s.get(caller, 0.0) > now_s:
            return False
        if len(self._until_s) >= CALLERS_KEPT_MAX:
            self._until_s.clear()
        self._until_s[caller] = now_s + REPEATED_EVERY_S
        return True

    def forget(self, caller: tuple[str, str, str]) -> None:
        """What was new had no line."""
        self._until_s.pop(caller, None)


_LOOKS: Final = Looks()
_REFUSALS_SEEN: Final = Looks()
_ADDRESSES: Final[dict[str, str]] = {}
"""From where each user came last."""


class Budget:
    """So many lines each second. The first line of a later second says how many were left out. what: they are about."""

    def __init__(self, most: int = FAILED_PROOFS_PER_SECOND, what: str = "failed proofs") -> None:
        self._most = most
        self._what = what
        self._second = 0
        self._count = 0

    def admits(self, now_s: float) -> bool:
        """Whether one more line may be written."""
        if int(now_s) != self._second:
            left_out = self._count - self._most
            self._second, self._count = int(now_s), 0
            if left_out > 0:
                _write("", "", "", "", f"{left_out} more {self._what}")
        self._count += 1
        return self._count <= self._most


_FAILED: Final = Budget()
_REFUSED: Final = Budget(REFUSALS_PER_SECOND, "refusals")
"""Of its own, so that no user can hide failed proofs."""


def target_of(request: dict[str, Any]) -> str:
    """What a call is about."""
    named = []
    for field in TARGETS:
        value = request.get(field)
        if value is True:
            named.append(field)
        elif value is not False and value not in (None, "", b"", []):
            named.append(_text(value))
    return " ".join(named)[:TARGET_CHARACTERS_MAX]


def _text(value: Any) -> str:
    if isinstance(value, dict):
        return "/".join(str(value[field]) for field in ("space", "key", "shard_id") if field in value)
    if isinstance(value, bytes):
        return value.hex()
    return ",".join(value) if isinstance(value, list) else str(value)


def _write_refusal(who: str, address: str, method: str, target: str, outcome: str) -> None:
    now_s, refusal = time.monotonic(), (who, address, f"{method} {target}")
    if not _REFUSALS_SEEN.is_new(refusal, now_s):
        return
    if _REFUSED.admits(now_s):
        _write(who, address, method, target, outcome)
    else:
        _REFUSALS_SEEN.forget(refusal)  # so that it has a line when it comes again


def _write(who: str, address: str, method: str, target: str, outcome: str) -> None:
    fields = {"who": who, "address": address, "method": method, "target": target, "outcome": outcome}
    line = {name: value for name, value in fields.items() if value}
    logger.info(json.dumps(line).replace("%", "%%"), log_event("audit", **line))
