"""A local etcd cluster, the baseline of several benchmarks, and the messages of its gRPC API.

Requires Debian's etcd-server. The members use the default settings, except for addresses and directories.
etcd 3.4 cannot disable fsync.
"""

from __future__ import annotations

import os
import re
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import grpc

from chaos.bench import h2load
from chaos.bench.measuring import RunFailed
from cluster.router.grpc.events import varint
from cluster.tools.local.ports import choose_ports

PUT = "etcdserverpb.KV/Put"
RANGE = "etcdserverpb.KV/Range"
WATCH = "etcdserverpb.Watch/Watch"
STATUS = "etcdserverpb.Maintenance/Status"
MOVE_LEADER = "etcdserverpb.Maintenance/MoveLeader"
HEALTHY_WITHIN_S = 30
CALL_TIMEOUT_S = 5


class EtcdFailed(RunFailed):
    """An error for an etcd cluster that did not become healthy."""


def encode_field(field: int, value: bytes) -> bytes:
    """A length-delimited protobuf field."""
    return varint(field << 3 | 2) + varint(len(value)) + value


def encode_put(key: bytes, value: bytes) -> bytes:
    """etcdserverpb.PutRequest: key = 1, value = 2."""
    return encode_field(1, key) + encode_field(2, value)


def encode_range(key: bytes) -> bytes:
    """etcdserverpb.RangeRequest of one key, linearizable: key = 1."""
    return encode_field(1, key)


def encode_id(member_id: int) -> bytes:
    """etcdserverpb.MoveLeaderRequest: targetID = 1."""
    return b"\x08" + varint(member_id)


def decode(message: bytes) -> dict[int, list[int | bytes]]:
    """The fields of a protobuf message by number: integers of varint fields, bytes of length-delimited fields.

    Raises ValueError for other types of fields, and if the message is incomplete.
    """
    fields: dict[int, list[int | bytes]] = {}
    at = 0

    def read_varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            if at >= len(message):
                raise ValueError("protobuf message ends inside a number")
            byte = message[at]
            at += 1
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    while at < len(message):
        number, wire_type = divmod(read_varint(), 8)
        if wire_type == 0:
            fields.setdefault(number, []).append(read_varint())
        elif wire_type == 2:
            size = read_varint()
            if at + size > len(message):
                raise ValueError("protobuf message ends inside a field")
            fields.setdefault(number, []).append(message[at : at + size])
            at += size
        else:
            raise ValueError(f"protobuf wire type {wire_type} is not used by the messages read here")
    return fields


def number(fields: dict[int, list[int | bytes]], field: int) -> int:
    """The value of an integer field; 0 if it is absent."""
    value = fields.get(field, [0])[-1]
    assert isinstance(value, int)
    return value


def message(fields: dict[int, list[int | bytes]], field: int) -> dict[int, list[int | bytes]]:
    """The fields of a nested message; none if it is absent."""
    value = fields.get(field, [b""])[-1]
    assert isinstance(value, bytes)
    return decode(value)


def _call(address: str, method: str, request: bytes) -> dict[int, list[int | bytes]]:
    with grpc.insecure_channel(address) as channel:
        unary = channel.unary_unary(f"/{method}", request_serializer=bytes, response_deserializer=bytes)
        return decode(unary(request, timeout=CALL_TIMEOUT_S, wait_for_ready=True))


def revision_at(address: str) -> int:
    """The store's revision, which rises with every put of any key. RangeResponse: header = 1 (revision = 3)."""
    return number(message(_call(address, RANGE, encode_range(b"health")), 1), 3)


@dataclass(frozen=True, slots=True)
class Member:
    """One member process of the local etcd cluster."""

    name: str
    client_port: int
    process: subprocess.Popen[bytes]

    @property
    def address(self) -> str:
        """The address for clients."""
        return f"127.0.0.1:{self.client_port}"

    def call(self, method: str, request: bytes) -> dict[int, list[int | bytes]]:
        """One unary call with raw bytes. Raises grpc.RpcError."""
        return _call(self.address, method, request)

    def is_leader(self) -> bool:
        """StatusResponse: header = 1 (member_id = 2), leader = 4."""
        status = self.call(STATUS, b"")
        return number(status, 4) != 0 and number(status, 4) == number(message(status, 1), 2)

    def member_id(self) -> int:
        """StatusResponse: header = 1 (member_id = 2)."""
        return number(message(self.call(STATUS, b""), 1), 2)

    def state(self) -> tuple[int, int]:
        """Return the leader's ID (0 if unknown) and the last log index. StatusResponse: leader = 4, raftIndex = 5."""
        status = self.call(STATUS, b"")
        return number(status, 4), number(status, 5)

    def versions(self, key: bytes) -> int:
        """How often a key was put, by a linearizable read. RangeResponse: kvs = 2; KeyValue: version = 4."""
        return number(message(self.call(RANGE, encode_range(key)), 2), 4)

    def revision(self) -> int:
        """The store's revision, by a linearizable read."""
        return revision_at(self.address)


