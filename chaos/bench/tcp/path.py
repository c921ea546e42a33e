"""A network path for real TCP, made of a TUN device. It runs as a process in the benchmark's network namespace.

A packet to FAR_HOST comes back from that address after half a round trip. Swapping the addresses changes no checksum. Each line
on the standard input names a process and a rate, and gives that process a thin link with one drop-tail queue per direction.
"""

from __future__ import annotations

import contextlib
import fcntl
import heapq
import itertools
import os
import select
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

import psutil

FAR_HOST: Final = "127.9.0.2"
QUEUE_S: Final = 1.0
"""The size of a thin link's queue. Consumer routers and VPN gateways buffer that much."""
DEVICE: Final = "far0"
_TUNSETIFF: Final = 0x400454CA
_TUN_WITHOUT_HEADER: Final = 0x1001
_TCP_HEADER: Final = struct.Struct("!HH9xB")
"""The source port, the destination port and the flags."""
_SYN: Final = 2
_COMMANDS: Final = (
    "link set lo up",
    "address del 127.0.0.1/8 dev lo",
    "address add 127.0.0.1/32 dev lo",
    f"link set {DEVICE} up txqueuelen 20000",
    f"route add {FAR_HOST}/32 dev {DEVICE} src 127.0.0.1",
)


class ThinLink:
    """The link of one process."""

    def __init__(self, pid: int, bytes_per_s: int) -> None:
        self._process = psutil.Process(pid)
        self._bytes_per_s = bytes_per_s
        self._ports = self._list_ports()
        self._free_s = [0.0, 0.0]
        """When the queues from and to the process will be empty."""

    def pass_on(self, packet: bytes, now_s: float) -> float | None:
        """Return when a TCP packet leaves the link, or None if it is dropped."""
        *ports, flags = _TCP_HEADER.unpack_from(packet, 4 * (packet[0] & 15))
        if flags == _SYN:
            self._ports = self._list_ports()
        for way, port in enumerate(ports):
            if port in self._ports:
                if self._free_s[way] > now_s + QUEUE_S:
                    return None
                self._free_s[way] = max(self._free_s[way], now_s) + len(packet) / self._bytes_per_s
                return self._free_s[way]
        return now_s

    def _list_ports(self) -> set[int]:
        return {each.laddr.port for each in self._process.net_connections("tcp4")}


def open_device() -> int:
    """Create the device and the route to it."""
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH", DEVICE.encode(), _TUN_WITHOUT_HEADER))
    Path(f"/proc/sys/net/ipv4/conf/{DEVICE}/route_localnet").write_text("1")
    for command in _COMMANDS:
        subprocess.run(["ip", *command.split()], check=True)
    return device


def forward(device: int, delay_s: float) -> None:
    """Forward packets until the standard input ends."""
    waiting: list[tuple[float, int, bytes]] = []
    order = itertools.count()
    thin = None
    while True:
        timeout_s = max(0.0, waiting[0][0] - time.monotonic()) if waiting else None
        if sys.stdin in select.select([device, sys.stdin], [], [], timeout_s)[0]:
            if not (line := sys.stdin.readline()):
                return
            thin = ThinLink(*map(int, line.split()))

        now_s = time.monotonic()
        for packet in _read_packets(device):
            leaves_s = thin.pass_on(packet, now_s) if thin is not None and packet[9] == socket.IPPROTO_TCP else now_s
            if leaves_s is not None:
                swapped = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
                heapq.heappush(waiting, (leaves_s + delay_s, next(order), swapped))
        while waiting and waiting[0][0] <= now_s:
            os.write(device, heapq.heappop(waiting)[2])


def _read_packets(device: int) -> list[bytes]:
    packets = []
    with contextlib.suppress(BlockingIOError):
        for _ in range(500):
            packet = os.read(device, 65536)
            if packet[0] >> 4 == 4:
                packets.append(packet)
    return packets


def is_new_namespace() -> bool:
    """Whether this process is in a network namespace that nothing has configured yet."""
    return not any(each.isup for each in psutil.net_if_stats().values())


if __name__ == "__main__":
    if not is_new_namespace():
        sys.exit("this would reconfigure a network that is in use; run python -m chaos.bench.tcp")
    opened = open_device()
    print("ready", flush=True)
    forward(opened, float(sys.argv[1]) / 2000)
