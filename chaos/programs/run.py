"""Runs one seed: generates a program, deploys it, and sends it random messages."""

from __future__ import annotations

import ast
import random
import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import msgspec

from chaos.checkers.violation import Violation
from chaos.programs import growth, sharing
from chaos.programs.confinement import confined
from chaos.programs.model import Model
from chaos.programs.replicas import SENDER, Replicas, Result
from chaos.programs.source import ENTRY, FLOWS, HANDLERS, SLIPS, Source, generate, next_version
from cluster.documents.deploy.bundle import Bundle, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.local_time.rules import RULES_FILE
from cluster.documents.runtime import ANSWER_CHANNEL, CONSTRUCT_CHANNEL, Code, Settings
from cluster.errors import InvalidBundle, InvalidPayload, TooLarge

SETTINGS: Final = Settings(steps_max=20_000, splices_retained_max=4)
GROWTH_SETTINGS: Final = Settings(steps_max=3_000)
ROUNDS: Final = 2
"""How often each handler runs."""
UPGRADE_SHARE: Final = 0.15
SHARING_PROGRAMS: Final = 8
FINDING: Final = re.compile(rf"^{ENTRY}:(\d+): ([a-z-]+):", re.MULTILINE)
STATIC_RESTRICTIONS: Final = ("stored-twice", "flow")
"""The findings with which deployment may reject a well-typed function."""


def run_idioms(seed: int) -> Counter[str]:
    """Run a well-typed program, and compare it with CPython. Each message's flows and alarms finish before the next one."""
    chance, counts = random.Random(f"idioms {seed}"), Counter[str]()
    source = generate(chance, is_exact=True)
    with _listing(source.files):
        program = _deploy(source, counts)
        successor = _load(next_version(source, chance)) if chance.random() < UPGRADE_SHARE else None
        model, replicas = Model(source), _create(program, successor, chance)
        for channel in _channels(chance):
            before = replicas.reloaded()
            results = [replicas.apply(channel, _payload(program, source, replicas, channel))]
            while results[-1].code is Code.OK and (result := _resume(replicas)):
                results.append(result)
            counts.update(result.code.name for result in results)
            if channel != "reset":
                counts["compared"] += model.compare(channel, before, results, replicas)
            if len(results) > 1 and results[-1].code is not Code.OK:  # the model has no retries
                replicas.replay()
                replicas = _create(program, successor, chance)
        replicas.replay()
    return counts


def run_mistakes(seed: int) -> Counter[str]:
    """Run a program with mistakes. Its messages, flows and alarms interleave."""
    chance, counts = random.Random(f"mistakes {seed}"), Counter[str]()
    source = generate(chance, is_exact=False)
    with _listing(source.files):
        program = _deploy(source, counts)
        replicas = Replicas(program, None, chance)
        if replicas.apply(CONSTRUCT_CHANNEL, b"{}").code is not Code.OK:
            return counts + Counter(["not created"])
        for channel in _channels(chance, *SLIPS):
            try:
                payload = _payload(program, source, replicas, channel)
            except (InvalidPayload, TooLarge):  # a field may outgrow the limits of a message
                continue
            counts[replicas.apply(channel, payload).code.name] += 1
            while chance.random() < 0.5 and (result := _resume(replicas)):
                counts[result.code.name] += 1
        replicas.replay()
    return counts


def run_sharing(seed: int) -> Counter[str]:
    """Run several programs that try to keep state in their module."""
    chance, counts = random.Random(f"sharing {seed}"), Counter[str]()
    for _ in range(SHARING_PROGRAMS):
        files = {ENTRY: sharing.generate(chance)}
        with _listing(files):
            try:
                replicas = _create(_load(files), None, chance)
            except InvalidBundle:
                counts["rejected"] += 1
                continue
            counts.update(replicas.apply(channel, b"{}").code.name for channel in ("look", "change", "look"))
            replicas.replay()
    return counts


def run_growth(seed: int) -> Counter[str]:
    """Run one statement on exponentially large values. Consecutive seeds cover all statements."""
    uses = growth.entries(growth.USES)
    return run_use(uses[seed % len(uses)], random.Random(f"growth {seed}"))


