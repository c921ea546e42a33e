"""`moot nodes --why NODE`: shows each node's view of one node's liveness, and the evidence for it.

The data comes from the gossip failure detector (`cluster.node.membership.gossip`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from rich.text import Text

from cluster.cli.cluster_calls import run
from cluster.cli.output import if_json, out, state, styled, table
from cluster.errors import ClusterError, UnknownNode
from cluster.foundation.command_errors import Exit, Refused, Unreachable
from cluster.foundation.humanize import counted, duration
from cluster.tools.rpc.calls import NodeRoute, ask_all
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.rows import row_of

_PATHS = {"datagram": "datagrams", "stream": "streams", "data": "data path"}
_SAYINGS = {
    "suspected": "suspected",
    "confirmed": "suspected by another",
    "refuted": "refuted it",
    "died": "declared dead",
    "left": "left gracefully",
    "returned": "alive again",
    "restarted": "restarted as a new process",
}


def why(node: str, addresses: Sequence[NodeRoute]) -> Exit:
    """Print every node's view of `node`. Raises CommandFailed."""
    opinions, unmet, silent = run(_opinions(node, addresses))
    if_json({"node_id": node, "opinions": opinions, "unmet": unmet, "silent": silent})
    _show(node, opinions)
    for problem, names in (("do not know it", unmet), ("do not answer", silent)):
        if names:
            out.print(Text(f"\n{problem}: {', '.join(names)}", style="yellow"))
    return Exit.DONE if all(each["state"] == "alive" for each in opinions) else Exit.NO


async def _opinions(node: str, addresses: Sequence[NodeRoute]) -> tuple[list[dict[str, Any]], list[str], list[str]]:
    """Return the views of the responding nodes, the nodes that do not know `node`, and the nodes that did not respond."""
    answers = await ask_all(await gateways(list(addresses)), "ExplainNode", node_id=node)
    responses = {name: answer for name, answer in answers.items() if not isinstance(answer, ClusterError)}
    if not responses:
        if any(isinstance(answer, UnknownNode) for answer in answers.values()):
            raise Refused(
                f"no node has a record of a node named {node}",
                next_step="`moot nodes` lists the nodes",
                reason=UnknownNode.reason,
            )
        raise Unreachable()
    unmet = sorted(name for name, answer in answers.items() if isinstance(answer, UnknownNode))
    silent = sorted(answers.keys() - responses.keys() - set(unmet))
    return [_row(responses[name]) for name in sorted(responses)], unmet, silent


def _row(answer: Any) -> dict[str, Any]:
    return row_of(answer) | {"paths": {each.path: each.works for each in answer.paths}}


def _show(node: str, opinions: list[dict[str, Any]]) -> None:
    grid = table("seen from", node, ">for", ">round trip", "reached by", "observer health")
    for each in opinions:
        itself = each["observer"] == node
        rtt = "" if each["rtt_us"] is None else f"{each['rtt_us'] / 1000:.1f} ms"
        since = "" if itself else duration(each["in_state_ms"])
        grid.add(
            styled(each["observer"], "bold"),
            state(each["state"]),
            since,
            rtt,
            _format_reachability(each, itself),
            _health(each),
        )
    out.print(grid)

    history = table(">ago", "seen from", "", "accused by", "reported by")
    episodes = sorted(
        ((episode, each["observer"]) for each in opinions for episode in each["episodes"]), key=lambda pair: -pair[0]["ago_ms"]
    )
    for episode, observer in episodes:
        accusers = ", ".join(
            accuser["node_id"] + (f" ({'+'.join(accuser['paths'])})" if accuser["paths"] else "")
            for accuser in episode["accusers"]
        )
        saying = _SAYINGS.get(episode["what"], episode["what"])
        history.add(duration(episode["ago_ms"]), observer, saying, accusers, episode["teller"])
    if episodes:
        out.print("")
        out.print(history)


def _format_reachability(row: dict[str, Any], itself: bool) -> str:
    if itself:
        return "is that node"
    working, broken = (
        ", ".join(_PATHS.get(path, path) for path, works in row["paths"].items() if works is wanted) for wanted in (True, False)
    )
    text = working or "nothing"
    return f"{text}; not by {broken}" if broken else text


def _health(row: dict[str, Any]) -> str:
    if not row["local_health"] and not row["stalls"]:
        return "healthy"
    return f"health {row['local_health']} of 8 (0 is best), stalled {counted(row['stalls'], 'time')}"
