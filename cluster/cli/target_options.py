"""The options that select a command's cluster and credentials.

All except --data can precede or follow the command: `moot --context prod status` or `moot status --context prod`. Commands do
not declare them. A command has one parameter, `cluster: Cluster`, which `add_target_options` replaces with these options.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Annotated, Any, Final

import typer

PANEL: Final = "Cluster selection"
DEFAULT_FOLDER: Final = Path(".moot")


def option(name: str, help: str, **more: Any) -> Any:
    """Declare an option in the help panel for cluster selection."""
    return typer.Option(name, help=help, rich_help_panel=PANEL, **more)


ContextName = Annotated[
    str,
    option(
        "--context", "Saved context (see `moot context`) or context file. Environment variable: MOOT_CONTEXT.", metavar="NAME"
    ),
]
NodeData = Annotated[
    str,
    option(
        "--node-data", "Data directory of a local node. The command acts as that node, with the operator role.", metavar="DIR"
    ),
]
NodeAddresses = Annotated[
    list[str] | None, option("--address", "Gateway address of a node. Can be repeated.", metavar="HOST:PORT")
]
Addresses = Annotated[
    list[str] | None,
    option(
        "--address",
        "Gateway address of a node. Can be repeated. Default: the local cluster.",
        envvar="MOOT_ADDRESS",
        metavar="HOST:PORT",
    ),
]
"""The form of --address that follows the command, which also reads the environment variable."""
Folder = Annotated[Path, option("--data", "Directory of the local cluster.", envvar="MOOT_CLUSTER", metavar="DIR")]
Authority = Annotated[
    str, option("--ca", "CA certificate of the cluster, for --address or in place of a context's.", metavar="FILE")
]
TokenCommand = Annotated[str, option("--token-command", "Command that prints a token, for --address.", metavar="COMMAND")]


@dataclass(frozen=True, slots=True)
class Target:
    """The values of the command-line options that select a cluster. An option that was not given is empty."""

    context: str = ""
    node_data: str = ""
    ca: str = ""
    token_command: str = ""
    address: tuple[str, ...] = ()
    folder: Path = DEFAULT_FOLDER

    @property
    def options(self) -> list[str]:
        """The options as command-line arguments."""
        single = {"context": self.context, "node-data": self.node_data, "ca": self.ca, "token-command": self.token_command}
        named = [("address", each) for each in self.address]
        if self.folder != DEFAULT_FOLDER:
            named.append(("data", str(self.folder)))
        return [word for name, value in (*single.items(), *named) if value for word in (f"--{name}", value)]


def keyword(name: str, annotation: Any, default: Any = inspect.Parameter.empty) -> inspect.Parameter:
    """Create a keyword-only parameter, for a decorator that adds an option to a command."""
    return inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=default, annotation=annotation)


_OPTIONS: Final = (
    keyword("address", Addresses, None),
    keyword("folder", Folder, DEFAULT_FOLDER),
    keyword("context", ContextName, ""),
    keyword("node_data", NodeData, ""),
    keyword("ca", Authority, ""),
    keyword("token_command", TokenCommand, ""),
)


class _GlobalOptions:
    """The options that select a cluster and precede the command's name on the command line.

    They are global because a process runs one command at a time.
    """

    target = Target()


def global_target() -> Target:
    """Return the cluster options that precede the command."""
    return _GlobalOptions.target


def choose(target: Target) -> None:
    """Record the cluster options that precede the command."""
    _GlobalOptions.target = target


def add_target_options(function: Callable[..., None]) -> Callable[..., None]:
    """Replace a command's `cluster` parameter with the cluster options, if its type is a Target.

    Options that the command declares itself are skipped.
    """
    signature = inspect.signature(function, eval_str=True)
    own = dict(signature.parameters)
    kind = own.pop("cluster").annotation if "cluster" in own else None
    if not (isinstance(kind, type) and issubclass(kind, Target)):
        return function
    added = [each for each in _OPTIONS if each.name not in own]

    @functools.wraps(function)
    def run(invocation: Any, address: list[str] | None, **options: Any) -> None:
        values = {each.name: value for each in added if (value := options.pop(each.name, ""))}
        target = kind(**asdict(global_target()) | values)
        is_named = target.context or target.node_data or target.address
        is_variable = invocation.get_parameter_source("address").name == "ENVIRONMENT"
        if address and not (is_named and is_variable):  # an option overrides an environment variable
            target = replace(target, address=tuple(address))
        function(cluster=target, **options)

    parameters = [*own.values(), *added, keyword("invocation", typer.Context)]
    run.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    return run
