"""Reports documents whose code keeps causing work or waiting for it: in a loop of messages, backing off, or with stalled asks.

Each detector takes the nodes' recent statistics (`slowness_row`) and yields pairs of a problem and a next step.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from cluster.foundation.humanize import counted, duration
from cluster.foundation.suggestions import moot
from cluster.tools.status.bottlenecks import SHOWN_MAX, Bottlenecks, Rows

NAMED_MAX: Final = 3


def message_loops(rows: Rows) -> Bottlenecks:
    """Report, for each space, the documents that keep messaging each other or themselves."""
    for space, found in _by_space(rows, "looping").items():
        text = (
            f"messages from {_names(space, found)} keep causing further messages: "
            f"a chain of {max(each['hops'] for each in found):,} has not ended"
        )
        document = found[0]["document"] or f"{space}/KEY"
        yield text, f"find the handler that sends them: {moot('doc log', document)}; unless the chain is intended, deploy a fix"


def backoffs(rows: Rows) -> Bottlenecks:
    """Report, for each space, the documents that are delayed because they keep exhausting their step budget."""
    for space, found in _by_space(rows, "backing_off").items():
        worst = max(found, key=lambda each: each["failures"])
        is_one = len(found) == 1 and worst["document"]
        where = f", last in {worst['cause']}" if worst["cause"] else ""
        text = (
            f"{_names(space, found)} {'is' if is_one else 'are'} backing off for up to "
            f"{duration(max(each['delay_ms'] for each in found))}: "
            f"the step budget was exhausted {counted(worst['failures'], 'time')}{where}"
        )
        yield text, f"find the line of code: {moot('space errors', space)}; then deploy a fix, which ends the delay"


def stalled_asks(rows: Rows) -> Bottlenecks:
    """Report the documents whose asks get no answer, for each principal and space. A Yjs document then fills up."""
    asks = [each for row in rows for each in row.get("stalled_asks", ())]
    for principal, is_failing in sorted({(each["principal"], each["attempts"] > 0) for each in asks}):
        alike = [each for each in asks if (each["principal"], each["attempts"] > 0) == (principal, is_failing)]
        workers = f"the workers of {principal}" if principal else "workers"
        for space, found in _by_space([{"asks": alike}], "asks").items():
            names = _names(space, found)
            waited = duration(max(each["waiting_ms"] for each in found))
            if is_failing:
                attempts = counted(max(each["attempts"] for each in found), "attempt")
                yield f"{workers} keep failing on the asks of {names}: {attempts} in {waited}", "check their output"
            else:
                text = f"{workers} have been absent for {waited}, so the asks of {names} get no answer"
                yield text, "start them, or check that they can connect: docs/authoring/asking.md"


def _by_space(rows: Rows, field: str) -> dict[str, list[Mapping[str, Any]]]:
    """Group the nodes' documents by space. A document is listed once, although a former leader may still report it."""
    documents = {(each["space"], each["document"]): each for row in rows for each in row.get(field, ())}
    spaces: dict[str, list[Mapping[str, Any]]] = {}
    for (space, _), each in sorted(documents.items()):
        spaces.setdefault(space, []).append(each)
    return dict(list(spaces.items())[:SHOWN_MAX])


def _names(space: str, found: Rows) -> str:
    names = [each["document"] for each in found if each["document"]]
    if not names:  # only operators see them
        return f"documents of {space}"
    return ", ".join(names[:NAMED_MAX]) + (" and others" if len(names) > NAMED_MAX else "")
