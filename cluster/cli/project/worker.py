"""`moot worker`: runs the worker functions that answer asks from documents."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Annotated, Any, Final

import typer
import uvloop

from cluster.cli.cluster_calls import Cluster, open_client, run
from cluster.cli.output import command, err, failure_of, print_line, report, say, wants_json
from cluster.cli.project.worker_processes import LOOK_S, Supervisor
from cluster.cli.space.code import local_classes
from cluster.cli.standard_streams import outlive_hangups
from cluster.client import Client
from cluster.client.credentials import Credentials, claims_of
from cluster.client.trust import trusted_certificates
from cluster.client.worker_runner import WorkerPool
from cluster.documents.deploy.project import is_project
from cluster.documents.execution.program import DocumentProgram
from cluster.errors import ClusterError, InvalidName, UnknownSpace
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.ids import check_space
from cluster.node.monitoring import queued_output
from cluster.tools.local.connections import NamedCluster
from cluster.tools.projects.ask_sources import may_ask
from cluster.tools.projects.node_workers import NodeWorkers, typescript_workers
from cluster.workers.calls import traceback_of
from cluster.workers.function_loop import FunctionLoop, run_on
from cluster.workers.functions import Function
from cluster.workers.loading import Project, load, worker_files
from cluster.workers.requests import RequestType

CONCURRENCY: Final = 50
CONCURRENCY_MAX: Final = 1_000
PROCESSES_MAX: Final = 64
GRACE_S: Final = 25.0
"""The grace period for running functions after SIGTERM. Kubernetes kills a process after 30 s."""


@dataclass(frozen=True, slots=True)
class _WorkerConfig:
    """The configuration of one worker process.

    first: whether this process prints the list of functions.
    parent: the ID of the process whose exit stops this one, or 0.
    started: called once the functions are loaded and connected.
    """

    path: Path
    spaces: tuple[str, ...]
    concurrency: int
    access: NamedCluster
    first: bool = True
    parent: int = 0
    started: Callable[[], None] = lambda: None


@dataclass(frozen=True, slots=True)
class _Spaces:
    """The spaces that a worker may serve, each with its class if that is known."""

    classes: Mapping[str, DocumentProgram | None]

    def asking(self, functions: Sequence[Function[..., Any]] = ()) -> tuple[str, ...]:
        """Return the spaces that may ask one of these functions, or by default any function.

        If there are none, the asks must come from other code than this project's, so all are returned.
        """
        types: Sequence[RequestType | None] = [function.takes for function in functions] or [None]
        found = [
            space for space, program in self.classes.items() if program is None or any(may_ask(program, each) for each in types)
        ]
        return tuple(found or self.classes)


@command
def worker(
    cluster: Cluster,
    path: Annotated[Path, typer.Argument(help="Python file, TypeScript file or directory with worker functions.")],
    spaces: Annotated[
        list[str] | None,
        typer.Option(
            "--space",
            help="Space to serve. Can be repeated. Default: the spaces in the directory that may ask the functions.",
            metavar="NAME",
        ),
    ] = None,
    processes: Annotated[int, typer.Option("--processes", help="Number of worker processes.", min=1, max=PROCESSES_MAX)] = 1,
    concurrency: Annotated[
        int, typer.Option("--concurrency", help="Maximum number of concurrent calls per process.", min=1, max=CONCURRENCY_MAX)
    ] = CONCURRENCY,
    reload: Annotated[bool, typer.Option("--reload", help="Restart when a source file in the directory changes.")] = False,
    until_stdin_closes: Annotated[
        bool,
        typer.Option("--until-stdin-closes", help="Stop when stdin closes, for example when the parent process exits."),
    ] = False,
) -> Exit:
    """Run a project's worker functions, which answer asks from documents.

    Worker functions are marked with @worker, and each acts as the principal that its decorator names. In a plain cluster, or
    one created by `moot up`, a function can act as any principal. In other clusters, your token must belong to that principal
    or to a user with the `delegate` role.

    If the directory has a file workers.ts, Node.js runs the worker functions that it exports, with a concurrency limit of their
    own.

    The command prints a line for each function, and the traceback of each failure. On SIGTERM or Ctrl-C, it stops accepting
    asks, gives running functions 25 seconds to finish, and releases the remaining asks to other workers.

    Exit codes: 0 normal exit. 2 a file is invalid or has no worker function. 3 no node is reachable.

    Example: moot worker shop/ --processes 4
    """
    if not path.exists():
        raise WrongUsage(f"there is no {path}", state="nothing was started")
    if path.is_file() and path.suffix.lower() != ".py" and not typescript_workers(path):
        raise WrongUsage(f"{path} is not a .py file or a .ts file", state="nothing was started")
    if not typescript_workers(path) and not worker_files(path):
        raise WrongUsage(f"{path} has no functions with @worker", next_step="from moot.workers import worker")
    for space in spaces or ():
        try:
            check_space(space)
        except InvalidName as error:
            raise WrongUsage(error.message, next_step="--space shop") from None

    order = _WorkerConfig(path, tuple(spaces or ()), concurrency, cluster.access)
    outlive_hangups()
    if processes == 1 and not reload and not until_stdin_closes:
        run(_work(order))
        return Exit.DONE

    order = replace(order, parent=os.getpid())
    watched = path if reload else None
    supervisor = Supervisor(
        lambda number, started: _in_child(replace(order, first=not number, started=started)),
        processes,
        watched,
    )
    return Exit(supervisor.run(until_stdin_closes=until_stdin_closes))


def _in_child(order: _WorkerConfig) -> int:
    """Run the worker in a child process, and return its exit code."""
    try:
        run(_work(order))
    except (CommandFailed, ClusterError) as error:
        failed = error if isinstance(error, CommandFailed) else failure_of(error)
        report(failed, wants_json())
        return int(failed.code)
    return 0


async def _work(order: _WorkerConfig) -> None:
    """Answer asks until the process is signaled to stop. Raises CommandFailed."""
    queued_output.install()  # before the project's modules are loaded, which may keep references to the streams
    project, spaces = _load_workers(order)
    file = typescript_workers(order.path)
    node_spaces = spaces.asking() if file else ()
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, _stop, stop, number)

    def report(text: str) -> None:
        if wants_json():
            print_line({"failed": text})
        else:
            err.print(text, soft_wrap=True)

    def announce_functions(functions: Mapping[str, str]) -> None:
        order.started()
        if order.first:
            _tell_typescript(node_spaces, functions)

    principals = _by_principal(project)
    served = {principal: spaces.asking(functions) for principal, functions in principals.items()}
    async with contextlib.AsyncExitStack() as stack:
        loops = {}
        for principal in principals:
            client = await stack.enter_async_context(_client_of(order.access, principal))
            loops[principal] = FunctionLoop(client)
        pool_loop = await stack.enter_async_context(_loop_in_thread())
        working = WorkerPool(order.concurrency, report)
        pool_stack = contextlib.AsyncExitStack()
        stack.push_async_callback(run_on, pool_loop, pool_stack.aclose)

        async def serve() -> None:
            clients = {each: await pool_stack.enter_async_context(_client_of(order.access, each)) for each in principals}
            pool_stack.push_async_callback(working.stop, GRACE_S)
            for principal, functions in principals.items():
                for space in served[principal]:
                    working.serve(clients[principal], space, functions, loops[principal])

        await run_on(pool_loop, serve)

        node = None
        if file:
            if not principals:
                client = await stack.enter_async_context(open_client(order.access))
            node_workers = NodeWorkers(
                file, node_spaces, order.concurrency, partial(_access, order.access), announce_functions, report
            )
            node = asyncio.ensure_future(node_workers.run(stop))
            node.add_done_callback(lambda _: stop.set())
        else:
            order.started()
        if order.first:
            _tell(project, served)
            stack.callback(asyncio.ensure_future(_tell_missing(client, chain(node_spaces, *served.values()), report)).cancel)
        while not stop.is_set() and order.parent in (0, os.getppid()):
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(stop.wait(), LOOK_S)
        stop.set()
        await run_on(pool_loop, pool_stack.aclose)
        if node is not None:
            await node


@contextlib.asynccontextmanager
async def _loop_in_thread() -> AsyncIterator[asyncio.AbstractEventLoop]:
    """Yield an event loop for the pool. The functions keep the main thread, in which their modules were imported."""
    loop = uvloop.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, name="moot-pool", daemon=True)
    thread.start()
    try:
        yield loop
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


def _stop(stop: asyncio.Event, number: int) -> None:
    """Stop gracefully on the first signal, and immediately on a later Ctrl-C. Both systemd and the parent may send SIGTERM."""
    if stop.is_set() and number == signal.SIGINT:
        os._exit(int(Exit.INTERRUPTED))
    stop.set()


def _load_workers(order: _WorkerConfig) -> tuple[Project, _Spaces]:
    typescript = typescript_workers(order.path)
    try:
        project = Project((), ()) if typescript == order.path else load(order.path)
    except Exception as error:
        message = str(error) if type(error) is ValueError else traceback_of(error)
        raise WrongUsage(message, state="no function runs") from None

    spaces: dict[str, DocumentProgram | None] = dict.fromkeys(order.spaces or project.spaces)
    root = typescript.parent if typescript else order.path
    if not order.spaces and (is_project(root) or (root / "__init__.py").is_file() or (typescript and not spaces)):
        try:
            spaces |= {each.space: each.program for each in local_classes(root)}
        except (ClusterError, CommandFailed) as error:
            if not spaces:  # a worker's image may lack what it takes to build the other documents
                raise WrongUsage(f"cannot determine the space to serve: {error}", next_step="name it: --space shop") from None

    if not project.functions and not typescript:
        raise WrongUsage(f"{order.path} has no functions with @worker", next_step="from moot.workers import worker")
    if not spaces:
        raise WrongUsage(
            f"cannot determine the space to serve: {order.path} has no document classes", next_step="name it: --space shop"
        )
    return project, _Spaces(spaces)


def _by_principal(project: Project) -> dict[str, list[Function[..., Any]]]:
    found: dict[str, list[Function[..., Any]]] = {}
    for function in project.functions:
        found.setdefault(function.principal, []).append(function)
    return found


def _tell_typescript(spaces: tuple[str, ...], functions: Mapping[str, str]) -> None:
    for name, principal in functions.items():
        _tell_function(name, principal, "requests", spaces)


def _tell(project: Project, served: Mapping[str, tuple[str, ...]]) -> None:
    for function in project.functions:
        _tell_function(function.name, function.principal, function.takes.name, served[function.principal])


def _tell_function(name: str, principal: str, takes: str, spaces: tuple[str, ...]) -> None:
    if wants_json():
        print_line({"function": name, "principal": principal, "takes": takes, "spaces": list(spaces)})
    else:
        say(f"{name} answers {takes} for {principal} in {', '.join(spaces)}")
    sys.stdout.flush()


async def _tell_missing(client: Client, spaces: Iterable[str], report: Callable[[str], None]) -> None:
    """Warn about spaces that are not deployed. If a space name is wrong, the functions would wait indefinitely."""
    for space in dict.fromkeys(spaces):
        try:
            await client.admin("GetSpace", space=space)
        except UnknownSpace:
            report(
                f"{space} is not deployed yet. If it is deployed under another name, pass --space NAME, or set"
                ' space="NAME" in the class'
            )
        except ClusterError:
            return  # a worker may not have a role that can read spaces


@contextlib.asynccontextmanager
async def _client_of(access: NamedCluster, principal: str) -> AsyncIterator[Client]:
    """Yield a client that acts as a principal. Raises the same errors as `open_client`."""
    try:
        access.proof(principal)
    except WrongUsage:  # the token determines the principal
        async with open_client(access) as client:
            yield client if await _subject(access.proof("")["token"]) in ("", principal) else client.acting_as(principal)
    else:
        async with open_client(access, principal) as client:
            yield client


async def _access(access: NamedCluster, principal: str) -> dict[str, Any]:
    """Return the options with which the JavaScript client acts as a principal, like `_client_of`. Raises ClusterError."""
    try:
        credentials = Credentials(**access.proof(principal))
        may_delegate = False
    except WrongUsage:
        credentials = Credentials(**access.proof(""))
        may_delegate = True
    token = dict(await credentials.metadata()).get("authorization", "").removeprefix("Bearer ")
    options = {
        "url": [f"{'https' if credentials.secure else 'http'}://{address}" for address in access.addresses],
        "token": token,
        "ca": credentials.secure and trusted_certificates(credentials.ca),
        "serverName": credentials.server_name,
        "actingAs": may_delegate and await _subject(token) not in ("", principal) and principal,
    }
    return {name: value for name, value in options.items() if value}


async def _subject(token: Any) -> str:
    """Return the principal of a token, or "" if the token does not name one."""
    token_text = token() if callable(token) else token
    claims = claims_of(await token_text if isinstance(token_text, Awaitable) else token_text)
    return f"{claims.sub}@{claims.authority}" if claims.sub and claims.authority else ""