def run_use(use: str, chance: random.Random) -> Counter[str]:
    """Run a statement on each kind of value in growth.py, in a child process."""
    files = {ENTRY: growth.generate(use)}

    def run() -> Counter[str]:
        replicas = _create(_load(files, GROWTH_SETTINGS), None, chance)
        shapes = range(len(growth.entries(growth.PAIRS)))
        return Counter(replicas.apply("use", msgspec.json.encode({"shape": shape})).code.name for shape in shapes)

    with _listing(files):
        return confined(run)


SUITES: Final[dict[str, Callable[[int], Counter[str]]]] = {
    "idioms": run_idioms,
    "mistakes": run_mistakes,
    "sharing": run_sharing,
    "growth": run_growth,
}
"""Each runs a seed and counts its outcomes. Any exception is a failure: one from the runtime would halt a shard."""


@contextmanager
def _listing(files: dict[str, str]) -> Iterator[None]:
    """Attach the program's source to any exception."""
    try:
        yield
    except Exception as error:
        for path, text in files.items():
            error.add_note("\n".join([path, *(f"{number:4} {line}" for number, line in enumerate(text.splitlines(), 1))]))
        raise


def _load(files: dict[str, str], settings: Settings = SETTINGS) -> DocumentProgram:
    encoded = [("app/__init__.py", b""), *((path, text.encode()) for path, text in files.items())]
    if "zoneinfo" in files[ENTRY]:
        encoded.append((RULES_FILE, dict(from_source("import zoneinfo").files)[RULES_FILE]))
    program = BundleLoader(settings).load(Bundle("app.subject", tuple(sorted(encoded))).encode())
    msgspec.json.encode(program.schema())
    return program


def _deploy(source: Source, counts: Counter[str]) -> DocumentProgram:
    """Load a program, after emptying the functions that deployment rejects."""
    while True:
        try:
            return _load(source.files)
        except InvalidBundle as error:
            findings = FINDING.findall(error.message)
            counts.update(f"rejected: {code}" for _, code in findings)
            text = _emptied(source.files[ENTRY], [int(line) for line, _ in findings])
            is_expected = not source.schema.is_exact or all(code in STATIC_RESTRICTIONS for _, code in findings)
            if text == source.files[ENTRY] or not is_expected:
                raise Violation("deployment", error.message) from None
            source.files[ENTRY] = text


def _emptied(text: str, rejected: list[int]) -> str:
    """Replace the bodies of the methods that contain these lines."""
    lines = text.splitlines(keepends=True)
    members = [member for node in ast.parse(text).body if isinstance(node, ast.ClassDef) for member in node.body]
    for member in reversed(members):
        if isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef):
            end = member.end_lineno or member.lineno
            if any(member.lineno < line <= end for line in rejected):
                lines[member.lineno : end] = ["        raise ValueError()\n"]
    return "".join(lines)


def _create(program: DocumentProgram, successor: DocumentProgram | None, chance: random.Random) -> Replicas:
    replicas = Replicas(program, successor, chance)
    if (result := replicas.apply(CONSTRUCT_CHANNEL, b"{}")).code is not Code.OK:
        raise Violation("cpython", f"the constructor failed\n{result.error}")
    return replicas


def _channels(chance: random.Random, *once: str) -> list[str]:
    channels = [*HANDLERS, *FLOWS, "reset"] * ROUNDS + list(once)
    chance.shuffle(channels)
    return channels


def _payload(program: DocumentProgram, source: Source, replicas: Replicas, channel: str) -> bytes:
    arguments = {} if channel in ("reset", *SLIPS) else {"given": replicas.leader.state()[source.argument]}
    return program.check_sent(channel, msgspec.json.encode(arguments))


def _resume(replicas: Replicas) -> Result | None:
    """Answer an ask for a number with that number, or else fire the next alarm. Returns None if nothing is pending."""
    pending = replicas.leader.pending
    if pending is None or pending.due_ms is None:
        return None
    for ask in pending.open_asks(SENDER):
        if re.fullmatch(rb"-?\d", ask.request) and ask.due_ms > replicas.now_ms:
            return replicas.apply(ANSWER_CHANNEL, msgspec.json.encode({"ask": ask.id, "value": int(ask.request)}))
    replicas.now_ms = max(replicas.now_ms, pending.due_ms)
    (due,) = pending.due(replicas.now_ms, 1)
    return replicas.apply(due.channel, due.payload)
