"""Prints docs/authoring/python-workers.md, the reference for everything that `moot.workers` exports.

python -m docs.generators.workers > docs/authoring/python-workers.md
"""

from __future__ import annotations

from typing import Final

from cluster import workers
from docs.generators.client import section

_HEAD: Final = """\
# Python workers

This page describes everything that `moot.workers` exports. [Asks and workers](asking.md) shows how to use it, and the
[Python client](python-client.md#client) page describes `ask.client`.
"""


def page() -> str:
    """Return docs/authoring/python-workers.md as Markdown."""
    names = dict.fromkeys(("worker", *workers.__all__))
    lines = [_HEAD, *(line for name in names for line in section(name, getattr(workers, name)))]
    return "\n".join(lines).rstrip("\n") + "\n"


if __name__ == "__main__":
    print(page(), end="")
