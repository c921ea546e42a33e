"""`moot worker`: runs the functions that answer what documents ask."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.output import command, err, failure_of, print_line, report, say, wants_json
from cluster.cli.reach import Cluster, reached, run
from cluster.cli.standard_streams import lost_if_refused
from cluster.cli.worker_processes import LOOK_S, Supervisor
from cluster.client import Client
from cluster.client.credentials import claims_of
from cluster.client.working import Working
from cluster.command_errors import CommandFailed, Exit, WrongUsage
from cluster.errors import ClusterError, InvalidName, UnknownSpace
from cluster.ids import check_space
from cluster.local.connections import NamedCluster
from cluster.workers.calls import traceback_of
from cluster.workers.functions import Function
from cluster.workers.loading import Project, load, worker_files

CONCURRENCY: Final = 50
CONCURRENCY_MAX: Final = 1_000
PROCESSES_MAX: Final = 64
GRACE_S: Final = 25.0
"""How long functions may go on after SIGTERM. Kubernetes kills after 30 s."""


@dataclass(frozen=True, slots=True)
class _Order:
    """What one process is to do. first: whether it tells what it runs. parent: the process with which it ends, if any."""

    path: Path
    spaces: tuple[str, ...]
    concurrency: int
    way: NamedCluster
    first: bool = True
    parent: int = 0


@command
def worker(
    cluster: Cluster,
    path: Annotated[Path, typer.Argument(help="A Python file with functions, or a folder.")],
    spaces: Annotated[
        list[str] | None,
        typer.Option(
            "--space",
            help="Whose documents ask; may be repeated. Default: the spaces of the document classes in the folder.",
            metavar="NAME",
        ),
    ] = None,
    processes: Annotated[int, typer.Option("--processes", help="How many processes.", min=1, max=PROCESSES_MAX)] = 1,
    concurrency: Annotated[
        int, typer.Option("--concurrency", help="Functions that one process runs at a time.", min=1, max=CONCURRENCY_MAX)
    ] = CONCURRENCY,
    reload: Annotated[bool, typer.Option("--reload", help="Begin again when a Python file of the folder changes.")] = False,
    until_stdin_closes: Annotated[
        bool,
        typer.Option(
            "--until-stdin-closes", help="Stop when stdin ends, that is, when the process that started this one ends."
        ),
    ] = False,
) -> Exit:
    """Run the functions of a project that answer what documents ask.

    Those are the functions with @worker. Each acts as the principal that it names. A plain cluster and one of `moot up` take
    that. Elsewhere the token must be that principal's, or its user must have the role `delegate`.

    It prints a line for each function, and the traceback of each failure. At SIGTERM and Ctrl-C it takes no more questions.
    Functions may then end within 25 seconds, and it gives back the rest.

    Exit codes: 0 ended. 2 a file is wrong, or has no such function. 3 no node answers.

    Example: moot worker shop/ --processes 4
    """
    if not path.exists():
        raise WrongUsage(f"there is no {path}", state="nothing was started")
    if path.is_file() and path.suffix != ".py":
        raise WrongUsage(f"{path} is no Python file by its name", state="nothing was started")
    if not worker_files(path):
        raise WrongUsage(f"{path} has no functions with @worker", next_step="from moot.workers import worker")
    for space in spaces or ():
        try:
            check_space(space)
        except InvalidName as error:
            raise WrongUsage(error.message, next_step="--space shop") from None
    order = _Order(path, tuple(spaces or ()), concurrency, cluster.way)
    if processes == 1 and not reload and not until_stdin_closes:
        run(_work(order))
        return Exit.DONE
    order = replace(order, parent=os.getpid())
    supervisor = Supervisor(lambda number: _in_child(replace(order, first=not number)), processes, path if reload else None)
    return Exit(supervisor.run(until_stdin_closes=until_stdin_closes))


def _in_child(order: _Order) -> int:
    """Work in a process of its own. Returns its exit code."""
    try:
        run(_work(order))
    except (CommandFailed, ClusterError) as error:
        failed = error if isinstance(error, CommandFailed) else failure_of(error)
        report(failed, wants_json())
        return int(failed.code)
    return 0


async def _work(order: _Order) -> None:
    """Answer questions until the process is told to stop. Raises CommandFailed."""
    project, spaces = _loaded(order)
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, _stop, stop, number)

    def told(text: str) -> None:
        with lost_if_refused():  # else the question would wait for the end of its lease
            if wants_json():
                print_line({"failed": text})
            else:
                err.print(text, soft_wrap=True)

    principals: dict[str, list[Function[..., Any]]] = {}
    for function in project.functions:
        principals.setdefault(function.principal, []).append(function)
    async with contextlib.AsyncExitStack() as stack:
        working = Working(order.concurrency, told)
        for principal, functions in principals.items():
            client = await stack.enter_async_context(_client_of(order.way, principal))
            for space in spaces:
                working.serve(client, space, functions)
        if order.first:
            _tell(project, spaces)
            stack.callback(asyncio.ensure_future(_tell_missing(client, spaces, told)).cancel)
        while not stop.is_set() and order.parent in (0, os.getppid()):
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(stop.wait(), LOOK_S)
        await working.stop(GRACE_S)


def _stop(stop: asyncio.Event, number: int) -> None:
    """A signal ends this politely, and Ctrl-C after it at once. SIGTERM may come twice: from systemd, and from the parent."""
    if stop.is_set() and number == signal.SIGINT:
        os._exit(int(Exit.INTERRUPTED))
    stop.set()


def _loaded(order: _Order) -> tuple[Project, tuple[str, ...]]:
    try:
        project = load(order.path)
    except Exception as error:
        told = str(error) if type(error) is ValueError else traceback_of(error)
        raise WrongUsage(told, state="no function runs") from None
    spaces = order.spaces or project.spaces
    if not project.functions:
        raise WrongUsage(f"{order.path} has no functions with @worker", next_step="from moot.workers import worker")
    if not spaces:
        raise WrongUsage(
            f"{order.path} has no document classes, so nothing says which space asks", next_step="name it: --space shop"
        )
    return project, spaces


def _tell(project: Project, spaces: tuple[str, ...]) -> None:
    for function in project.functions:
        if wants_json():
            row = {"function": function.name, "principal": function.principal, "takes": function.takes.name}
            print_line({**row, "spaces": list(spaces)})
        else:
            say(f"{function.name} answers {function.takes.name} for {function.principal} in {', '.join(spaces)}")
    sys.stdout.flush()


async def _tell_missing(client: Client, spaces: tuple[str, ...], told: Callable[[str], None]) -> None:
    """Name the spaces that are not deployed. Functions wait for them, and would do so for ever if the code has another name."""
    for space in spaces:
        try:
            await client.admin("GetSpace", space=space)
        except UnknownSpace:
            told(f'{space} is not deployed yet. If its code has another name, say --space NAME, or space="NAME" in the class')
        except ClusterError:
            return  # a worker needs no role that may look


@contextlib.asynccontextmanager
async def _client_of(way: NamedCluster, principal: str) -> AsyncIterator[Client]:
    """A client that acts as a principal. Raises what `reached` raises."""
    try:
        way.proof(principal)
    except WrongUsage:  # a token says who acts
        async with reached(way) as client:
            yield client if await _subject(way.proof("")["token"]) in ("", principal) else client.acting_as(principal)
    else:
        async with reached(way, principal) as client:
            yield client


async def _subject(token: Any) -> str:
    """Whose token it is; empty if it does not say so."""
    given = token() if callable(token) else token
    claims = claims_of(await given if isinstance(given, Awaitable) else given)
    return f"{claims.sub}@{claims.authority}" if claims.sub and claims.authority else ""
