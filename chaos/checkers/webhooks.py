"""Checks that acknowledged webhook deliveries ran exactly once, and that no others ran."""

from __future__ import annotations

from chaos.checkers.violation import Violation


def check_deliveries(ran: list[str], verified: set[str], acknowledged: set[str]) -> None:
    """Raise Violation unless the document's list of delivery IDs agrees with the provider's records."""
    if acknowledged != verified:
        raise Violation("webhooks", f"wrongly acknowledged or rejected: {sorted(acknowledged ^ verified)}")
    if sorted(ran) != sorted(acknowledged):
        raise Violation("webhooks", f"{sorted(acknowledged)} were acknowledged, but {sorted(ran)} ran")
