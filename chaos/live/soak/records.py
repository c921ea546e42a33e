"""The records of a soak test, stored as JSON lines: a plan, then samples and faults, and an ending.

Times are in seconds since the load started. They stand still before and after the load.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from cluster.foundation.command_errors import WrongUsage


class Plan(msgspec.Struct, tag="plan"):
    """The parameters of a run.

    rates: the operations per second of each kind.
    survivors: the processes that are never restarted, because a restart would hide their leaks.
    cache_bytes_max: the nodes' cache size in a run at real size, and otherwise 0.
    """

    rates: dict[str, float]
    survivors: list[str]
    cache_bytes_max: int = 0


class Usage(msgspec.Struct):
    """The resident memory, file descriptors, total CPU time and peak resident memory of a process."""

    pid: int
    memory_bytes: int
    files: int
    cpu_s: float
    peak_bytes: int = 0


class StoredBytes(msgspec.Struct):
    """The bytes that clients have stored, as the arguments of `cluster.node.sizing.disk_bytes_max`."""

    state_bytes: int = 0
    history_bytes: int = 0
    file_bytes: int = 0


class Sample(msgspec.Struct, tag="sample"):
    """The current resource usage by node, and the operations that ended since the previous sample.

    latencies_ms: the latency of each successful operation, by kind.
    errors: the transient errors of the other operations.
    load_average: the machine's one-minute load average.
    stored: what clients have stored so far, in a run at real size.
    """

    at_s: float
    processes: dict[str, Usage]
    disk_bytes: dict[str, int]
    latencies_ms: dict[str, list[float]]
    errors: list[str]
    load_average: float
    stored: StoredBytes | None = None


class InjectedFault(msgspec.Struct, tag="fault"):
    """A fault from which the cluster has recovered."""

    at_s: float
    what: str


class FinalRecord(msgspec.Struct, tag="ending"):
    """The number of acknowledged messages that were verified at the end, or the failure that ended the run."""

    verified: int = 0
    failure: str = ""


Record = Plan | Sample | InjectedFault | FinalRecord


def append(path: Path, record: Record) -> None:
    """Append a record to a file."""
    with path.open("ab") as file:
        file.write(msgspec.json.encode(record) + b"\n")


def load(path: Path) -> list[Record]:
    """Read a file's records, ignoring an incomplete last line. Raises WrongUsage."""
    decoder = msgspec.json.Decoder(Record)
    try:
        records: list[Record] = [decoder.decode(line) for line in path.read_bytes().split(b"\n")[:-1]]
    except (OSError, ValueError, msgspec.DecodeError) as error:
        raise WrongUsage(f"cannot read the samples in {path}: {error}") from None
    if not records or not isinstance(records[0], Plan):
        raise WrongUsage(f"{path} does not start with the plan of a soak test")
    return records
