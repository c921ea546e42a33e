"""Work that pauses at every point, interleaved with other documents of the same code, has its usual results."""

import itertools
import json
import re
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
import pytest

import cluster.examples
from chaos.programs import run as programs
from chaos.programs.replicas import DOCUMENT, SENDER, START_MS, Replicas, execute
from cluster.documents import meter, paced_msgpack, paced_values
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.fibers import FIBERS, Paused
from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Invocation
from cluster.documents.state import journal
from cluster.errors import ApplyHalted, ClusterError
from cluster.ids import Principal
from tests.documents.conftest import loaded
from tests.documents.pauses import interleave, pausing
from tests.seeds import chance, seeds, thinned

EXAMPLES = [
    (path, entry)
    for path in sorted(Path(cluster.examples.__file__).parent.glob("*.py"))
    for entry in re.findall(r"^class (\w+)\(Document\b", path.read_text(), re.MULTILINE)
]
PEOPLE = ("ann@acme", "bob@acme", "cleo@acme")
UPGRADE = Invocation(UPGRADE_CHANNEL, b"{}", SENDER, START_MS, bytes(32), 1_000)


@pytest.fixture
def small_portions(monkeypatch):
    """Let small values take the paths of large ones."""
    for module in (meter, journal, paced_msgpack, paced_values):
        monkeypatch.setattr(module, "ITEMS_PER_POINT", 2)
    monkeypatch.setattr(paced_msgpack, "WHOLE_BYTES_MAX", 8)
    monkeypatch.setattr(paced_values, "FIELDS_MAX", 2)


def replay(program, log, state=None):
    instance = program.new(DOCUMENT) if state is None else program.load(DOCUMENT, state)
    results = [execute(instance, invocation)[0] for invocation in log]
    return [each._replace(error=re.sub(" at 0x[0-9a-f]+", "", each.error)) for each in results]


def upgrade(successor, program, state):
    instance, outcome = successor.upgrade(DOCUMENT, state, program, UPGRADE)
    return outcome.code, outcome.writes, outcome.steps, instance and instance.dump()


def check_interleaved(program, log, successor=None):
    """Replay a log twice in step and once from its middle, and upgrade its last state, all at once."""
    results = replay(program, log)
    half = len(log) // 2
    jobs = [partial(replay, program, log)] * 2 + [partial(upgrade, successor or program, program, results[-1].state)]
    jobs += [partial(replay, program, log[half + 1 :], results[half].state)]
    expected = [job() for job in jobs]
    before = FIBERS.slices
    with pausing():
        assert interleave(jobs) == expected
    assert FIBERS.slices - before > 2 * len(log), "each command pauses"
    check_cancelled(jobs[0], FIBERS.slices - before)
    check_cancelled(jobs[2], 1_000)
    assert jobs[0]() == results, "cancelled work leaves nothing behind"


def check_cancelled(job, slices_max):
    """Cancel a job at some of its points. It must not go on as if its work had finished."""
    source = chance()
    for _ in range(4):
        points = itertools.count(-int(slices_max ** source.random()))
        with pausing(lambda points=points: next(points) == 0):
            with suppress(Paused):
                FIBERS.run(job)
            for fiber in list(FIBERS.paused):
                fiber.cancelled = True
                assert FIBERS.resume(fiber), "a cancelled fiber does not pause again"
                with pytest.raises((meter.Fault, ApplyHalted)):
                    fiber.outcome()


@pytest.mark.slow
@pytest.mark.usefixtures("small_portions")
@pytest.mark.parametrize("suite", ["idioms", "mistakes"])
@pytest.mark.parametrize("seed", seeds(thinned(range(60), 30)))
def test_generated_programs(seed, suite, monkeypatch):
    def check(replicas):
        check_interleaved(replicas._program, [invocation for invocation, _ in replicas._log], replicas._successor)

    monkeypatch.setattr(Replicas, "replay", check)
    programs.SUITES[suite](seed)


