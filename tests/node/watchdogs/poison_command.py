"""A command for the tests of the poison watchdog."""

from __future__ import annotations

from cluster.shard.model.entries import CommandKind, LogCommand

COMMAND = LogCommand(CommandKind.SEND, "text", "a", "edit", b"{}", "alice@acme", b"", 0, 0, b"")
