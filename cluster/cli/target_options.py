"""Options that say which cluster a command talks to and how it proves who acts.

All but --data stand before the command or after it: `moot --context prod status`, `moot status --context prod`. No command
mentions them. It has one parameter, `cluster: Cluster` of reach.py, and `targeted` puts the options in its place.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Annotated, Any, Final

import typer

PANEL: Final = "Which cluster"
DEFAULT_FOLDER: Final = Path(".moot")


def option(name: str, help: str, **more: Any) -> Any:
    """One of the options that say which cluster a command talks to."""
    return typer.Option(name, help=help, rich_help_panel=PANEL, **more)


ContextName = Annotated[
    str,
    option(
        "--context", "A saved context, see moot context, or the path of a context file. Variable: MOOT_CONTEXT.", metavar="NAME"
    ),
]
NodeData = Annotated[
    str,
    option("--node-data", "The data directory of a node on this machine. You act as that node, an operator.", metavar="DIR"),
]
NodeAddresses = Annotated[
    list[str] | None, option("--address", "A node's gateway; repeat it for several.", metavar="HOST:PORT")
]
Addresses = Annotated[
    list[str] | None,
    option(
        "--address",
        "A node's gateway; repeat it for several. Default: the local cluster.",
        envvar="MOOT_ADDRESS",
        metavar="HOST:PORT",
    ),
]
"""The same after the command, where the variable counts too."""
Folder = Annotated[Path, option("--data", "Folder of the local cluster.", envvar="MOOT_CLUSTER", metavar="DIR")]
Authority = Annotated[str, option("--ca", "With --address: the cluster's certificate.", metavar="FILE")]
TokenCommand = Annotated[str, option("--token-command", "With --address: a command that prints a token.", metavar="COMMAND")]


@dataclass(frozen=True, slots=True)
class Target:
    """What was given; empty texts for what was not."""

    context: str = ""
    node_data: str = ""
    ca: str = ""
    token_command: str = ""
    address: tuple[str, ...] = ()
    folder: Path = DEFAULT_FOLDER

    @property
    def options(self) -> list[str]:
        """As they are written on a command line."""
        single = {"context": self.context, "node-data": self.node_data, "ca": self.ca, "token-command": self.token_command}
        named = [("address", each) for each in self.address]
        if self.folder != DEFAULT_FOLDER:
            named.append(("data", str(self.folder)))
        return [word for name, value in (*single.items(), *named) if value for word in (f"--{name}", value)]


def keyword(name: str, annotation: Any, default: Any = inspect.Parameter.empty) -> inspect.Parameter:
    """An option that a decorator adds to the signature of a command."""
    return inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=default, annotation=annotation)


_OPTIONS: Final = (
    keyword("address", Addresses, None),
    keyword("folder", Folder, DEFAULT_FOLDER),
    keyword("context", ContextName, ""),
    keyword("node_data", NodeData, ""),
    keyword("ca", Authority, ""),
    keyword("token_command", TokenCommand, ""),
)


class _Chosen:
    """Of the command that runs: a process runs one at a time."""

    target = Target()


def chosen() -> Target:
    """What the options before the command say."""
    return _Chosen.target


def choose(target: Target) -> None:
    """For the options before the command."""
    _Chosen.target = target


def targeted(function: Callable[..., None]) -> Callable[..., None]:
    """Give a command the options in the place of its parameter `cluster`, if that is a kind of Target. An option that it has
    itself is left out.
    """
    signature = inspect.signature(function, eval_str=True)
    own = dict(signature.parameters)
    kind = own.pop("cluster").annotation if "cluster" in own else None
    if not (isinstance(kind, type) and issubclass(kind, Target)):
        return function
    added = [each for each in _OPTIONS if each.name not in own]

    @functools.wraps(function)
    def run(invocation: Any, address: list[str] | None, **options: Any) -> None:
        given = {each.name: value for each in added if (value := options.pop(each.name, ""))}
        target = kind(**asdict(chosen()) | given)
        is_named = target.context or target.node_data or target.address
        is_variable = invocation.get_parameter_source("address").name == "ENVIRONMENT"
        if address and not (is_named and is_variable):  # an option counts more than a variable
            target = replace(target, address=tuple(address))
        function(cluster=target, **options)

    parameters = [*own.values(), *added, keyword("invocation", typer.Context)]
    run.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    return run
