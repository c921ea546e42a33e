"""Decides which processes a machine runs, and derives their settings from the machine's. This module performs no I/O.

A process's number determines its name, ports and data directory. For a machine `a` with the default ports:

    number   name   directory   shared client port   own client port   peer port   gossip port
    1        a      process-1   7400                 7410              7401        7402
    2        a.2    process-2   7400                 7420              7411        7412

Invariant: every process that has a data directory runs.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final

from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import PROCESSES_MAX, NodeConfig, is_wildcard
from cluster.foundation.http2.addresses import address_text, split_or_empty
from cluster.foundation.suggestions import moot
from cluster.node.membership.data_directory import PROCESS_PREFIX

PORT_STEP: Final = 10
CORE_SHARE: Final = 3 / 4
"""The share of the cores that `auto` gives to nodes. The kernel's networking and RocksDB's threads need the rest."""


def lay_out(machine: NodeConfig, cores: float, present: Collection[int], used: Collection[int]) -> dict[int, NodeConfig]:
    """Return the settings of each process, in order of their numbers. Raises ConfigurationInvalid.

    present: the processes that have a data directory.
    used: the processes that have ever been members. No new process gets their numbers, because a node's name is never reused.
    """
    if is_wildcard(machine.advertised_host):
        raise ConfigurationInvalid(
            f"the processes cannot dial each other at {machine.host}: set `advertise` to the address of this machine",
            field="advertise",
        )
    if machine.shared_client_port:
        raise ConfigurationInvalid("the processes share client_port; remove shared_client_port", field="shared_client_port")
    count = _count(machine, cores, present)
    unused = (number for number in itertools.count(1) if number not in present and number not in used)
    numbers = sorted([*present, *itertools.islice(unused, count - len(present))])
    processes = {number: _derive(machine, number, count) for number in numbers}
    _check_ports(machine, processes.values())
    return processes


def name_of(machine: NodeConfig, number: int) -> str:
    """Return a process's node name. The first has the machine's, so that it matches `initial_nodes`."""
    return machine.node_id if number == 1 else f"{machine.node_id}.{number}"


def joining(process: NodeConfig, members: Iterable[NodeConfig], secrets_file: str) -> NodeConfig:
    """Return the settings with which a new process joins the cluster of the machine's other processes, and no other cluster."""
    join = tuple(map(_peer_address, members))
    return replace(process, init="off", initial_nodes=(), join=join, invitation="", secrets_file=secrets_file)


def resuming(process: NodeConfig, members: Iterable[NodeConfig]) -> NodeConfig:
    """Return the settings with which a member restarts, and finds the others even if all addresses have changed."""
    join = (*map(_peer_address, members), *process.join)
    is_listed = any(each.node_id == process.node_id for each in process.initial_nodes)  # the others may have to finish a join
    return replace(process, init="off", initial_nodes=process.initial_nodes if is_listed else (), join=join, invitation="")


def _peer_address(process: NodeConfig) -> str:
    return address_text(process.advertised_host, process.advertised_peer_port)


def _count(machine: NodeConfig, cores: float, present: Collection[int]) -> int:
    if machine.processes == "auto":
        return max(1, len(present), min(int(cores * CORE_SHARE), PROCESSES_MAX))
    if int(machine.processes) < len(present):
        last = max(present)
        raise ConfigurationInvalid(
            f"{machine.data_dir} holds the data of {len(present)} processes, so start at least that many; to remove one, run "
            f"`{moot('node decommission', name_of(machine, last))}`, and then delete {_directory(machine, last)}",
            field="processes",
        )
    return int(machine.processes)


def _directory(machine: NodeConfig, number: int) -> str:
    return str(Path(machine.data_dir, f"{PROCESS_PREFIX}{number}"))


def _derive(machine: NodeConfig, number: int, count: int) -> NodeConfig:
    def shift_port(port: int) -> int:
        return port + PORT_STEP * (number - 1) if port else 0

    public_host, public_port = split_or_empty(machine.advertise_clients)
    try:
        return replace(
            machine,
            node_id=name_of(machine, number),
            data_dir=_directory(machine, number),
            processes=str(count),
            labels={"host": machine.node_id, **machine.labels},
            shared_client_port=machine.client_port,
            client_port=shift_port(machine.client_port) + PORT_STEP,
            peer_port=shift_port(machine.peer_port),
            gossip_port=shift_port(machine.gossip_port),
            http_port=shift_port(machine.http_port),
            metrics_port=shift_port(machine.metrics_port),
            advertise=machine.advertised_host,
            advertise_peer_port=shift_port(machine.advertise_peer_port),
            advertise_gossip_port=shift_port(machine.advertise_gossip_port),
            advertise_clients=address_text(public_host, shift_port(public_port) + PORT_STEP) if public_host else "",
        )
    except ConfigurationInvalid as error:
        raise ConfigurationInvalid(
            f"cannot derive the settings of process {number}: {error.message}", field="processes"
        ) from None


def _check_ports(machine: NodeConfig, processes: Iterable[NodeConfig]) -> None:
    uses = Counter([machine.client_port])
    for each in processes:
        uses.update(filter(None, (each.client_port, each.peer_port, each.gossip_port, each.http_port, each.metrics_port)))
    [(port, count)] = uses.most_common(1)
    if count > 1:
        raise ConfigurationInvalid(
            f"two processes would use port {port}, because each adds {PORT_STEP} to the ports of the previous one; configure "
            "ports that end in different digits",
            field="processes",
        )
