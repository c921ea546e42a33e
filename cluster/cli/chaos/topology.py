"""The options that spread a cluster of real nodes over regions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from cluster.errors import ConfigurationInvalid
from cluster.foundation.command_errors import WrongUsage

if TYPE_CHECKING:
    from chaos.plans.topology import Topology

Regions = Annotated[
    str,
    typer.Option(
        "--regions",
        help="Round trips in ms between three regions (A-B, B-C, A-C), such as 30,70,140, or one for all nodes.",
        metavar="MS",
    ),
]
Bandwidth = Annotated[
    str | None,
    typer.Option("--bandwidth", help="Bytes per second between nodes in different regions, such as 300KB.", metavar="RATE"),
]


def parse_topology(regions: str, bandwidth: str | None) -> Topology:
    """Parse the values of both options. Raises WrongUsage."""
    from chaos.plans.topology import Topology

    example = "for example: --regions 30,70,140 --bandwidth 300KB"
    if bandwidth is not None and not regions:
        raise WrongUsage("--bandwidth requires --regions", next_step=example)
    try:
        return Topology.parse(regions, bandwidth)
    except ConfigurationInvalid as error:
        raise WrongUsage(error.message, next_step=example) from None
