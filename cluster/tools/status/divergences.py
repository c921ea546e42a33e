"""Merges the nodes' reports of documents whose replicas diverged, for `moot doc divergences` and `moot status`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from cluster.foundation.humanize import counted
from cluster.tools.rpc.rows import Row, row_of

HEALED_SHOWN_MS: Final = 7 * 86_400_000
"""How long `moot status` keeps warning about a document that has been healed."""
DOCUMENTS_SHOWN_MAX: Final = 5
STATUS_KEYS: Final = ("document", "position", "remedy", "next_epoch", "found_at_ms")
"""The report fields that `moot status` shows. The differing field's path is omitted: it may reveal a private table's keys."""

_LIST: Final = "moot doc divergences"
_UNHEALED: Final = {
    "waiting": ("its replicas differ, and it rejects commands until enough voters respond", f"start them; {_LIST}"),
    "healing": ("a replica was outvoted and is not repaired yet", _LIST),
    "frozen": (
        "its replicas differ, and it is frozen",
        f"{_LIST}; then choose a replica: moot doc thaw SPACE/KEY --from NODE --reason TEXT",
    ),
}


def merged_reports(reports: Iterable[Any]) -> list[Row]:
    """Deduplicate reports, preferring the node whose repair is most advanced, and return them newest first."""
    best: dict[tuple[str, str, int, int], Any] = {}
    for each in reports:
        key = (each.document.space, each.document.key, each.position.epoch, each.position.index)
        if key not in best or (each.remedy, each.next_epoch) > (best[key].remedy, best[key].next_epoch):
            best[key] = each
    return [row_of(best[key]) for key in sorted(best, key=lambda key: (-best[key].found_at_ms, key))]


def consequence(row: Row) -> str:
    """Describe what a resolved divergence means for the document's clients."""
    if row["next_epoch"] > int(row["position"].partition(".")[0]):
        return f"it continues in epoch {row['next_epoch']}; responses from {row['position']} up to that epoch may be invalid"
    return f"its epoch is unchanged, so clients may have seen different states at positions from {row['position']} on"


def warnings(rows: Iterable[Row], now_ms: int) -> Iterator[tuple[str, str]]:
    """Yield a message and a next step for each unrepaired document, and then for each recently repaired one.

    rows: the reports, newest first.
    """
    newest: dict[str, Row] = {}
    for row in rows:
        newest.setdefault(row["document"], row)
    unhealed = [row for row in newest.values() if row["remedy"] in _UNHEALED]
    healed = [row for row in newest.values() if row["remedy"] == "healed" and now_ms - row["found_at_ms"] < HEALED_SHOWN_MS]
    shown = [*unhealed, *healed]
    for row in shown[:DOCUMENTS_SHOWN_MAX]:
        text, next_step = _UNHEALED.get(row["remedy"]) or (f"its replicas differed; {consequence(row)}", _LIST)
        yield f"{row['document']}: {text}", next_step
    if rest := shown[DOCUMENTS_SHOWN_MAX:]:
        yield f"the replicas of {counted(len(rest), 'more document')} differ, or differed", _LIST
