"""Builds the requirement that reinstalls Moot from the same source as this installation.

Moot is not on PyPI, so the bare name works only with a private index. For any other source, installers record the origin in
`direct_url.json` (PEP 610).
"""

from __future__ import annotations

from importlib.metadata import PackageNotFoundError, distribution
from typing import Any, Final

import msgspec

NAME: Final = "moot"


def requirement(extra: str = "") -> str:
    """Return the requirement for a `pyproject.toml`, as `pip freeze` prints it but without an archive hash."""
    named = f"{NAME}[{extra}]" if extra else NAME
    try:
        written = distribution(NAME).read_text("direct_url.json")
    except PackageNotFoundError:
        written = None
    return f"{named} @ {_url(msgspec.json.decode(written))}" if written else named


def _url(origin: Any) -> str:
    repository = origin.get("vcs_info")
    url = f"{repository['vcs']}+{origin['url']}@{repository['commit_id']}" if repository else origin["url"]
    return f"{url}#subdirectory={origin['subdirectory']}" if "subdirectory" in origin else url
