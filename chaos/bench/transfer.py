"""Measures the rate and peak memory of `moot space export` and `import` between two clusters, and compares their documents."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import psutil

from chaos.bench.measuring import ProgressCallback, RunFailed, cpu_s, machine
from chaos.live.processes import LiveCluster
from cluster.documents.deploy.bundle import from_source
from cluster.foundation.import_alias import PACKAGE

SAMPLE_S: Final = 0.05
MIB: Final = 1024 * 1024
SOURCE: Final = """
from moot import Document, anyone, field

class Note(Document):
    gate = anyone
    number: int = field.public(0)
    tags: list[str] = field.public()
    secret: str = ""
"""


async def bench_transfer(folder: Path, say: ProgressCallback, *, documents: int, nodes: int) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises RunFailed."""
    steps = []
    async with LiveCluster(folder / "source", nodes) as source, LiveCluster(folder / "target", nodes) as target:
        for space, count in (("tenth", documents // 10), ("whole", documents)):
            rows, sent, arrived = (folder / f"{space}-{name}.jsonl" for name in ("rows", "sent", "arrived"))
            with rows.open("w") as file:
                file.writelines(json.dumps(row) + "\n" for row in _rows(count))
            await source.deploy_bundle(space, from_source(SOURCE).encode())
            for step, live, verb, path in (
                ("import rows", source, "import", rows),
                ("export", source, "export", sent),
                ("import", target, "import", sent),
            ):
                say(f"{count:,} documents: {step}")
                steps.append({"step": step, **await asyncio.to_thread(_measure, live, verb, space, path, count)})
            await asyncio.to_thread(_measure, target, "export", space, arrived, count)
            expected = _digest(_rows(count))
            for side, path in (("source", sent), ("target", arrived)):
                if _digest(_exported(path)) != expected:
                    raise RunFailed(f"the documents of the {side} cluster differ from the {count:,} generated rows")
    return {"nodes": nodes, "equal": True, "steps": steps, **machine()}


def _rows(count: int) -> Iterator[dict[str, Any]]:
    for number in range(count):
        secret = hashlib.shake_128(b"%d" % number).hexdigest(500)
        yield {"key": f"note{number}", "number": number, "tags": ["red", "green"], "secret": secret}


def _exported(path: Path) -> Iterator[dict[str, Any]]:
    with path.open("rb") as file:
        yield from ({"key": each["key"], **each["state"]} for each in map(json.loads, file) if each["type"] == "document")


def _digest(rows: Iterable[dict[str, Any]]) -> int:
    """Return a digest that ignores the order of the rows, which depends on a cluster's shards."""
    return sum(int.from_bytes(hashlib.sha256(json.dumps(row, sort_keys=True).encode()).digest()) for row in rows)


def _measure(live: LiveCluster, verb: str, space: str, path: Path, count: int) -> dict[str, Any]:
    """Run one command. Memory is sampled, because the peak that the kernel reports for a child includes its parent's."""
    nodes = [live.process(node) for node in live.nodes]
    command = [sys.executable, "-m", PACKAGE, "space", verb, space, str(path), "--address", live.addresses[0]]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MOOT_")}
    environment["PYTHONPATH"] = str(Path(__file__).parents[2])
    log = path.with_suffix(".log")
    began_s, nodes_s, command_s, command_peak, node_peak = time.monotonic(), cpu_s(*nodes), 0.0, 0, 0
    with log.open("wb") as out, subprocess.Popen(command, stdout=out, stderr=out, env=environment, cwd=path.parent) as child:
        process = psutil.Process(child.pid)
        while child.poll() is None:
            with suppress(psutil.NoSuchProcess):
                command_s, command_peak = cpu_s(process), max(command_peak, process.memory_info().rss)
                node_peak = max(node_peak, *(node.memory_info().rss for node in nodes))
            time.sleep(SAMPLE_S)
    if child.returncode:
        raise RunFailed(f"`moot space {verb}` exited with {child.returncode}: {log.read_text()[-600:]}")
    return {
        "documents": count,
        "per_second": round(count / (time.monotonic() - began_s)),
        "cpu_us": round((command_s + cpu_s(*nodes) - nodes_s) / count * 1e6),
        "command_mib": round(command_peak / MIB, 1),
        "node_mib": round(node_peak / MIB),
    }
