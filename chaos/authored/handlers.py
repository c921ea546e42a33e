"""Describes alarm and answer commands for the log of a run.

No actor's message shows these handler calls, and a failure caused by an alarm is hard to understand if the log omits it.
"""

from __future__ import annotations

import sys
from typing import Any

from chaos.authored.payloads import decoded
from cluster.documents.handlers.alarms import PendingHandlers, handler_arguments
from cluster.errors import NotArmed
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import CommandKind


def handler_of(live: LiveDocument | None, kind: int, payload: bytes) -> str:
    """Format the document's next command as a handler call, if it is an alarm or answer that the document is waiting for.
    Otherwise return an empty string.
    """
    pending = None if live is None or live.instance is None else live.instance.pending
    if kind not in (CommandKind.ALARM, CommandKind.ANSWER) or not isinstance(pending, PendingHandlers):
        return ""
    given = decoded(payload)
    if kind == CommandKind.ALARM:
        try:
            _, alarm = pending.alarm(payload, sys.maxsize)
        except NotArmed:
            return ""
        arguments: dict[str, Any] = decoded(handler_arguments(alarm))
        return f"alarm {alarm.handler}({', '.join(f'{name}={value!r}' for name, value in arguments.items())})"
    ask = pending.find_ask(given["ask"])
    if ask is None:
        return ""
    if "value" in given:
        return f"answer {ask.handler}({given['value']!r})"
    return f"no answer {ask.handler}(): {given.get('refused', 'timed out')}"
