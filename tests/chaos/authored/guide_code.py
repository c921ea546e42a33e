"""The code that the guide to chaos tests prints."""

from __future__ import annotations

from pathlib import Path

from tests.project.code_blocks import blocks

GUIDE = Path(__file__).parents[3] / "docs" / "authoring" / "chaos.md"

BANK, TRANSFERS, SALE = blocks(GUIDE, "python")
"""The class of the accounts, the test of their transfers, and the test of an auction."""
