"""Runs setup functions in node processes before they start, so that the product needs no switches for faults or bugs."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from cluster.tools.local.launcher import Child, Launcher

# Python only warns about an ordinary exception in `sitecustomize`.
_CALL: Final = """
try:
    from {module} import {name}

    {name}()
except Exception as error:
    raise SystemExit(f"{module}.{name} failed: {{error!r}}")
"""


class HookedLauncher(Launcher):
    """A launcher whose processes first call the given module-level functions, from a `sitecustomize` module in `site`."""

    def __init__(self, site: Path, hooks: Sequence[Callable[[], None]]) -> None:
        super().__init__()
        self._site = site
        site.mkdir()
        calls = (_CALL.format(module=hook.__module__, name=hook.__name__) for hook in hooks)
        (site / "sitecustomize.py").write_text("".join(calls), "utf-8")

    def start(
        self, arguments: Sequence[str], folder: Path, environment: Mapping[str, str], stdin: int, stdout: int, stderr: int
    ) -> Child:
        """See Launcher."""
        path = os.pathsep.join([str(self._site), environment["PYTHONPATH"]])
        return super().start(arguments, folder, {**environment, "PYTHONPATH": path}, stdin, stdout, stderr)
