"""`moot node start`: runs one node in the foreground, as containers and service managers do."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import shutil
import signal
import sys
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Final, NoReturn

import typer
import uvloop

from cluster import logs
from cluster.cli.config import ConfigurationFile, with_settings
from cluster.cli.output import CommandFailed, Exit, WrongUsage, err, failure_of, report, without_json
from cluster.config import NodeConfig, load
from cluster.errors import ClusterError, OperatorError, Overloaded, StorageError, StorageFull, Unavailable
from cluster.logs import log_event
from cluster.node.disk_space import reserve_bytes
from cluster.node.membership.cluster_file import CLUSTER_FILE
from cluster.own_folders import ONLY_OWNER
from cluster.storage.rocks import FULL, MIB

DISK_ERRORS: Final = (*FULL, errno.EIO)
"""An error of a write names no file."""
READ_INVITATION: Final = "_MOOT_READ_INVITATION"
"""The environment variable with what stdin had, for a process that begins again."""
ROOM_LOOK_S: Final = 1.0
ROOM_BYTES_MIN: Final = 16 * MIB
_log = logging.getLogger(__name__)


@without_json
@with_settings
def start(
    config: ConfigurationFile = None,
    join: Annotated[
        list[str] | None,
        typer.Option(
            "--join",
            help="Join a running cluster: HOST:PEER_PORT of any of its nodes; repeat it to name several.",
            metavar="HOST:PEER_PORT",
        ),
    ] = None,
    init: Annotated[bool, typer.Option("--init", help="Start a new cluster with only this node.")] = False,
    secure: Annotated[
        bool, typer.Option("--secure", help="With --init: make the cluster secure also if only this machine reaches it.")
    ] = False,
    invitation: Annotated[
        str | None,
        typer.Option(
            "--invitation",
            help="With --join: what `moot node invite` printed, or a file that has it; - reads it from stdin.",
            metavar="-|FILE",
        ),
    ] = None,
    tied: Annotated[
        bool,
        typer.Option(
            "--until-stdin-closes", help="Stop when stdin ends, that is, when the process that started the node ends."
        ),
    ] = False,
    *,
    flags: dict[str, Any],
) -> None:
    """Run one node until it is told to stop (SIGTERM, SIGINT).

    At the first start, with an empty data directory, name the cluster of the node in exactly one of these ways:

    - --join: join a running cluster. The node asks the named nodes until one answers. It starts without replicas and gets some
      when the cluster moves them. A secure cluster wants an --invitation, or the same secrets_file.
    - initial_nodes in moot.toml, the same list on all nodes: start a new cluster of these nodes.
    - --init: start a new cluster with only this node. If other machines can reach it, the cluster is secure.

    Later starts need none of them, because the data directory stores the cluster and its nodes. The address of a node may
    change between two starts. A node whose data directory was emptied is a new node and needs a new name.

    Settings come from flags, then from environment variables MOOT_*, then from the file. Logs go to stderr. A node that is told
    to stop first transfers its leaderships, for at most 2 s.

    A node whose disk has no room at all waits, and begins again by itself when there is some.

    Exit codes: 0 it was told to stop. 2 the configuration is wrong, nothing was opened. 3 an address is taken. 6 it cannot
    continue and a person must look at it; its disk was not changed. Reasons are: a failed fsync, a damaged or lost log, a
    directory of another cluster, a name that another directory has, a removed node, a wrong clock, an invitation that is not
    valid. 86, 87: the test hook or the watchdog ended it while a command ran.

    Example: moot node start --config n4.toml --join 10.0.0.1:7401 --join 10.0.0.2:7401
    """
    if secure and not init:
        raise WrongUsage("--secure belongs to --init; with initial_nodes, all nodes get the same secrets_file")
    begins = ("secure" if secure else "on") if init else None
    flags |= {"join": ",".join(join) if join else None, "init": begins, "invitation": invitation}
    configuration = _with_invitation(load(config, os.environ, flags))
    os.umask(ONLY_OWNER)  # for the files of RocksDB, and the archive if it is a folder
    logs.begin(sys.stderr, node=configuration.node_id, level=configuration.log_level, form=configuration.log_format)
    try:
        uvloop.run(_serve(configuration, tied))
    except (OSError, Unavailable) as error:
        if isinstance(error, OSError) and (error.filename is not None or error.errno in DISK_ERRORS):
            raise CommandFailed(
                f"{configuration.node_id} cannot start: {error.strerror}: {error.filename or configuration.data_dir}",
                state="nothing changed",
                next_step="give the node a data_dir that the user who runs it can read and write",
                code=Exit.OPERATOR,
                reason="PERMISSION_DENIED" if isinstance(error, PermissionError) else StorageError.reason,
            ) from None
        raise CommandFailed(
            f"{configuration.node_id} cannot start: {error}",
            state="its directory is as it was",
            next_step="free the address or configure another one",
            code=Exit.UNREACHABLE,
            reason="ADDRESS_TAKEN",
        ) from None


def _with_invitation(configuration: NodeConfig) -> NodeConfig:
    """Read the invitation from stdin if the configuration says so. Later starts do not need it, and do not wait for it."""
    if configuration.invitation != "-":
        return configuration
    if (Path(configuration.data_dir) / CLUSTER_FILE).exists():
        return replace(configuration, invitation="")
    from cluster.security.invitation import Invitation

    line = os.environ.pop(READ_INVITATION, "")
    if not line:
        if sys.stdin.isatty():
            err.print("Paste what `moot node invite` printed, and press Enter:")
        line = sys.stdin.readline()
    return replace(configuration, invitation=Invitation.parse(line).text)


async def _serve(configuration: NodeConfig, tied: bool) -> None:
    from cluster.node.node import Node

    node = Node(configuration)
    told = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, told.set)
    if tied:
        loop.add_reader(sys.stdin.fileno(), _end_of_stdin, loop, told)
    started, stopped = asyncio.ensure_future(node.start()), asyncio.ensure_future(told.wait())
    await asyncio.wait((started, stopped), return_when=asyncio.FIRST_COMPLETED)
    if not started.done():  # it still waits for a cluster to join
        started.cancel()
        await asyncio.wait((started,))
        if started.cancelled():
            return
    try:
        await started
    except (StorageFull, OSError) as error:
        if not _is_full(error):
            raise
        _log.error(
            "the disk is full, and this node begins again when it has room: %(why)s",
            log_event("start_waits_for_disk", why=error),
        )
        if await _has_room(configuration, told):
            _begin_again(configuration.invitation)
        return
    ended = asyncio.ensure_future(node.wait())
    await asyncio.wait((ended, stopped), return_when=asyncio.FIRST_COMPLETED)
    if ended.done():
        await asyncio.sleep(0)  # a signal that came at the same time is handled now
        _end(configuration.node_id, ended, told=told.is_set())
    await node.stop()
    await ended


def _is_full(error: BaseException) -> bool:
    return isinstance(error, StorageFull) or (isinstance(error, OSError) and error.errno in FULL)


async def _has_room(configuration: NodeConfig, told: asyncio.Event) -> bool:
    """Wait until the disk has room to start, which is as much as the reserve. False if the node was told to stop."""
    least = max(reserve_bytes(configuration.disk_free_bytes_min), ROOM_BYTES_MIN)
    while True:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(told.wait(), ROOM_LOOK_S)
            return False
        if shutil.disk_usage(configuration.data_dir).free >= least:
            return True


def _begin_again(invitation: str = "") -> NoReturn:
    """Replace this process by a new one with the same id, settings and stdin, which finds out what is on the disk.

    invitation: may have come from stdin, which does not have it twice.
    """
    if invitation:
        os.environ[READ_INVITATION] = invitation
    logging.shutdown()
    for name in os.listdir("/dev/fd"):
        if int(name) > 2:
            with contextlib.suppress(OSError):  # the one that listed them is closed
                os.set_inheritable(int(name), False)
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


def _end(node_id: str, ended: asyncio.Future[None], *, told: bool = False) -> NoReturn:
    """Print the error that ended the node, and end the process at once, as kill -9 does. The disk stays as it is.

    The usual exit of Python frees objects that threads of gRPC and RocksDB still use. It sometimes crashed, and then the exit
    code did not tell operators the reason.

    If the disk was only full or slow, the node begins again instead, unless it was told to stop.
    """
    error = ended.exception()
    assert error is not None, "the node ended by itself"
    if _is_full(error) or isinstance(error, Overloaded):
        if told:
            logging.shutdown()
            os._exit(Exit.DONE)
        _begin_again()
    if isinstance(error, OperatorError):
        failed = failure_of(error)
    else:
        failed = CommandFailed(
            f"{node_id} cannot go on: {error}",
            state="everything acknowledged is on the other nodes",
            next_step="read the log above",
            code=Exit.OPERATOR,
            reason=error.reason if isinstance(error, ClusterError) else type(error).__name__,
        )
    report(failed, as_json=False)
    logging.shutdown()
    sys.stderr.flush()
    os._exit(failed.code)


def _end_of_stdin(loop: asyncio.AbstractEventLoop, told: asyncio.Event) -> None:
    if not os.read(sys.stdin.fileno(), 4096):
        loop.remove_reader(sys.stdin.fileno())
        told.set()
