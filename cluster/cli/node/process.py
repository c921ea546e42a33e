"""The process of a node or supervisor: its event loop, signals, restarts after a full disk, and exit codes."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import shutil
import signal
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final, NoReturn

import typer
import uvloop

from cluster.cli.output import err, failure_of, report
from cluster.cli.standard_streams import outlive_hangups
from cluster.errors import (
    ClusterError,
    IdentityFenced,
    NodeRemoved,
    OperatorError,
    Overloaded,
    StorageDamaged,
    StorageError,
    StorageFull,
    Unavailable,
)
from cluster.foundation import logs
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.foundation.config import NodeConfig
from cluster.foundation.durable_files import FULL
from cluster.foundation.logs import log_event
from cluster.foundation.private_directories import ONLY_OWNER
from cluster.foundation.text_files import text_of
from cluster.node import succession
from cluster.node.membership.cluster_file import CLUSTER_FILE
from cluster.node.monitoring import queued_output
from cluster.node.watchdogs.disk_space import reserve_bytes
from cluster.shard.storage.rocks import MIB

DISK_ERRORS: Final = (*FULL, errno.EIO)
"""The errors that identify a failed disk write, which carries no file name."""
REMOVALS: Final = (NodeRemoved, IdentityFenced)
"""The errors after which a node can never run again under its name."""
READ_INVITATION: Final = "_MOOT_READ_INVITATION"
"""The environment variable that passes an invitation read from stdin to a re-executed process."""
ROOM_LOOK_S: Final = 1.0
ROOM_BYTES_MIN: Final = 16 * MIB
_log = logging.getLogger(__name__)


def run_node(configuration: NodeConfig, *, tied: bool, supervised: bool, removed_code: int) -> None:
    """Run a node until it is signaled, or with `tied` until stdin closes. Raises CommandFailed if it cannot start.

    supervised: whether `run_supervisor` started this process.
    removed_code: the exit code if the node can never run again under its name.
    """
    configuration = _with_invitation(configuration)
    with _start_failures(configuration):
        resolved = succession.resolve_node(configuration)
        _become_service(resolved, shares_log=supervised)
        try:
            uvloop.run(_serve(resolved, tied, supervised, removed_code))
        except REMOVALS as error:
            if succession.prepare_successor(configuration, error):
                _begin_again(configuration.invitation)
            report(failure_of(error), as_json=False)
            raise typer.Exit(removed_code) from None


def run_supervisor(configuration: NodeConfig, *, tied: bool, removed_code: int) -> int:
    """Like `run_node`, but run the nodes of a whole machine as child processes. Returns the exit code."""
    from cluster.tools.supervisor.directory import MachineDirectory
    from cluster.tools.supervisor.restarts import REMOVED
    from cluster.tools.supervisor.supervisor import supervise

    _become_service(configuration, shares_log=False)
    with _start_failures(configuration), contextlib.closing(MachineDirectory(Path(configuration.data_dir))) as directory:
        configuration = replace(configuration, invitation="") if directory.members() else _with_invitation(configuration)
        code = supervise(configuration, directory, tied=tied)
        return removed_code if code == REMOVED else code


def initialize_node(configuration: NodeConfig) -> tuple[bytes, bool]:
    """Create a cluster for a node, or for a machine's first process. Returns the cluster's ID, and whether it is secure."""
    from cluster.node.membership.bootstrap import check_initializable, initialize
    from cluster.tools.supervisor.cores import usable_cores
    from cluster.tools.supervisor.layout import lay_out

    os.umask(ONLY_OWNER)
    with _start_failures(configuration):
        check_initializable(configuration)
        if configuration.processes == "off":
            return initialize(configuration)
        first = lay_out(configuration, usable_cores(), (), ())[1]
        return initialize(first)


def _become_service(configuration: NodeConfig, *, shares_log: bool) -> None:
    os.umask(ONLY_OWNER)  # for RocksDB's files, and for an archive in a local directory
    outlive_hangups()
    queued_output.install()
    logs.begin(
        sys.stderr, node=configuration.node_id, level=configuration.log_level, form=configuration.log_format, shared=shares_log
    )


@contextlib.contextmanager
def _start_failures(configuration: NodeConfig) -> Iterator[None]:
    """Convert errors from an unusable directory or address into CommandFailed."""
    try:
        yield
    except (OSError, Unavailable) as error:
        if isinstance(error, OSError) and (error.filename is not None or error.errno in DISK_ERRORS):
            raise CommandFailed(
                f"{configuration.node_id} cannot start: {error.strerror}: {error.filename or configuration.data_dir}",
                state="nothing changed",
                next_step="use a data_dir that the node's user can read and write",
                code=Exit.OPERATOR,
                reason="PERMISSION_DENIED" if isinstance(error, PermissionError) else StorageError.reason,
            ) from None
        raise CommandFailed(
            f"{configuration.node_id} cannot start: {error}",
            state="its data directory is unchanged",
            next_step="free the address or configure another one",
            code=Exit.UNREACHABLE,
            reason="ADDRESS_TAKEN",
        ) from None


def _with_invitation(configuration: NodeConfig) -> NodeConfig:
    """Read the invitation from stdin if it is "-". A node that has already joined does not wait for it."""
    if configuration.invitation != "-":
        return configuration
    if (Path(configuration.data_dir) / CLUSTER_FILE).exists():
        return replace(configuration, invitation="")
    from cluster.foundation.security.invitation import Invitation

    line = os.environ.pop(READ_INVITATION, "")
    if not line:
        if sys.stdin.isatty():
            err.print("Paste what `moot node invite` printed, and press Enter:")
        line = text_of(sys.stdin.buffer.readline(), "ignore")  # in UTF-16, the line ends within a character
    return replace(configuration, invitation=Invitation.parse(line).text)


async def _serve(configuration: NodeConfig, tied: bool, supervised: bool, removed_code: int) -> None:
    from cluster.node.node import Node
    from cluster.node.router.node import RouterNode

    kind: type[Node | RouterNode] = RouterNode if configuration.is_router else Node
    node = kind(configuration, owns_process=True)
    stop_requested = asyncio.Event()
    hurried = asyncio.Event()

    def hurry() -> None:
        stop_requested.set()
        hurried.set()

    loop = asyncio.get_running_loop()
    loop.add_signal_handler(
        signal.SIGTERM, stop_requested.set
    )  # a second one changes nothing, as systemd and a supervisor both send it
    loop.add_signal_handler(signal.SIGINT, hurry)
    if tied:
        loop.add_reader(sys.stdin.fileno(), _end_of_stdin, loop, hurry)
    started = asyncio.ensure_future(node.start())
    stopped = asyncio.ensure_future(stop_requested.wait())
    await asyncio.wait((started, stopped), return_when=asyncio.FIRST_COMPLETED)
    if not started.done():  # the node is still waiting to join a cluster
        started.cancel()
        await asyncio.wait((started,))
        if started.cancelled():
            return
    try:
        await started
    except (StorageFull, OSError) as error:
        if not _is_full(error) or configuration.is_router:
            raise
        _log.error(
            "the disk is full; the node will restart when space is available: %(why)s",
            log_event("start_waits_for_disk", why=error),
        )
        if await _has_room(configuration, stop_requested):
            _begin_again(configuration.invitation)
        return
    with contextlib.suppress(OSError):  # a full disk must not stop the node
        succession.record_instance(configuration)
    ended = asyncio.ensure_future(node.wait())
    await asyncio.wait((ended, stopped), return_when=asyncio.FIRST_COMPLETED)
    if not ended.done():
        node.rotation.leave()
        node.gateways.client.end_keep_alive()
        delay_s = configuration.shutdown_delay_ms / 1000
        cut_short = asyncio.ensure_future(hurried.wait())
        await asyncio.wait((ended, cut_short), timeout=delay_s, return_when=asyncio.FIRST_COMPLETED)
    if ended.done():
        await asyncio.sleep(0)  # let a simultaneous signal be handled first
        _end(
            configuration.node_id,
            ended,
            stop_requested=stop_requested.is_set(),
            supervised=supervised,
            removed_code=removed_code,
        )
    await node.stop()
    await ended


def _is_full(error: BaseException) -> bool:
    return isinstance(error, StorageFull) or (isinstance(error, OSError) and error.errno in FULL)


async def _has_room(configuration: NodeConfig, stop_requested: asyncio.Event) -> bool:
    """Wait until the free disk space is at least the disk reserve. Returns False if the node is stopped first."""
    least = max(reserve_bytes(configuration.disk_free_bytes_min), ROOM_BYTES_MIN)
    while True:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(stop_requested.wait(), ROOM_LOOK_S)
            return False
        if shutil.disk_usage(configuration.data_dir).free >= least:
            return True


def _begin_again(invitation: str = "") -> NoReturn:
    """Re-execute this process with the same ID, settings and stdin, so that it recovers from the state on disk.

    invitation: passed on explicitly, because stdin cannot be read twice.
    """
    if invitation:
        os.environ[READ_INVITATION] = invitation
    queued_output.flush()
    for timer in (signal.ITIMER_VIRTUAL, signal.ITIMER_PROF):  # the guard's timers would survive and kill the new process
        signal.setitimer(timer, 0)
    for name in os.listdir("/dev/fd"):
        if int(name) > 2:
            with contextlib.suppress(OSError):  # the descriptor used for the listing is already closed
                os.set_inheritable(int(name), False)
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


def _end(
    node_id: str,
    ended: asyncio.Future[None],
    *,
    stop_requested: bool = False,
    supervised: bool = False,
    removed_code: int = Exit.OPERATOR,
) -> NoReturn:
    """Print the node's fatal error and exit immediately, like kill -9, leaving the disk unchanged.

    A normal Python exit frees objects that gRPC and RocksDB threads still use. That can crash and hide the real exit code.

    If the disk was only full or slow, the node restarts instead, unless it was asked to stop.

    supervised: report an error that a restart can clear as a crash, so that the supervisor restarts the node.
    """
    error = ended.exception()
    assert error is not None, "the node stopped without being signaled"
    if _is_full(error) or isinstance(error, Overloaded):
        if stop_requested:
            queued_output.flush()
            os._exit(Exit.DONE)
        _begin_again()

    if isinstance(error, OperatorError):
        failed = failure_of(error)
    else:
        failed = CommandFailed(
            f"{node_id} cannot continue: {error}",
            state="everything acknowledged is on the other nodes",
            next_step="read the log above",
            code=Exit.OPERATOR,
            reason=error.reason if isinstance(error, ClusterError) else type(error).__name__,
        )

    report(failed, as_json=False)
    queued_output.flush()

    may_clear = isinstance(error, StorageDamaged) or not isinstance(error, OperatorError)  # a start replaces a corrupt store
    code = removed_code if isinstance(error, REMOVALS) else failed.code
    os._exit(Exit.NO if supervised and may_clear else code)


def _end_of_stdin(loop: asyncio.AbstractEventLoop, on_end: Callable[[], None]) -> None:
    if not os.read(sys.stdin.fileno(), 4096):
        loop.remove_reader(sys.stdin.fileno())
        on_end()
