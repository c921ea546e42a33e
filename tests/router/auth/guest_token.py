"""A token for the tests of guest admission."""

from __future__ import annotations

TOKEN = "guest:" + "5a" * 32
