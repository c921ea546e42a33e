"""The numbered commands that clients send to `chaos.documents.journal` during a disaster run."""

from __future__ import annotations

import msgspec

from cluster.shard.model.entries import LogCommand

SPACE = "journal"
CLIENT = "client@sim"


def number_of(command: LogCommand) -> int:
    """Return the number that a client assigned to a command, or 0 if the command has none."""
    return int(msgspec.json.decode(command.payload)["number"]) if command.channel in ("note", "pay", "halt") else 0


def halting_number(command: LogCommand) -> int:
    """Return the number of a command on the `halt` channel, or 0 for any other command."""
    return number_of(command) if command.channel == "halt" else 0
