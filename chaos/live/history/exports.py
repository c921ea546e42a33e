"""Formats a history for outside checkers. The exports have every operation as recorded, and owe nothing to `check.py`."""

from __future__ import annotations

import itertools
import json
from collections import defaultdict
from collections.abc import Iterator, Sequence

from chaos.live.history.operations import Operation, Outcome


def porcupine_lines(history: Sequence[Operation]) -> Iterator[str]:
    """Yield one JSON object per operation, with the fields of `porcupine.Operation`.

    An operation with an unknown outcome returns after all others, which is how Porcupine represents it.
    """
    never_ns = max((each.ended_ns for each in history), default=0) + 1
    for process, each in _with_processes(history):
        row = {
            "ClientId": process,
            "Input": {"Op": each.kind, "Key": each.key, "Element": each.element},
            "Call": each.began_ns,
            "Output": {"Outcome": each.outcome, "List": each.seen},
            "Return": never_ns if each.outcome is Outcome.UNKNOWN else each.ended_ns,
        }
        yield json.dumps(row, separators=(",", ":")) + "\n"


def elle_lines(history: Sequence[Operation]) -> Iterator[str]:
    """Yield a Jepsen history in EDN for Elle's list-append model. Each operation is a transaction of its own."""
    events = [
        (at_ns, completes, process, each)
        for process, each in _with_processes(history)
        for at_ns, completes in ((each.began_ns, False), (each.ended_ns, True))
    ]
    for index, (at_ns, completes, process, each) in enumerate(sorted(events, key=lambda event: event[:2])):
        kind = each.outcome.value if completes else "invoke"
        seen = f"[{' '.join(map(str, each.seen))}]" if kind == Outcome.OK else "nil"
        step = f":r {each.key} {seen}" if each.element is None else f":append {each.key} {each.element}"
        yield f"{{:index {index}, :time {at_ns}, :type :{kind}, :process {process}, :f :txn, :value [[{step}]]}}\n"


def _with_processes(history: Sequence[Operation]) -> Iterator[tuple[int, Operation]]:
    """Assign the operations to sequential processes. An unknown outcome stays pending, so its client becomes a new process."""
    processes: dict[int, int] = defaultdict(itertools.count().__next__)
    for each in sorted(history, key=lambda each: each.began_ns):
        yield processes[each.client], each
        if each.outcome is Outcome.UNKNOWN:
            del processes[each.client]