def value_of(kind, source):
    """A random JSON value, which a parameter of this type probably accepts."""
    if fields := getattr(kind, "fields", None):
        return {name: value_of(each, source) for name, each in fields.items()}
    if item := getattr(kind, "item", None):
        return [value_of(item, source) for _ in range(source.randrange(4))]
    for value in source.sample([0, 1, 2, 3, 50, "a", "b", True, None, {}, *PEOPLE], 13):
        try:
            kind.from_json(value)
        except (TypeError, ValueError):
            continue
        return value
    return None


@pytest.mark.usefixtures("small_portions")
@pytest.mark.parametrize(("path", "entry"), EXAMPLES, ids=[entry for _, entry in EXAMPLES])
def test_examples(path, entry):
    program, source, log = BundleLoader().load(bundle.from_path(Path(f"{path}:{entry}")).encode()), chance(), []
    instance, created = program.new(DOCUMENT), False
    for index in range(1, 16):
        name = source.choice(sorted(program.declaration.channels) or [""]) if created else ""
        arguments = {each.name: value_of(each.type, source) for each in program.channel(name).parameters}
        try:
            payload = program.check(name, json.dumps(arguments).encode())
        except ClusterError:
            continue
        invocation = Invocation(name, payload, Principal.parse(source.choice(PEOPLE)), START_MS, source.randbytes(32), index)
        created |= instance.run(invocation).code is Code.OK
        log += [invocation] if created else []
    check_interleaved(program, log)


SHARED = """
from dataclasses import dataclass
from moot import Command, Document, anyone, on
def logged(function):
    def wrapper(self):
        return function(self)
    return wrapper
@dataclass(frozen=True)
class Name:
    text: str
    @logged
    def __repr__(self) -> str:
        return self.text
@dataclass(frozen=True)
class Named:
    name: Name
NAMES = [Name("a")]
NAMED = Named(Name("b"))
class Subject(Document):
    gate = anyone
    @on.message
    def quote_list(self, ctx: Command) -> None:
        raise KeyError(NAMES)
    @on.message
    def quote_dataclass(self, ctx: Command) -> None:
        raise KeyError(NAMED)
"""


@pytest.mark.parametrize("channel", ["quote_list", "quote_dataclass"])
def test_documents_do_not_see_each_other_in_what_their_code_shares(channel):
    program = loaded(SHARED)
    job = partial(replay, program, [Invocation(channel, b"{}", SENDER, START_MS, bytes(32), 1)])
    with pausing():
        results = interleave([job, job])
    assert results == [job(), job()]


OLD_SCRATCH = """
from cluster import Command, Document, anyone, on
SCRATCH = [0]
class Subject(Document):
    gate = anyone
    @on.message
    def count(self, ctx: Command, to: int) -> int:
        list.clear(SCRATCH)
        for n in range(to):
            list.append(SCRATCH, n)
        return len(SCRATCH)
"""


def test_code_of_a_format_that_can_change_its_constants_is_not_paused():
    program = loaded(OLD_SCRATCH, format=3)
    jobs = [partial(replay, program, [Invocation("count", b'{"to":%d}' % to, SENDER, 0, bytes(32), 1)]) for to in (3, 5)]
    with pausing():
        assert [result.answer for (result,) in interleave(jobs)] == [b"3", b"5"]


@pytest.mark.parametrize("count", [0, 15, 16, 256, 257, 65_535, 65_536])
def test_paced_encoding_gives_the_same_bytes(count):
    keyed = {(at, "key"): [at, "a value of some length"] for at in range(count)}
    value = {"record": {"keyed": keyed, "small": [list(range(count))]}, "list": ["x" * 20] * count, "text": "x" * count * 2}
    encoded = msgspec.msgpack.encode(value)
    assert paced_msgpack.encode_fields(value) == encoded
    assert paced_msgpack.decode(encoded) == value
    with pytest.raises(msgspec.DecodeError):
        paced_msgpack.decode(encoded[:-1])
