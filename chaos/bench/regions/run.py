"""Runs the parts of the benchmark."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

from chaos.bench.h2load import require
from chaos.bench.measuring import ProgressCallback, machine
from chaos.bench.regions.clusters import Plan
from chaos.bench.regions.failover import measure_failover
from chaos.bench.regions.files import measure_files
from chaos.bench.regions.latency import measure_latency
from chaos.bench.regions.leaders import measure_leaders
from chaos.bench.regions.move import measure_move

PARTS: Final = {
    "latency": measure_latency,
    "move": measure_move,
    "leaders": measure_leaders,
    "files": measure_files,
    "failover": measure_failover,
}


async def bench_regions(folder: Path, say: ProgressCallback, *, parts: Sequence[str], plan: Plan) -> dict[str, Any]:
    """Run these parts in an empty directory. Raises ToolMissing, RunFailed or NotReached."""
    if plan.etcd:
        require("etcd", "etcd-server")
    found = {}
    for name in parts:
        with tempfile.TemporaryDirectory(dir=folder) as own:
            found[name] = await PARTS[name](Path(own), say, plan)
    return {**asdict(plan), **machine(), "parts": found}
