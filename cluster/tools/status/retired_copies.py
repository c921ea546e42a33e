"""Lists the retired copies that the nodes report, and describes them for `moot status`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from cluster.foundation.humanize import moment, natural_order, numbers
from cluster.foundation.suggestions import moot
from cluster.tools.rpc.rows import Row, row_of


def retired_rows(statuses: Iterable[Any]) -> list[Row]:
    """Return the retired copies in these GetStatus responses, by node and shard."""
    by_node = {each.node_id: each for each in statuses}
    rows = [{"node_id": node, **row_of(each)} for node, status in by_node.items() for each in status.retired_copies]
    return sorted(rows, key=lambda row: (natural_order(row["node_id"]), row["shard"]))


def retired_findings(rows: Sequence[Row]) -> Iterator[tuple[str, str, str]]:
    """Yield the severity, text and next step for each node's uncovered copies, and for its other copies."""
    for node in dict.fromkeys(row["node_id"] for row in rows):
        own = [row for row in rows if row["node_id"] == node]
        if uncovered := [row for row in own if row["uncovered"]]:
            text = f"{_keeps(node, uncovered)} with data that no replica has{_expiry(uncovered)}"
            shard = uncovered[0]["shard"]
            keep = moot("shards retired keep", shard, node=node)
            give_up = moot("shards retired give-up", shard, node=node)
            yield "warning", text, f"keep it longer: {keep}; or give it up now: {give_up}"
        if waiting := [row for row in own if not row["uncovered"]]:
            text = f"{_keeps(node, waiting)} until enough replicas have the data{_expiry(waiting)}"
            yield "note", text, f"keep the disk of {node} meanwhile: moot shards retired list"


def _keeps(node: str, rows: Sequence[Row]) -> str:
    copies = "a retired copy" if len(rows) == 1 else "retired copies"
    return f"{node} keeps {copies} of {numbers(sorted({row['shard'] for row in rows}))}"


def _expiry(rows: Sequence[Row]) -> str:
    dates = [row["expires_ms"] for row in rows if row["expires_ms"]]
    which = "it" if len(rows) == 1 else "the first"
    return f"; {which} expires on {moment(min(dates))} UTC at the earliest" if dates else ""
