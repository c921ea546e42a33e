"""Where this Moot was installed from, as a requirement that installs it again.

PyPI has no package of this project, so the name alone is enough only for an index of one's own. Installers write where anything
else came from into `direct_url.json` (PEP 610).
"""

from __future__ import annotations

from importlib.metadata import PackageNotFoundError, distribution
from typing import Any, Final

import msgspec

NAME: Final = "moot"


def requirement(extra: str = "") -> str:
    """The requirement for a `pyproject.toml`: that of `pip freeze`, but for the hash of an archive."""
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
