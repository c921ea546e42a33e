"""`moot play`: a multi-user browser demo with a button that kills the leader. The implementation is in chaos/play/."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import socket
import sys
import tempfile
import webbrowser
from pathlib import Path
from typing import Annotated, Final

import psutil
import typer
from rich.text import Text

from cluster.cli.cluster_calls import run
from cluster.cli.output import cannot_listen, command, note, out, print_line, say, wants_json
from cluster.foundation.command_errors import CommandFailed, WrongUsage
from cluster.foundation.http2.listening import disable_nagle
from cluster.foundation.python_support import require_supported_python
from cluster.tools.local.ports import HOST

PORT: Final = 7470
BACKLOG: Final = 64
VIRTUAL: Final = ("docker", "br-", "veth", "virbr", "vmnet", "utun", "tun", "tap")
"""The name prefixes of virtual network interfaces, which other devices cannot reach."""


@command
def play(
    port: Annotated[int, typer.Option("--port", help="Port of the page; 0 for any free port.", min=0, max=65535)] = PORT,
    lan: Annotated[bool, typer.Option("--lan", help="Admit browsers on the local network that have the access code.")] = False,
    browser: Annotated[bool, typer.Option("--browser/--no-browser", help="Open the page in a local browser.")] = True,
) -> None:
    """Run a multi-user browser demo (chat, editor, cards) in which you can kill the leader.

    The command starts three nodes and serves a page. A button on the page kills the node that leads all of the demo's
    documents. Another node takes over, users continue working, and the killed node restarts automatically. Open the page in
    several windows to act as several players.

    By default, the page is reachable only from this machine. With --lan, devices on the same network can open the page (but not
    reach the nodes) if they have the access code at the end of its URL. Traffic is not encrypted, so do not enter anything
    confidential. All data is deleted on exit (Ctrl-C).

    Exit codes: 0 normal exit. 1 the nodes failed to start or restart. 2 the port is in use, or there is no network.

    Example: moot play; moot play --lan
    """
    require_supported_python()
    hosts = [HOST, *(_addresses() if lan else [])]
    if lan and len(hosts) == 1:
        raise WrongUsage("this machine is not on a local network", state="nothing was started", next_step="omit --lan")
    with contextlib.ExitStack() as sockets:
        listening = []
        for host in hosts:
            listening.append(sockets.enter_context(_listen(host, port)))
            port = listening[0].getsockname()[1]

        def ready(code: str) -> None:
            urls = [f"http://{host}:{port}/#{code}" for host in hosts]
            if wants_json():
                print_line({"urls": urls})
                return
            say(Text.assemble("\nplay at        ", (urls[0], "bold")), hint="Ctrl-C ends it")
            for url in urls[1:]:
                say(Text.assemble("for friends    ", (url, "bold")))
            if browser and _has_screen():
                webbrowser.open(urls[0])

        note("starting three nodes ...")
        from chaos.live.processes import NotReached
        from chaos.play.run import run_play

        with tempfile.TemporaryDirectory(prefix="moot-play-") as folder, contextlib.suppress(KeyboardInterrupt):
            try:
                run(run_play(Path(folder), listening, [*hosts, "localhost"], ready))
            except NotReached as error:
                raise CommandFailed(str(error), state="all nodes are stopped", reason="NOT_RECOVERED") from None


def _listen(host: str, port: int) -> socket.socket:
    try:
        return disable_nagle(socket.create_server((host, port), backlog=BACKLOG))
    except OSError as error:
        raise cannot_listen(host, port, error) from None


def _addresses() -> list[str]:
    """Return this machine's addresses on private networks."""
    running = {name for name, status in psutil.net_if_stats().items() if status.isup and not name.startswith(VIRTUAL)}
    found = [
        each.address
        for name, addresses in psutil.net_if_addrs().items()
        for each in addresses
        if name in running and each.family == socket.AF_INET
    ]
    return [each for each in found if (ip := ipaddress.ip_address(each)).is_private and not ip.is_loopback | ip.is_link_local]


def _has_screen() -> bool:
    """Whether a graphical browser can be opened. Otherwise Python would start a text browser that takes over the terminal."""
    return out.is_terminal and (
        sys.platform == "darwin" or bool(os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"))
    )
