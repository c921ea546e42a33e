"""Carries the awareness protocol of one y-websocket client, which editors use for cursors, over a document's presence field.

Any viewer can publish any value, and only the principal in a connection's name is authentic. A peer is therefore identified by
its principal together with the client ID that it claims, as in js/awareness.js.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from hashlib import blake2b
from typing import Any, Final

from pycrdt import write_message, write_var_uint

from cluster.client import Watch
from cluster.yjs.encoding import Reader, parse_json

STATE_BYTES_MAX: Final = 2048 - len(f'{{"client":{2**53},"clock":{2**53},"state":}}')
"""What the limit on a presence value leaves for the state, as a JSON string."""
MESSAGE_BYTES_MAX: Final = 1024 * 1024
"""A larger message is ignored, because parsing it would delay other sockets."""
OWNERS_MAX: Final = 4096
FIRST_SPARE_ID: Final = 2**32
"""Yjs generates client IDs below this number."""


class Awareness:
    """The state that a client publishes, and the states of its peers that it has been sent."""

    def __init__(self, watch: Watch) -> None:
        self._watch = watch
        self._client: int | None = None
        self._shown: dict[int, tuple[int, str]] = {}  # the clock and the state, by the ID that the client knows
        self._owners: dict[int, str] = {}  # an ID keeps its first principal, because the client remembers the ID's clock

    def publish(self, message: bytes, *, may_echo: bool) -> bool:
        """Publish the client's own state, if the message has a valid one, and return whether it has.

        may_echo: whether the client may have received its peers' states, which it sends back.
        """
        with suppress(ValueError, RecursionError):
            entries = Reader(Reader(message[:MESSAGE_BYTES_MAX]).chunk())
            for _ in range(entries.number()):
                client = entries.number()
                clock = entries.number()
                state = entries.string()
                if self._client is None and state != "null" and not (may_echo and client in self._shown):
                    self._client = client
                if client == self._client:
                    self._watch.present(
                        None if state == "null" else {"client": client, "clock": clock, "state": _trim_to_limit(state)}
                    )
                    return True
        return False

    def changes(self, presence: Mapping[str, Any]) -> bytes:
        """Return the awareness update that brings the client up to date, or no bytes if it is."""
        peers = {
            self._id_of(connection.rpartition("#")[0], entry["client"]): (entry["clock"], entry["state"])
            # After a failover, a peer briefly has two connections. The higher clock wins.
            for connection, entry in sorted(presence.items(), key=lambda item: item[1]["clock"])
            if entry["client"] != self._client and 0 <= entry["clock"] < 2**53
        }
        changed = {client: (clock, "null") for client, (clock, _) in self._shown.items() if client not in peers}
        changed |= {client: peer for client, peer in peers.items() if self._shown.get(client) != peer}
        self._shown = peers
        entries = []
        for client, (clock, state) in changed.items():
            with suppress(ValueError, RecursionError):
                if isinstance(parse_json(state), dict | None):
                    entries.append(write_var_uint(client) + write_var_uint(clock) + write_message(state.encode()))
        return write_var_uint(len(entries)) + b"".join(entries) if entries else b""

    def _id_of(self, principal: str, claimed: int) -> int:
        if 0 <= claimed < FIRST_SPARE_ID and len(self._owners) < OWNERS_MAX:
            self._owners.setdefault(claimed, principal)
        if self._owners.get(claimed) == principal:
            return claimed
        return FIRST_SPARE_ID + int.from_bytes(blake2b(f"{principal} {claimed}".encode(), digest_size=6).digest())


def _trim_to_limit(state: str) -> str:
    """Return a state without its largest fields, if it exceeds the limit."""
    if _size(state) <= STATE_BYTES_MAX:
        return state
    fields = parse_json(state)
    if type(fields) is not dict:
        return "{}"

    members = [json.dumps({name: fields[name]}, separators=(",", ":"))[1:-1] for name in fields]
    bytes_left = STATE_BYTES_MAX - _size("{}")
    kept = []
    for member in sorted(members, key=_size):
        bytes_left -= _size(member)
        if bytes_left < 0:
            break
        kept.append(member)
    return "{" + ",".join(kept) + "}"


def _size(text: str) -> int:
    return len(json.dumps(text, ensure_ascii=False).encode())
