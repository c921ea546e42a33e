"""The files in `recorded`, which hold the histories that the releases wrote.

A history is the file of `moot doc log --export`. Its hash chain does not cover steps, so each command also has the member
`steps`. The histories of a recording share their bundles. This module does not import Moot, because every release runs it.
"""

from __future__ import annotations

import base64
import lzma
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, TypeAlias

import msgspec

RECORDED: Final = Path(__file__).with_name("recorded")
SUFFIX: Final = ".msgpack.xz"
PYTHON: Final = "python{}.{}".format(*sys.version_info)
"""The kind of the recordings whose results hold only for this interpreter."""

History: TypeAlias = dict[str, Any]


def write(path: Path, histories: Mapping[str, History]) -> None:
    """Write histories by name."""
    bundles = {name: base64.b64decode(bundle) for each in histories.values() for name, bundle in each["bundles"].items()}
    rows = {name: each | {"bundles": sorted(each["bundles"])} for name, each in histories.items()}
    path.write_bytes(lzma.compress(msgspec.msgpack.encode({"bundles": bundles, "histories": rows})))


def read(path: Path) -> dict[str, History]:
    """The histories of a file by name."""
    content = msgspec.msgpack.decode(lzma.decompress(path.read_bytes()))
    bundles = {name: base64.b64encode(bundle).decode() for name, bundle in content["bundles"].items()}
    return {
        name: each | {"bundles": {code: bundles[code] for code in each["bundles"]}}
        for name, each in content["histories"].items()
    }


def replayable() -> list[Path]:
    """The recordings that must replay on this interpreter. Those of other Python versions need not."""
    paths = sorted(RECORDED.glob(f"*{SUFFIX}"))
    return [path for path in paths if "-python" not in path.name or path.name.endswith(f"-{PYTHON}{SUFFIX}")]


def of_probes() -> list[Path]:
    """Those of them that hold the histories of probes."""
    return [path for path in replayable() if not path.name.endswith(f"-programs{SUFFIX}")]
