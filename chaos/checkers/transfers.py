"""Checks an export of the documents that `chaos.sim.transfers` wrote or imported."""

from __future__ import annotations

import json

from chaos.checkers.violation import Violation
from cluster.documents.handlers.alarms import ALARMS_FIELD


def check_export(space: str, export: str, numbers: dict[str, int]) -> None:
    """Check that each document appears once, with its acknowledged number and with an alarm that is pending or fired once."""
    documents = [each for each in map(json.loads, export.splitlines()) if each["type"] == "document"]
    found = sorted((each["key"], each["state"]["number"]) for each in documents)
    if found != sorted(numbers.items()):
        raise Violation("transfers", f"the export of {space} has {found} instead of {sorted(numbers.items())}")
    for each in documents:
        if each["state"]["rung"] + len(each["state"][ALARMS_FIELD]) != 1:
            raise Violation("transfers", f"the alarm of {space}/{each['key']} was lost or repeated: {each['state']}")
