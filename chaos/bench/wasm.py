"""Benchmarks the same small documents in native Python and in each language that compiles to WebAssembly: `moot bench wasm`.

The counters are the templates of `moot new --lang`. Most ship with a prebuilt module. Those that embed an interpreter are built
first, if their compiler is installed. work/ contains a compute-bound document.

Everything runs in one process, without a log or sockets. The results are CPU times and the languages are interleaved, so a busy
machine has little effect on their ratios.
"""

from __future__ import annotations

import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any, Final

from chaos.bench.measuring import machine
from chaos.bench.typescript import build_typescript
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader, Loadable
from cluster.documents.deploy.wasm_loading import CompiledManifest, module_of
from cluster.documents.runtime import Code, Invocation
from cluster.documents.wasm.compiling import engine
from cluster.documents.wasm.guest import CallOutcome, Guest, Program
from cluster.foundation.command_errors import CommandFailed, WrongUsage
from cluster.ids import DocumentId, Principal
from cluster.tools.projects.compilers import build_command
from cluster.tools.projects.scaffold import GUESTS, Language, Template, guest_files, project_files, typescript_files

NAME: Final = "tally"
WORK: Final = Path(__file__).with_name("work")
WHO: Final = Principal("ann", "bench")


OPERATIONS: Final = 100
"""The number of operations per command in the compute-bound document."""
TURN: Final = 50
"""The number of consecutive commands per language."""


class RepeatableModule:
    """A wrapper around a compiled WebAssembly module that can capture one call and repeat it, to time the call in isolation."""

    def __init__(self, guest: Guest) -> None:
        self._guest = guest
        self._given = b"", 0
        self.engine = guest.engine
        self.call = guest.call

    def _remember(self, request: bytes, fuel: int) -> CallOutcome:
        self._given = request, fuel
        return self._guest.call(request, fuel)

    def median_us(self, command: Callable[[], None], calls: int) -> float:
        """Capture the module call that `command` makes, and return its median time over `calls` repetitions."""
        self.call = self._remember
        command()
        took = []
        for _ in range(calls):
            began = time.thread_time_ns()
            self._guest.call(*self._given)
            took.append((time.thread_time_ns() - began) / 1000)
        return _median(took)


class TimedInstance:
    """An in-process document instance that records the CPU time of each command."""

    def __init__(self, counter: bundle.Bundle) -> None:
        self.facts: dict[str, Any] = {}
        """The size and compile time of its module."""
        self.command_us: list[float] = []
        self.steps = 0
        self._commands = 0
        self._guest: RepeatableModule | None = None
        data = counter.encode()
        code: Loadable = data
        if counter.manifest:
            _, module = module_of(counter)
            began = time.process_time_ns()  # include the compiler's threads
            compiled = engine().compile_module(module)
            compile_ms = round((time.process_time_ns() - began) / 1e6, 1)
            self.facts = {"module_bytes": len(module), "compile_ms": compile_ms, "native_bytes": len(compiled.native())}
            if not isinstance(compiled, Program):  # a Program reads state during a call, so it cannot be timed in isolation
                compiled = self._guest = RepeatableModule(compiled)
            code = CompiledManifest(counter, bundle.code_hash(data), compiled)
        self._instance = BundleLoader().load(code).new(DocumentId("bench", "one"))
        self.run("", b"{}")

    def run(self, channel: str, payload: bytes) -> None:
        """Run a command."""
        self._last = channel, payload
        self._commands += 1
        invocation = Invocation(channel, payload, WHO, 1_700_000_000_000, bytes(32), self._commands)
        began = time.thread_time_ns()
        outcome = self._instance.run(invocation)
        self.command_us.append((time.thread_time_ns() - began) / 1000)
        assert outcome.code is Code.OK, outcome
        self.steps = outcome.steps

    def found(self, commands: int) -> dict[str, Any]:
        """Return the results for the last `commands` commands."""
        found = {**self.facts, "command_us": _median(self.command_us[-commands:]), "steps": self.steps}
        if self._guest is not None:
            found["call_us"] = self._guest.median_us(lambda: self.run(*self._last), commands)
        return found


def bench_wasm(tell: Callable[[str], None], *, commands: int) -> dict[str, Any]:
    """Measure all languages. `tell` is called with each language's name before it is compiled.

    In the result, `missing` maps each language without a compiler to its installation command, and `work_us` is the time of a
    command with OPERATIONS operations. Raises InvalidBundle if the WebAssembly engine is not installed.
    """
    engine()
    from cluster.documents.wasm.engine import settings

    settings.caches = False  # otherwise a module is compiled only on the first run
    counters: dict[str, TimedInstance] = {}
    missing = {}
    for lang in Language:
        tell(str(lang))
        with tempfile.TemporaryDirectory(prefix="moot-bench-") as folder:
            try:
                counters[lang] = TimedInstance(_written(Path(folder), lang))
            except WrongUsage as error:
                missing[str(lang)] = error.next_step
    workers = {lang: TimedInstance(_working(lang)) for lang in (Language.PYTHON, Language.C, Language.RUST)}
    take_turns(counters.values(), commands, "add", b'{"amount":1}')
    take_turns(workers.values(), commands, "work", b'{"operations":%d}' % OPERATIONS)
    measured = {lang: counter.found(commands) for lang, counter in counters.items()}
    for lang, worker in workers.items():
        measured[lang]["work_us"] = worker.found(commands)["command_us"]
    return {
        "languages": measured,
        "missing": missing,
        "commands": commands,
        **machine(),
    }


def take_turns(documents: Collection[TimedInstance], commands: int, channel: str, payload: bytes) -> None:
    for begin in range(0, commands, TURN):
        for document in documents:
            for _ in range(min(TURN, commands - begin)):
                document.run(channel, payload)


def _median(values: list[float]) -> float:
    return round(statistics.median(values), 1)


def _working(lang: Language) -> bundle.Bundle:
    """Return the bundle of the compute-bound document."""
    if lang is Language.PYTHON:
        return bundle.Bundle("work", (("work.py", WORK.joinpath("work.txt").read_bytes()),))
    module = WORK.joinpath(f"work{GUESTS[lang].suffix}.wasm").read_bytes()
    return bundle.Bundle("document", (("document.json", WORK.joinpath("document.json").read_bytes()), ("work.wasm", module)))


def _written(folder: Path, lang: Language) -> bundle.Bundle:
    """The counter in a language. Raises WrongUsage if it has to be built, and there is no compiler."""
    if lang is Language.TYPESCRIPT:
        return _in_typescript(folder)
    files = guest_files(NAME, lang) if lang in GUESTS else project_files(NAME, Template.COUNTER)
    (folder / "tests").mkdir()
    for path, content in files.items():
        (folder / path).write_bytes(content)
    if lang in GUESTS and GUESTS[lang].install:
        build = build_command(folder / f"{NAME}{GUESTS[lang].suffix}", folder / f"{NAME}.wasm")
        if subprocess.run(build, stdout=subprocess.DEVNULL, check=False).returncode:
            raise CommandFailed(
                f"the counter in {lang} was not built", next_step=f"update its compiler: {GUESTS[lang].install}"
            )
    return bundle.from_path(folder)


def _in_typescript(folder: Path) -> bundle.Bundle:
    """The counter without its page. Raises WrongUsage without esbuild."""
    files = typescript_files(NAME)
    return build_typescript(folder, {path: files[path] for path in (f"{NAME}.ts", "package.json")})
