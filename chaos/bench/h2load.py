"""A wrapper for h2load (Debian package nghttp2-client), a load generator written in C that repeats one request.

A unary gRPC call is an HTTP/2 POST whose body is a five-byte prefix and the message, so h2load can send it. However, h2load
ignores grpc-status, which is in the trailers, and counts a rejected call as 2xx. Callers must therefore verify on the server
that the requests took effect; `Load.succeeded` does not prove it.

The result includes the CPU time of h2load, because it shares the machine with the servers.
"""

from __future__ import annotations

import re
import resource
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from types import MappingProxyType

from chaos.bench.measuring import percentile

TIMEOUT_S = 300
_TIME = {"us": 1e-3, "ms": 1.0, "s": 1e3}


class ToolMissing(Exception):
    """An error for a program that a benchmark requires but that is not installed. The message names its package."""


@dataclass(frozen=True, slots=True)
class Concurrency:
    """The concurrency of an h2load run: `clients` connections with `streams` concurrent requests each."""

    clients: int
    streams: int

    @property
    def in_flight(self) -> int:
        return self.clients * self.streams

    @classmethod
    def of(cls, in_flight: int) -> Concurrency:
        """Use four connections, or one if `in_flight` is below 16 or not divisible by four.

        Servers perform best with few connections: with a thousand requests in flight, etcd served 28,000 per second over one or
        ten connections, and 8,000 over a thousand (2 cores).
        """
        clients = 4 if in_flight >= 16 and in_flight % 4 == 0 else 1
        return cls(clients, in_flight // clients)


@dataclass(frozen=True, slots=True)
class Summary:
    """The report that h2load prints. Times are measured by h2load, from the request to the end of the trailers."""

    succeeded: int
    failed: int
    wall_s: float
    per_s: float
    mean_ms: float
    max_ms: float


@dataclass(frozen=True, slots=True)
class Load(Summary):
    """The result of one h2load run, including latency percentiles. `generator_cpu_s` is the CPU time of h2load itself."""

    shape: Concurrency
    requests: int
    p50_ms: float
    p99_ms: float
    generator_cpu_s: float


def require(program: str, package: str) -> str:
    """The path of an installed program. Raises ToolMissing."""
    path = shutil.which(program)
    if path is None:
        raise ToolMissing(f"{program} is not installed; on Debian: apt-get install {package}")
    return path


def grpc_body(message: bytes) -> bytes:
    """An uncompressed gRPC message: flag byte 0, big-endian length, message (gRPC over HTTP/2, "Requests")."""
    return b"\x00" + len(message).to_bytes(4, "big") + message


def parse_summary(text: str) -> Summary:
    """Parse h2load's report. Raises ValueError if it is not one."""
    finished = re.search(r"finished in ([\d.]+)(us|ms|s), ([\d.]+) req/s", text)
    requests = re.search(r"requests: \d+ total, \d+ started, \d+ done, (\d+) succeeded, (\d+) failed", text)
    codes = re.search(r"status codes: (\d+) 2xx", text)
    times = re.search(r"time for request:" + r"\s+([\d.]+)(us|ms|s)" * 4, text)
    if not (finished and requests and codes and times):
        raise ValueError(f"not a report of h2load: {text[:200]!r}")
    return Summary(
        succeeded=min(int(requests[1]), int(codes[1])),
        failed=int(requests[2]),
        wall_s=float(finished[1]) * _TIME[finished[2]] / 1e3,
        per_s=float(finished[3]),
        mean_ms=float(times[5]) * _TIME[times[6]],
        max_ms=float(times[3]) * _TIME[times[4]],
    )


def parse_log(text: str) -> list[float]:
    """Sorted response times of successful requests in ms. The log has the start (us), the status and the response time (us)."""
    rows = (line.split("\t") for line in text.splitlines())
    return sorted(int(row[2]) / 1e3 for row in rows if len(row) >= 3 and row[1].startswith("2"))


def run(
    port: int, method: str, message: bytes, shape: Concurrency, requests: int, headers: Mapping[str, str] = MappingProxyType({})
) -> Load:
    """Call `method` ("package.Service/Method") on 127.0.0.1 `requests` times with `message`, and wait for all responses.

    Raises the same errors as `post`.
    """
    grpc = {"content-type": "application/grpc", "te": "trailers", **headers}
    return post(port, f"/{method}", grpc_body(message), shape, requests, grpc)


def requests_for(
    seconds: float,
    port: int,
    method: str,
    message: bytes,
    shape: Concurrency,
    headers: Mapping[str, str] = MappingProxyType({}),
) -> int:
    """Estimate from a short run how many calls take `seconds`, because h2load needs a request count."""
    probe = run(port, method, message, shape, max(300, 10 * shape.in_flight), headers)
    return max(shape.in_flight, int(probe.per_s * seconds))


def post(
    port: int, path: str, content: bytes, shape: Concurrency, requests: int, headers: Mapping[str, str], *, http1: bool = False
) -> Load:
    """Send a POST to 127.0.0.1 `requests` times, over HTTP/2 or HTTP/1.1, and wait for all responses.

    Raises ToolMissing, subprocess.CalledProcessError, subprocess.TimeoutExpired, or ValueError if the report cannot be parsed.
    """
    assert requests >= shape.in_flight
    program = require("h2load", "nghttp2-client")
    with tempfile.TemporaryDirectory(prefix="h2load-") as folder:
        body, log = Path(folder, "body"), Path(folder, "log")
        body.write_bytes(content)
        command = [
            program,
            f"--requests={requests}",
            f"--clients={shape.clients}",
            f"--max-concurrent-streams={shape.streams}",
            f"--data={body}",
            *(["--h1"] if http1 else []),
            *(f"--header={name}: {value}" for name, value in headers.items()),
            f"--log-file={log}",
            f"http://127.0.0.1:{port}{path}",
        ]
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        report = subprocess.run(command, capture_output=True, text=True, check=True, timeout=TIMEOUT_S).stdout
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        times = parse_log(log.read_text())
    summary = parse_summary(report)
    if not times:
        raise ValueError(f"h2load had no successful request: {report[:400]}")
    return Load(
        **asdict(summary),
        shape=shape,
        requests=requests,
        p50_ms=percentile(times, 50),
        p99_ms=percentile(times, 99),
        generator_cpu_s=after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime,
    )
