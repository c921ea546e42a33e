"""The source of a document that admits guests."""

from __future__ import annotations

from pathlib import Path

SOURCE = Path(__file__).with_name("party.py").read_text()
