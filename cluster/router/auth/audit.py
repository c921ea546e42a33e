"""The audit log of a secure cluster, written to the logger `cluster.audit`.

It has one line of JSON for each admin call, each denial, each failed authentication, and each user for whom a delegate acts.

    {"who": "alice@staff", "address": "10.0.0.7", "method": "DeploySpace", "target": "chat", "outcome": "ok"}
    {"who": "shop@acme", "address": "10.0.0.8", "method": "act", "target": "ann@acme", "outcome": "ok"}
    {"who": "bob@acme", "address": "10.0.0.9", "method": "Read", "target": "chat/lobby", "outcome": "PERMISSION_DENIED"}

Invariants
- No line contains a payload or a token. A request is described only by the names of its targets, and the erasure of a
  document only by its space.
- Unauthorized clients cannot fill the disk: failed authentications and denials are rate-limited, and the excess is only
  counted.
- Neither can a dashboard or a delegate: repeated status queries, repeated delegation for the same user, and identical denials
  are each logged once per ten minutes.
"""

from __future__ import annotations

import json
import logging
import time
from typing import Any, Final

from cluster.errors import PermissionDenied
from cluster.foundation.logs import log_event

logger = logging.getLogger("cluster.audit")

FAILED_PROOFS_PER_SECOND: Final = 20
REFUSALS_PER_SECOND: Final = 5
"""The rate limit for denials of authenticated users, each of whom can cause any number of them."""
TARGET_CHARACTERS_MAX: Final = 600
REPEATED: Final = frozenset(
    ("GetStatus", "ListNodes", "ListShards", "ListHalted", "ListDivergences", "ExplainPlacement", "GetCounters")
)
"""Status queries, which reveal no document contents."""
REPEATED_EVERY_S: Final = 600.0
CALLERS_KEPT_MAX: Final = 10_000
ACT: Final = "act"
"""The method name that is logged when a delegate acts for a user."""
TARGETS: Final = (
    "principal",
    "role",
    "document",
    "space",
    "spaces",
    "source",
    "shard_id",
    "node_id",
    "host",
    "standing",
    "from_node",
    "to_node",
    "lost",
    "name",
    "issuer",
    "audience",
    "other_audiences",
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
    "consent",
)
"""The request fields that identify a call's target, or show whether the call changes anything."""


def admin_call(who: str, address: str, method: str, request: dict[str, Any], outcome: str) -> None:
    """Log one AdminService call. `outcome` is `ok` or the reason of the error."""
    if outcome == "ok" and method in REPEATED and not _LOOKS.is_new((who, address, method), time.monotonic()):
        return
    if method == "GetPlan":
        request = next(filter(None, request.values()), {})
    if method == "EraseDocument" and request.get("document") and not request.get("history"):
        request = {"space": request["document"]["space"]}  # the key may be personal data
    if outcome == PermissionDenied.reason:
        _write_refusal(who, address, method, target_of(request), outcome)
    else:
        _write(who, address, method, target_of(request), outcome)


def failed_proof(address: str, method: str, cause: str) -> None:
    """Log a failed authentication."""
    if _FAILED.admits(time.monotonic()):
        _write("", address, method, "", f"UNAUTHENTICATED {cause}")


def acted_for(delegate: str, address: str, user: str) -> None:
    """Log that a delegate acts for a user."""
    if _LOOKS.is_new((delegate, address, user), time.monotonic()):
        _write(delegate, address, ACT, user, "ok")


def refused_to_act_for(delegate: str, address: str, user: str) -> None:
    """Log that a delegate was denied permission to act for a user."""
    if _FAILED.admits(time.monotonic()):
        _write(delegate, address, ACT, user, PermissionDenied.reason)


def came_from(who: str, address: str) -> None:
    """Record an authenticated caller's address, for denials that arise in layers where the address is unknown."""
    if len(_ADDRESSES) >= CALLERS_KEPT_MAX:
        _ADDRESSES.clear()
    _ADDRESSES[who] = address


def log_denial(who: str, method: str, target: str) -> None:
    """Log a denial, with the user's most recent address."""
    _write_refusal(who, _ADDRESSES.get(who, ""), method, target[:TARGET_CHARACTERS_MAX], PermissionDenied.reason)


def refused_peer(name: str, address: str, reason: str) -> None:
    """Log a peer that failed to authenticate as a node. `name` is the name that it claimed."""
    if _FAILED.admits(time.monotonic()):
        _write("", address, "Connect", name[:TARGET_CHARACTERS_MAX], reason)


def refused_site(address: str, site: str) -> None:
    """Log a request that was rejected for its origin or host name."""
    if _FAILED.admits(time.monotonic()):
        _write("", address, "HTTP", site[:TARGET_CHARACTERS_MAX], f"{PermissionDenied.reason} site")


class RecentEvents:
    """A cache of recently logged audit events, used to suppress repeats for `REPEATED_EVERY_S`."""

    def __init__(self) -> None:
        self._until_s: dict[tuple[str, str, str], float] = {}

    def is_new(self, caller: tuple[str, str, str], now_s: float) -> bool:
        """Whether an event must be logged. `caller` is the principal, its address, and the method or the delegated user."""
        if self._until_s.get(caller, 0.0) > now_s:
            return False
        if len(self._until_s) >= CALLERS_KEPT_MAX:
            self._until_s.clear()
        self._until_s[caller] = now_s + REPEATED_EVERY_S
        return True

    def forget(self, caller: tuple[str, str, str]) -> None:
        """Forget an event that was new but was not logged."""
        self._until_s.pop(caller, None)


_LOOKS: Final = RecentEvents()
_REFUSALS_SEEN: Final = RecentEvents()
_ADDRESSES: Final[dict[str, str]] = {}
"""The most recent address of each user."""


class AuditRateLimit:
    """A per-second rate limit on audit log lines.

    Lines above the limit are suppressed. The first line that is logged in a later second reports the number of suppressed
    lines.

    most: the number of lines allowed per second.
    description: the kind of line, as named in that report.
    """

    def __init__(self, most: int = FAILED_PROOFS_PER_SECOND, description: str = "failed proofs") -> None:
        self._most = most
        self._what = description
        self._second = 0
        self._count = 0

    def admits(self, now_s: float) -> bool:
        """Whether one more line may be written."""
        if int(now_s) != self._second:
            left_out = self._count - self._most
            self._second = int(now_s)
            self._count = 0
            if left_out > 0:
                _write("", "", "", "", f"{left_out} more {self._what}")
        self._count += 1
        return self._count <= self._most


_FAILED: Final = AuditRateLimit()
_REFUSED: Final = AuditRateLimit(REFUSALS_PER_SECOND, "refusals")
"""A separate budget, so that a user cannot hide failed authentications by causing denials."""


def target_of(request: dict[str, Any]) -> str:
    """Describe the target of an admin call."""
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
    now_s = time.monotonic()
    refusal = (who, address, f"{method} {target}")
    if not _REFUSALS_SEEN.is_new(refusal, now_s):
        return
    if _REFUSED.admits(now_s):
        _write(who, address, method, target, outcome)
    else:
        _REFUSALS_SEEN.forget(refusal)  # so that its next occurrence is logged


def _write(who: str, address: str, method: str, target: str, outcome: str) -> None:
    fields = {"who": who, "address": address, "method": method, "target": target, "outcome": outcome}
    line = {name: value for name, value in fields.items() if value}
    logger.info(json.dumps(line).replace("%", "%%"), log_event("audit", **line))