def command_of(
    program: str,
    folder: Path,
    ports: Sequence[Sequence[int]],
    place: int,
    advertised: Sequence[int] = (),
    host: str = "127.0.0.1",
) -> list[str]:
    """Return the command line of member number `place`. `ports` holds each member's client and peer port.

    advertised: the ports at which the members reach each other, if those are not their peer ports.
    host: the address at which they reach each other.
    """
    client, peer = (f"http://127.0.0.1:{port}" for port in ports[place])
    urls = [f"http://{host}:{port}" for port in advertised or [port for _, port in ports]]
    initial = ",".join(f"etcd{each}={url}" for each, url in enumerate(urls))
    return [
        program,
        f"--name=etcd{place}",
        f"--data-dir={folder}/etcd{place}",
        f"--listen-client-urls={client}",
        f"--advertise-client-urls={client}",
        f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={urls[place]}",
        f"--initial-cluster={initial}",
        "--initial-cluster-token=bench",
    ]


class EtcdCluster:
    """A local etcd cluster of `size` members. Entering starts it and waits until it is healthy; leaving kills it."""

    def __init__(
        self, folder: Path, *, size: int = 3, advertised_peer_ports: Sequence[int] = (), advertised_host: str = "127.0.0.1"
    ) -> None:
        """Prepare a cluster in the existing directory `folder`.

        With `advertised_peer_ports` or `advertised_host`, the members reach each other there, which the caller must relay.

        Raises ToolMissing if etcd is not installed.
        """
        self._program = h2load.require("etcd", "etcd-server")
        self._folder = folder
        self._size = size
        self.members: list[Member] = []
        self._advertised = advertised_peer_ports
        self._host = advertised_host
        self.ports = choose_ports(size, 2)
        """The client port and the peer port of each member."""

    def __enter__(self) -> EtcdCluster:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    @property
    def pids(self) -> dict[str, int]:
        """The process ID of each member."""
        return {member.name: member.process.pid for member in self.members}

    def version(self) -> str:
        """The version of etcd."""
        text = subprocess.run([self._program, "--version"], capture_output=True, text=True, check=True, timeout=10).stdout
        found = re.search(r"etcd Version: (\S+)", text)
        return found[1] if found else "unknown"

    def start(self) -> None:
        """Start all members, and wait until there is a leader and a put succeeds. If not, stop them and raise EtcdFailed."""
        try:
            for place in range(self._size):
                self.members.append(self._spawn(place))
            self._wait_healthy()
        except BaseException:
            self.stop()
            raise

    def restart(self, place: int) -> None:
        """Restart a member whose process has exited. It keeps its data."""
        assert self.members[place].process.poll() is not None, "it still runs"
        self.members[place] = self._spawn(place)

    def _spawn(self, place: int) -> Member:
        name = f"etcd{place}"
        command = command_of(self._program, self._folder, self.ports, place, self._advertised, self._host)
        # The environment can have settings for another etcd on this machine.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ETCD")}
        with (self._folder / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT, env=environment, start_new_session=True)
        return Member(name, self.ports[place][0], process)

    def _wait_healthy(self) -> None:
        deadline = time.monotonic() + HEALTHY_WITHIN_S
        while time.monotonic() < deadline:
            for member in self.members:
                if member.process.poll() is not None:
                    log = (self._folder / f"{member.name}.log").read_text(errors="replace")
                    raise EtcdFailed(f"{member.name} exited with {member.process.returncode}: {log[-500:]}")
            try:
                self.leader().call(PUT, encode_put(b"health", b"x"))
            except (grpc.RpcError, EtcdFailed):
                time.sleep(0.1)
            else:
                return
        raise EtcdFailed(f"no healthy leader within {HEALTHY_WITHIN_S} s; logs are in {self._folder}")

    def leader(self) -> Member:
        """Return the member that reports itself as the leader. Raises EtcdFailed if there is none."""
        for member in self.members:
            if member.is_leader():
                return member
        raise EtcdFailed("no member leads")

    def stop(self) -> None:
        """Kill all members, and wait until they have ended. A clean shutdown would take seconds, and the data is not needed."""
        for member in self.members:
            member.process.kill()
        for member in self.members:
            member.process.wait()
        self.members.clear()
