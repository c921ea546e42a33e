"""The findings about links that carry heartbeats but not data."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.ids import NodeId, is_router, name_of
from cluster.tools.rpc.rows import Row
from cluster.tools.status.finding import Finding, finding

REMEDY: Final = "check the MTU between these machines (ping -M do -s 1472), and any firewall or proxy in front of peer_port"


def report_links(links: Sequence[Row]) -> Iterator[Finding]:
    """Yield one finding for each sender whose data is lost. A router's link affects no shard, so it is only a warning."""
    for sender in sorted({link["sender"] for link in links}):
        receivers = sorted(link["receiver"] for link in links if link["sender"] == sender)
        only_routers = is_router(sender) or all(map(is_router, receivers))
        names = ", ".join(map(name_of, receivers))
        text = f"data from {name_of(sender)} does not reach {names}, although heartbeats do, and reconnecting has not helped"
        yield finding("warning" if only_routers else "error", "links", text, REMEDY)


def find_cut_off(links: Sequence[Row]) -> set[NodeId]:
    """Return nodes without which the links between the other members work, preferring those with the most blocked links."""
    pairs = sorted({tuple(sorted((link["sender"], link["receiver"]))) for link in links})
    pairs = [pair for pair in pairs if not any(map(is_router, pair))]
    counts = Counter(node for pair in pairs for node in pair)
    cut_off: set[NodeId] = set()
    for pair in pairs:
        if cut_off.isdisjoint(pair):
            cut_off.add(max(pair, key=counts.__getitem__))
    return cut_off
