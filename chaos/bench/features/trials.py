"""The features of `moot bench features`. Each is a function that returns a trial: a script that any interface can run."""

from __future__ import annotations

import hashlib
import json
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from chaos.bench.features import inputs
from chaos.bench.features.inputs import SIZES, Size
from chaos.bench.features.interfaces import Step
from chaos.bench.features.stage import Stage, keys_of


@dataclass(frozen=True, slots=True)
class Trial:
    """The steps of one cell.

    operations: the steps of each measured operation.
    before, after: the steps that prepare them, and those that prove that they happened. The reference interface runs these.
    opening: the unmeasured steps of the measured interface.
    items: the documents that one operation handles. Figures are per item.
    """

    operations: Sequence[Sequence[Step]]
    before: Sequence[Step] = ()
    opening: Sequence[Step] = ()
    after: Sequence[Step] = ()
    items: int = 1


def _create(space: str, key: str, size: Size, number: int = 0) -> Step:
    return Step("create", (space, key, inputs.ticket(size, number)))


def _edit(space: str, key: str, size: Size, number: int) -> Step:
    return Step("send", (space, key, "edit", inputs.ticket(size, number)))


def _read(space: str, key: str, size: Size, revision: int) -> Step:
    return Step("read", (space, key), [revision, size.comments])


async def _creation(stage: Stage, size: Size, count: int) -> Trial:
    space = await stage.shared_space()
    keys = [stage.new_name() for _ in range(count)]
    operations = [[_create(space, key, size, number)] for number, key in enumerate(keys)]
    return Trial(operations, after=[_read(space, key, size, 1) for key in keys])


async def _writing(stage: Stage, size: Size, count: int) -> Trial:
    at = (await stage.shared_space(), stage.new_name())
    operations = [[_edit(*at, size, number + 1)] for number in range(count)]
    return Trial(operations, before=[_create(*at, size)], after=[_read(*at, size, 1 + count)])


async def _reading(stage: Stage, size: Size, count: int) -> Trial:
    at = (await stage.shared_space(), stage.new_name())
    return Trial([[_read(*at, size, 1)]] * count, before=[_create(*at, size)])


async def _watching(stage: Stage, size: Size, count: int) -> Trial:
    at = (await stage.shared_space(), stage.new_name())
    operations = [[_edit(*at, size, number + 1), Step("see", (), number + 2)] for number in range(count)]
    return Trial(operations, before=[_create(*at, size)], opening=[Step("watch", at), Step("see", (), 1)])


async def _querying(stage: Stage, size: Size, count: int) -> Trial:
    space = await stage.shared_space(size.documents)
    # Each lower bound is different, so that no client or node can reuse a page.
    return Trial([[Step("find", (space, -number, size.documents), keys_of(size.documents))] for number in range(count)])


async def _asking(stage: Stage, size: Size, count: int) -> Trial:
    at = (await stage.shared_space(), stage.new_name())
    texts = [inputs.text(size, number) for number in range(count)]
    reviews = [{"text": text} for text in texts]
    operations = [[Step("send", (*at, "review", each)), Step("answer", (*at, each["text"]), each)] for each in reviews]
    return Trial(operations, before=[_create(*at, size)], after=[_read(*at, size, 1 + count)])


async def _messaging(stage: Stage, size: Size, count: int) -> Trial:
    space = await stage.shared_space()
    sender = stage.new_name()
    target = stage.new_name()
    notes = [{"to": target, "text": inputs.text(size, number)} for number in range(count)]
    operations = [[Step("send", (space, sender, "forward", note)), Step("see", (), at)] for at, note in enumerate(notes, 2)]
    before = [_create(space, sender, size), _create(space, target, size)]
    return Trial(operations, before, opening=[Step("watch", (space, target)), Step("see", (), 1)])


async def _uploading(stage: Stage, size: Size, count: int) -> Trial:
    at = (await stage.shared_space(), stage.new_name())
    operations = []
    for _ in range(count):
        path = stage.new_path()
        data = random.Random(path.name).randbytes(size.file_bytes)
        path.write_bytes(data)
        operations.append([Step("upload", (*at, str(path)), hashlib.sha256(data).hexdigest())])
    return Trial(operations, before=[_create(*at, SIZES["small"])])


async def _importing(stage: Stage, size: Size, _count: int) -> Trial:
    space = await stage.new_space()
    path = stage.new_path().with_suffix(".jsonl")
    rows = ({"key": key, **inputs.ticket(SIZES["small"], number)} for number, key in enumerate(keys_of(size.documents)))
    path.write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    after = [Step("total", (space,), size.documents)]
    return Trial([[Step("import_rows", (space, str(path)))]], after=after, items=size.documents)


async def _exporting(stage: Stage, size: Size, _count: int) -> Trial:
    space = await stage.shared_space(size.documents)
    return Trial([[Step("export", (space, str(stage.new_path())), size.documents)]], items=size.documents)


async def _migrating(stage: Stage, size: Size, count: int) -> Trial:
    keys = keys_of(count)
    space = await stage.new_space(keys, size)
    await stage.deploy(space, 2)
    operations = [[_edit(space, key, size, count + number)] for number, key in enumerate(keys)]
    return Trial(operations, after=[_read(space, key, size, 3) for key in keys])


async def _backfilling(stage: Stage, size: Size, _count: int) -> Trial:
    space = await stage.new_space(keys_of(size.documents))
    await stage.deploy(space, 2)
    return Trial([[Step("total", (space,), 2 * size.documents)]], items=size.documents)


async def _deploying(stage: Stage, size: Size, _count: int) -> Trial:
    space = stage.new_name()
    path = stage.build(1, 1 + size.handlers)
    after = [_create(space, "first", SIZES["small"]), _read(space, "first", SIZES["small"], 1)]
    return Trial([[Step("deploy", (space, str(path)))]], after=after)


@dataclass(frozen=True, slots=True)
class Feature:
    """A row of the table, for each size.

    plan: returns a trial, given the number of operations.
    verb: what an interface must have to offer the feature.
    only: the one interface that is measured, if the interface plays no part in the work.
    """

    plan: Callable[[Stage, Size, int], Awaitable[Trial]]
    verb: str
    has_peer: bool = False
    operations_max: int = 1_000
    only: str = ""


FEATURES: Final = {
    "create": Feature(_creation, "create", has_peer=True),
    "write": Feature(_writing, "send", has_peer=True),
    "read": Feature(_reading, "read", has_peer=True),
    "watch": Feature(_watching, "watch", has_peer=True),
    "query": Feature(_querying, "find"),
    "ask": Feature(_asking, "answer"),
    "message": Feature(_messaging, "watch"),
    "upload": Feature(_uploading, "upload", operations_max=3),
    "import": Feature(_importing, "import_rows"),
    "export": Feature(_exporting, "export"),
    "migration": Feature(_migrating, "send", operations_max=10),
    "backfill": Feature(_backfilling, "total", only="async"),
    "deployment": Feature(_deploying, "deploy"),
}
