"""The code that the guide to chaos tests prints."""

from __future__ import annotations

import re
from pathlib import Path

GUIDE = Path(__file__).parents[3] / "docs" / "authoring" / "chaos.md"


def printed() -> list[str]:
    """The test files of the page: a card game and an auction."""
    return re.findall(r"^```python\n(.*?)^```", GUIDE.read_text(), flags=re.MULTILINE | re.DOTALL)
