"""Checks an export of the documents that `chaos.sim.transfers` wrote, imported or restored."""

from __future__ import annotations

import json
from typing import Any

from chaos.checkers.violation import Violation
from cluster.documents.handlers.alarms import ALARMS_FIELD


def _documents(export: str) -> list[dict[str, Any]]:
    return [each for each in map(json.loads, export.splitlines()) if each["type"] == "document"]


def check_numbers(space: str, export: str, numbers: dict[str, int]) -> None:
    """Check that each document appears once, with the number that was last written or restored."""
    found = sorted((each["key"], each["state"]["number"]) for each in _documents(export))
    if found != sorted(numbers.items()):
        raise Violation("transfers", f"the export of {space} has {found} instead of {sorted(numbers.items())}")


def check_export(space: str, export: str, numbers: dict[str, int]) -> None:
    """Like `check_numbers`, and check that each document's alarm is pending or has fired once."""
    check_numbers(space, export, numbers)
    for each in _documents(export):
        if each["state"]["rung"] + len(each["state"][ALARMS_FIELD]) != 1:
            raise Violation("transfers", f"the alarm of {space}/{each['key']} was lost or repeated: {each['state']}")
