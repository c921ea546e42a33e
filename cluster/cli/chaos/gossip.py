"""`moot chaos gossip`: simulates only the gossip protocol, in virtual time, for clusters of up to thousands of nodes."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from cluster.cli.output import command, if_json, out, say, styled, table
from cluster.foundation.command_errors import Exit, WrongUsage

_ROWS = (
    ("join", "join_s_max", "s"),
    ("failure detection, median", "detection_p50_s", "s"),
    ("failure detection, p99", "detection_p99_s", "s"),
    ("failure detection, worst", "detection_max_s", "s"),
    ("from first to last detection", "agreement_s_max", "s"),
    ("false deaths", "false_deaths", ""),
    ("convergence after a partition", "heal_s_max", "s"),
    ("idle traffic per node", "calm_bytes_mean", "B/s"),
    ("peak traffic of the busiest node", "peak_bytes", "B/s"),
    ("suspicions", "suspicions", ""),
    ("until refuted, mean", "refute_ms_mean", "ms"),
    ("a step, median", "step_us_p50", "us"),
    ("a step, p99", "step_us_p99", "us"),
)
_CROWD_ROWS = (
    ("join", "join_s", "s"),
    ("detection of ten failures, median", "detection_p50_s", "s"),
    ("detection of ten failures, all", "detection_s", "s"),
    ("false deaths", "false_deaths", ""),
    ("idle traffic", "calm_bytes", "B/s"),
    ("state for each member", "bytes_per_member", "B"),
    ("a step, median", "step_us_p50", "us"),
    ("a step, p99", "step_us_p99", "us"),
    ("a step, p99, while ten die", "crash_step_us_p99", "us"),
)
_TARGETS = {
    "detection_p99_s": ("detection", "detection_p99_s"),
    "agreement_s_max": ("agreement", "agreement_s"),
    "false_deaths": ("false_deaths", "false_deaths"),
    "calm_bytes_mean": ("calm_bytes", "calm_bytes"),
    "peak_bytes": ("peak_bytes", "peak_bytes"),
}


@command
def gossip(
    nodes: Annotated[int, typer.Option("--nodes", help="Number of nodes. Each runs the real protocol.", min=2, max=1000)] = 3,
    seconds: Annotated[
        float, typer.Option("--seconds", help="Total virtual time with and without faults, in seconds.", min=1)
    ] = 60.0,
    loss: Annotated[float, typer.Option("--loss", help="Fraction of datagrams that are dropped.", min=0, max=0.9)] = 0.0,
    duplication: Annotated[
        float, typer.Option("--duplication", help="Fraction of datagrams that are duplicated.", min=0, max=0.9)
    ] = 0.0,
    reordering: Annotated[
        float, typer.Option("--reordering", help="Fraction of datagrams that are delayed by up to 100 ms.", min=0, max=0.9)
    ] = 0.0,
    skew: Annotated[float, typer.Option("--skew", help="Clock rate error, as a fraction.", min=0, max=0.2)] = 0.0,
    zones: Annotated[int, typer.Option("--zones", help="Number of zones.", min=1, max=100)] = 1,
    join: Annotated[bool, typer.Option("--join", help="Start with nodes that know only three seed nodes.")] = False,
    modelled: Annotated[
        int,
        typer.Option(
            "--modelled", help="Run the real protocol on only one node, among this many simplified peers.", min=0, max=16_000
        ),
    ] = 0,
    seed: Annotated[int, typer.Option("--seed", help="First seed.", min=0)] = 1,
    seeds: Annotated[int, typer.Option("--seeds", help="Number of runs.", min=1)] = 1,
) -> Exit:
    """Simulate the gossip protocol alone, and measure failure detection time.

    Each run has four phases. The first has no faults. In the second, one node stalls for two seconds while one link fails in
    one direction. In the third, 1% of the nodes crash simultaneously. In the fourth, which runs only with up to 128 nodes, the
    network is partitioned in half for a minute.

    All nodes must detect the crashes, no live node may be declared dead before the partition, and all nodes must consider each
    other alive after the partition heals. The same seed always produces the same run. 100 nodes take about ten seconds, and
    1,000 nodes a minute or two.

    Exit codes: 0 all targets were met. 1 one was missed.

    Example: moot chaos gossip --nodes 100 --loss 0.1 --seconds 20
    """
    if modelled:
        from chaos.gossip.modelled_peers import simulate_one

        found = simulate_one(modelled, seconds=seconds, loss=loss, seed=seed)
        if_json(found)
        _show(found, _CROWD_ROWS)
        return Exit.DONE if found["detection_s"] is not None and not found["false_deaths"] else Exit.NO
    if join and nodes > 500:
        raise WrongUsage("--join supports at most 500 nodes", next_step="omit --join")
    from chaos.gossip.run import Plan, simulate

    plan = Plan(nodes, seconds, loss, duplication, reordering, skew, zones, join, seed)
    found = simulate(plan, seeds)
    if_json(found)
    _show(found, _ROWS)
    for failed in found["seeds_failed"]:
        broken = styled(f"seed {failed} violated an invariant:", "red")
        say(broken + f" the same command with --seed {failed} --seeds 1 replays it")
    return Exit.DONE if all(found["met"].values()) else Exit.NO


def _show(found: dict[str, Any], rows: tuple[tuple[str, str, str], ...]) -> None:
    grid = table("", ">", "", ">target")
    for label, key, unit in rows:
        value = found[key]
        if value is None:
            continue
        met, target = _TARGETS.get(key, ("", ""))
        met_by = found.get("met", {}).get(met)
        style = "" if met_by is None else "green" if met_by else "red"
        wanted = f"{found['targets'][target]:g}" if target and "targets" in found else ""
        grid.add(label, styled(f"{value:,}", style), unit, wanted)
    out.print(grid)
