"""Compares Moot with etcd over real TCP, in a network namespace of its own. It needs Linux, root, iproute2 and etcd."""

from __future__ import annotations

import argparse
import asyncio
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from chaos.bench.h2load import ToolMissing, require
from chaos.bench.measuring import RunFailed
from chaos.bench.tcp import path
from chaos.bench.tcp.parts import PARTS, Plan, etcd_system, moot_system
from chaos.live.processes import NotReached
from cluster.errors import ClusterError
from cluster.foundation.http2.status import RpcError


def parse_options() -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser("python -m chaos.bench.tcp", description=__doc__)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--round-trip-ms", type=float, default=70)
    parser.add_argument("--mbit", type=float, default=4, help="the rate of the thin link in `burst`")
    parser.add_argument("--rate", type=int, default=100, help="the writes per second in `steady`")
    parser.add_argument("--seconds", type=float, default=12, help="the duration of each measurement in `steady`")
    parser.add_argument("--repeat", type=int, default=3)
    parser.add_argument("--congestion", default="reno", help="the namespace's default congestion control")
    parser.add_argument("--slow-start-after-idle", choices=("0", "1"), default="1", help="the kernel's setting of that name")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args()


async def run_parts(options: argparse.Namespace, narrow: Callable[[int], None]) -> None:
    """Run the parts, and print their figures in milliseconds. `burst` is last, because it leaves a backlog."""
    plan = Plan(options.seconds, options.repeat, options.rate, narrow)
    with tempfile.TemporaryDirectory(prefix="moot-bench-") as folder:
        async with moot_system(Path(folder)) as moot, etcd_system(Path(folder)) as etcd:
            print(f"{'':24}{'moot':>8}{'etcd':>8}{'ratio':>8}{'load':>8}")
            for part in [name for name in PARTS if name in options.parts]:
                ours, theirs = await PARTS[part]((moot, etcd), plan)
                for name in ours:
                    ratio = f"{ours[name] / theirs[name]:.2f}" if theirs[name] else ""
                    row = f"{ours[name]:8.0f}{theirs[name]:8.0f}{ratio:>8}{os.getloadavg()[0]:8.1f}"
                    print(f"{part:8}{name:16}{row}", flush=True)


def run_inside(options: argparse.Namespace) -> None:
    """Configure the new namespace, and measure in it. Raises RunFailed."""
    if not path.is_new_namespace():
        raise RunFailed("--inside needs a new network namespace")
    for name, value in (("congestion_control", options.congestion), ("slow_start_after_idle", options.slow_start_after_idle)):
        Path(f"/proc/sys/net/ipv4/tcp_{name}").write_text(value)

    command = [sys.executable, "-m", path.__name__, str(options.round_trip_ms)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as forwarder:
        assert forwarder.stdout is not None, "it is a pipe"
        if not forwarder.stdout.readline():
            raise RunFailed("cannot create the TUN device")
        asyncio.run(run_parts(options, lambda pid: print(pid, round(options.mbit * 125_000), file=forwarder.stdin, flush=True)))


def main() -> None:
    """Start again in a new network namespace, or measure in it."""
    options = parse_options()
    try:
        if options.inside:
            run_inside(options)
            return
        require("etcd", "etcd-server")
        require("ip", "iproute2")
        unshare = require("unshare", "util-linux")
        os.execv(unshare, [unshare, "--net", sys.executable, "-m", "chaos.bench.tcp", "--inside", *sys.argv[1:]])
    except (ToolMissing, RunFailed, NotReached, ClusterError, RpcError, OSError) as error:
        sys.exit(f"the benchmark failed: {error}")


if __name__ == "__main__":
    main()
