"""Rebuilds a project's WebAssembly and TypeScript documents for `moot dev` whenever their source is saved.

Each build runs in a child process. Documents keep using the previous code until all builds have finished.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryFile
from types import TracebackType
from typing import Final, NamedTuple

from cluster.cli.project.wasm import module_of
from cluster.documents.deploy.bundle import MANIFEST, document_path
from cluster.documents.deploy.project import source_in_typescript, space_paths, split_class
from cluster.documents.deploy.project_files import saved_files
from cluster.documents.typescript.building import build_command as typescript_command
from cluster.documents.typescript.building import is_typescript
from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.foundation.import_alias import PACKAGE
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.local.local_cluster import environment_of_children
from cluster.tools.projects.compilers import source_of

HEADERS: Final = ".h"
TOGETHER_NS: Final = 2_000_000_000
"""The tolerance for comparing modification times: a checkout or a new project writes its files in any order."""


class ModuleBuilder:
    """A file watcher for `moot dev` that compiles the author's source before the development node deploys it.

    Exiting the context manager kills running compilers.

    report: called with a status line about each build.
    """

    def __init__(self, node: DevelopmentNode, report: Callable[[str], None]) -> None:
        self._node = node
        self._report = report
        self._builds: dict[Path, _Build] = {}
        self._has_built = False
        """Whether a build has run since the node last read the files."""

    def __enter__(self) -> ModuleBuilder:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._watch([])

    def look_at_files(self, *, wait: bool = False) -> bool:
        """Like `DevelopmentNode.look_at_files`, but deploys nothing during a build. With `wait`, block until the builds end."""
        try:
            self._watch([split_class(each)[0] for each in space_paths(split_class(self._node.path)[0])])
        except ClusterError as error:
            return self._node.deployer.refuse(error.message)

        builds = self._builds.values()
        for build in builds:
            build.start_if_saved()
            self._has_built |= build.is_running
        for build in builds:
            build.collect(wait=wait)
        if any(build.is_running for build in builds):
            return False

        built = self._has_built
        self._has_built = False
        if failures := dict.fromkeys(build.failure for build in builds if build.failure):
            if built and not self._node.saves:
                self._node.look_at_files()  # start with the existing modules
            return self._node.deployer.refuse("\n".join(failures))

        is_new = self._node.look_at_files()
        if built and not is_new:
            self._report("built: the module is the same as before")
        return is_new

    def _watch(self, paths: list[Path]) -> None:
        for path in self._builds.keys() - paths:
            self._builds[path].close()
        self._builds = {path: self._builds.get(path) or _Build(path, self._node.path, self._report) for path in paths}


class _Build:
    """The compiler process for one of a project's paths.

    failure: the errors of the last build; empty if it succeeded.
    """

    def __init__(self, path: Path, project: Path, report: Callable[[str], None]) -> None:
        self._path = path
        self._project = project
        self._report = report
        self._built: dict[Path, int] | None = None
        """The modification times of the sources at the last build, as in `_Source.saved`."""
        self._building: subprocess.Popen[bytes] | None = None
        self._output = TemporaryFile()  # noqa: SIM115, `close` closes it
        self.failure = ""

    @property
    def is_running(self) -> bool:
        """Whether a compiler was started and its result has not been collected."""
        return self._building is not None

    def close(self) -> None:
        """Kill the compiler if it is running."""
        if self._building is not None and self._building.poll() is None:
            os.killpg(self._building.pid, signal.SIGKILL)
            self._building.wait()
        self._output.close()

    def collect(self, *, wait: bool) -> None:
        """Record the compiler's result if it has exited."""
        if self._building is None or (code := self._building.wait() if wait else self._building.poll()) is None:
            return
        self._building = None
        # A rejected module was still built, and the node reports why it is rejected.
        self.failure = "" if code in (Exit.DONE, Exit.REFUSED) else self._errors() or f"the build ended with {code}"

    def _errors(self) -> str:
        self._output.seek(0)
        return self._output.read().decode(errors="replace").strip()

    def start_if_saved(self) -> None:
        """Start the compiler if the sources have changed since its last start, unless it is still running."""
        if self.is_running:
            return
        try:
            source = _source_of(self._path, self._project)
        except (ClusterError, CommandFailed, OSError) as error:
            # Nothing can be built. The node reports all other problems, but it does not know about compilers.
            self.failure = str(error) if is_typescript(self._path) else ""
            self._built = {}
            return
        if source is None:
            return
        if self._built is None and source.looks_built():
            self._built = source.saved
        if source.saved == self._built:
            return
        self._built = source.saved
        self._report(f"building {source.name}")
        self._output.seek(0)
        self._output.truncate()
        self._building = subprocess.Popen(
            source.command,
            env=environment_of_children(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=self._output,
            start_new_session=True,  # a compiler can start child processes
        )


class _Source(NamedTuple):
    """The source files of a compiled document, and the command that builds them.

    saved: the modification time of each file in nanoseconds, including sibling and nested files that the source may include.
    product: the path of the build output, which is reused if it is up to date. The path is set only if building is slow or
    needs a compiler that may not be installed.
    """

    name: str
    command: list[str]
    saved: dict[Path, int]
    product: Path | None = None

    def looks_built(self) -> bool:
        """Whether the output seems up to date by modification time. This can be wrong for a file restored from a backup."""
        if self.product is None or not self.product.is_file():
            return False
        return self.product.stat().st_mtime_ns + TOGETHER_NS >= max(self.saved.values(), default=0)


def _source_of(path: Path, project: Path) -> _Source | None:
    """Return the source of the document at a path, or None if it needs no build.

    Raises ClusterError, CommandFailed, OSError.
    """
    typescript = source_in_typescript(path)
    if typescript is not None:
        return _Source(typescript.name, typescript_command(path), saved_files(project))  # it may import any of them
    manifest = document_path(path)
    if manifest.name.lower() != MANIFEST:
        return None
    module = module_of(manifest)
    source = source_of(module)
    command = [sys.executable, "-P", "-m", PACKAGE, "wasm", "build", str(manifest)]
    return _Source(source.name, command, saved_files(source.parent, (source.suffix, HEADERS)), module)
