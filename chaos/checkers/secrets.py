"""Checks that no view, patch or response contains another user's private data.

Every secret names its owner. A command changes a row's owner and text together, so at every position a secret belongs to the
owner that it names. Any other recipient is therefore a leak.
"""

from __future__ import annotations

import re

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Call
from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Delta

SPACE = "hands"
_SECRET = re.compile(rb"for (\w+@sim)")


class Secrets(WorkloadChecker):
    """A checker that scans responses and deltas for private data that belongs to another user."""

    def changed(self, client: str, watch: int, delta: Delta) -> None:
        if self.world.watches.name_of(client, watch)[0] == SPACE:
            self.world.marks["hidden_changes"] += delta.body == b"[]"
            self._look(client, delta.body)

    def answered(self, call: Call) -> None:
        if call.name[0] == SPACE and call.reply is not None:
            self._look(call.client, call.reply.payload)

    def _look(self, client: str, sent: bytes) -> None:
        who = self.world.principals[client]
        for owner in _SECRET.findall(sent):
            if owner.decode() != who:
                raise Violation("secrets", f"{who} received data that is private to {owner.decode()}: {sent[:300]!r}")
