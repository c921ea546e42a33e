"""Tests that retired cycles leave a frozen heap, on every supported Python."""

from __future__ import annotations

import subprocess

import pytest

from tests.pythons import OTHERS, OWN, ROOT, interpreter

SCRIPT = """
import gc, weakref
from cluster.foundation.frozen_heap import RETRY_MS_MIN, collect_young, retire

young = {}
gc.callbacks.append(lambda phase, _: young.update({phase: len(gc.get_objects())}))

def collect(now_ms):
    collect_young(now_ms)
    return young["start"]

gc.disable()
heap = [[[] for _ in range(50)] for _ in range(50)], [[] for _ in range(10_000)]
retired, forgotten = (type("Cyclic", (), {"heap": heap, "method": lambda self: 1}) for _ in range(2))
references = weakref.ref(retired), weakref.ref(forgotten)
collect(0)
retire([retired], objects_max=1_000)
assert 1_000 <= collect(0) < 1_100, "a thaw is bounded"
assert retired().method() == 1, "a structure that is still in use survives"
del retired, forgotten
assert collect(1) < 20, "the next attempt waits"
collect(RETRY_MS_MIN)
assert [reference() is None for reference in references] == [True, False]

index = {}
for number in range(2):
    collect(0)
    index["space", number] = None
assert not any(each is index for each in gc.get_objects()), "a dict of plain data stays frozen"
"""


@pytest.mark.parametrize("version", [OWN, *OTHERS])
def test_a_retired_cycle_is_freed_once_it_is_unused(version):
    subprocess.run([interpreter(version), "-c", SCRIPT], cwd=ROOT, check=True, timeout=60)
