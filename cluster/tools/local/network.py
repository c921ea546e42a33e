"""The network between the servers of a local cluster, as data: its regions, the relay's ports, and the cuts.

A server behind the relay keeps the ports that the cluster knows. The relay listens on those, and the server on two others. The
relay can therefore come and go without any change to the cluster's membership or the nodes' configuration files.

Invariant: either all running servers are behind the relay, or none is.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from cluster.foundation.durable_files import replace_file

NETWORK_FILE: Final = "network.json"


@dataclass(frozen=True, slots=True)
class RelayedServer:
    """The ports on which a server behind the relay listens, and its region, which is empty in a cluster without regions."""

    peer_port: int
    gossip_port: int
    region: str = ""

    def flags(self, advertised_peer_port: int, advertised_gossip_port: int) -> list[str]:
        """Return the options of `moot node start` that put the server there."""
        return [
            f"--peer-port={self.peer_port}",
            f"--gossip-port={self.gossip_port}",
            f"--advertise-peer-port={advertised_peer_port}",
            f"--advertise-gossip-port={advertised_gossip_port}",
            *([f"--labels=region={self.region}"] if self.region else []),
        ]


@dataclass(slots=True)
class LocalNetwork:
    """The contents of network.json. Without that file, the servers connect directly.

    regions: the value of `--regions`, or "".
    relayed: the servers behind the relay, by name.
    cuts: for each node or region that is cut off, the names of its servers.
    """

    regions: str = ""
    relayed: dict[str, RelayedServer] = field(default_factory=dict)
    cuts: dict[str, list[str]] = field(default_factory=dict)

    @classmethod
    def load(cls, folder: Path) -> LocalNetwork:
        """Read the file in a cluster's directory. Raises msgspec.DecodeError."""
        try:
            return msgspec.json.decode((folder / NETWORK_FILE).read_bytes(), type=cls)
        except FileNotFoundError:
            return cls()

    def save(self, folder: Path) -> None:
        if self == LocalNetwork():
            (folder / NETWORK_FILE).unlink(missing_ok=True)
        else:
            replace_file(folder / NETWORK_FILE, msgspec.json.format(msgspec.json.encode(self)) + b"\n")

    def cuts_of(self, server: str) -> list[str]:
        """Return the cuts that include a server. Two servers can communicate if theirs are equal."""
        return [name for name, inside in self.cuts.items() if server in inside]
