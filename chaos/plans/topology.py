"""The regions of a cluster and the links between them, as data."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, replace
from string import ascii_lowercase

from cluster.errors import ConfigurationInvalid
from cluster.ids import name_of

ROUND_TRIP_MS_MAX = 10_000.0
"""No network is slower, so a larger number is a mistake."""
_BYTES = {"": 1, "B": 1, "KB": 10**3, "MB": 10**6, "GB": 10**9, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}
_RATE = re.compile(r"(\d+(?:\.\d+)?) ?([A-Za-z]*)(?:/s)?")
_PAIRS = ({0, 1}, {1, 2}, {0, 2})
"""The regions that each of three round trips connects: A and B, B and C, A and C."""


@dataclass(frozen=True, slots=True)
class Topology:
    """The distances between the nodes of a cluster.

    round_trips_ms: three numbers for three regions, to which the nodes are assigned in turn. With one number, each node is
    in a region of its own, and all are that far apart.
    bytes_per_s: the bandwidth from a node to a node in another region, or None if it is unlimited.
    """

    round_trips_ms: tuple[float, ...]
    bytes_per_s: int | None = None

    @classmethod
    def parse(cls, regions: str, bandwidth: str | None = None) -> Topology:
        """Parse the values of `--regions` and `--bandwidth`. Raises ConfigurationInvalid."""
        return cls(_round_trips_ms(regions), _bytes_per_s(bandwidth) if bandwidth is not None else None)

    @property
    def farthest_ms(self) -> float:
        """The longest round trip."""
        return max(self.round_trips_ms)

    @property
    def options(self) -> str:
        """The command-line options that select this topology."""
        regions = "--regions " + ",".join(f"{ms:g}" for ms in self.round_trips_ms)
        return regions if self.bytes_per_s is None else f"{regions} --bandwidth {self.bytes_per_s}"

    def region_of(self, node: str | int) -> int:
        """The region of a node, given its name or number. `n1`, `r1` and names without a number are in region 0."""
        digits = re.search(r"\d+$", name_of(str(node)))
        index = int(digits.group()) - 1 if digits else 0
        return index if len(self.round_trips_ms) == 1 else index % len(_PAIRS)

    def region_label(self, node: str | int) -> str:
        """The name of a node's region: a to z, then aa, bb and so on."""
        rounds, letter = divmod(self.region_of(node), len(ascii_lowercase))
        return ascii_lowercase[letter] * (rounds + 1)

    def round_trip_ms(self, one: str | int, other: str | int) -> float:
        """The round trip between two nodes. It is 0 within a region."""
        regions = {self.region_of(one), self.region_of(other)}
        if len(regions) == 1:
            return 0.0
        return self.round_trips_ms[0 if len(self.round_trips_ms) == 1 else _PAIRS.index(regions)]

    def scaled(self, factor: float) -> Topology:
        """The same topology with all round trips multiplied by `factor`."""
        return replace(self, round_trips_ms=tuple(ms * factor for ms in self.round_trips_ms))


def _round_trips_ms(regions: str) -> tuple[float, ...]:
    parts = regions.split(",")
    if len(parts) not in (1, len(_PAIRS)):
        raise ConfigurationInvalid(
            f"--regions has {len(parts)} numbers: give one round trip in ms for all nodes, or those of A-B, B-C and A-C, "
            "as in 30,70,140",
            field="regions",
        )
    return tuple(map(_milliseconds, parts))


def _milliseconds(text: str) -> float:
    try:
        ms = float(text)
    except ValueError:
        ms = math.nan
    if not 0 < ms <= ROUND_TRIP_MS_MAX:
        raise ConfigurationInvalid(
            f"--regions: {text!r} is not a round trip: give milliseconds above 0 and at most {ROUND_TRIP_MS_MAX:g}, "
            "as in 30,70,140",
            field="regions",
        )
    return ms


def _bytes_per_s(bandwidth: str) -> int:
    match = _RATE.fullmatch(bandwidth.strip())
    rate = float(match[1]) * _BYTES.get(match[2], 0) if match else 0
    if not 1 <= rate < math.inf:
        raise ConfigurationInvalid(
            f"--bandwidth: {bandwidth!r} is not a rate: give bytes per second above 0, as in 300KB or 10MiB", field="bandwidth"
        )
    return round(rate)
