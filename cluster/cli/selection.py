"""Adds the running command's cluster options to the commands that it suggests, so that a pasted one reaches the same cluster.

This happens when text is printed. Constants and messages from nodes therefore need no knowledge of the options.

Invariant: no suggestion contains a secret. The value of --token-command may be one, so a placeholder stands for it.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from cluster.cli.target_options import DEFAULT_FOLDER, Target
from cluster.foundation.suggestions import command_line, quoted

_ON_ANY_CLUSTER: Final = (
    r"deploy|rollback|worker|status|top|dashboard|nodes|where|backup release|secrets rotate"
    r"|(?:access|authority|doc|node(?! init| start)|shards(?: retired)?|space(?! explain)|support|token) [a-z][a-z-]*"
)
_ON_LOCAL_CLUSTER: Final = "up|down|kill|pause|restart|cut|heal"
_SUGGESTED: Final = rf"(?<![\w./@-])moot (?P<name>{_ON_ANY_CLUSTER}|(?P<local>{_ON_LOCAL_CLUSTER}))(?![\w-]| --data )"
"""The start of a suggestion that needs a cluster. A test compares the names with the options that the commands accept."""


class _Running:
    """What the running command was given. It is global because a process runs one command at a time."""

    target: Target | None = None
    documents: Sequence[str] = ()


@contextlib.contextmanager
def selecting(target: Target | None, documents: Sequence[str] = ()) -> Iterator[None]:
    """Direct suggestions to `target`. If the text mentions one of `documents`, nothing in its key counts as a suggestion."""
    _Running.target = target
    _Running.documents = documents
    try:
        yield
    finally:
        _Running.target = None
        _Running.documents = ()


def with_selection(text: str) -> str:
    """Return `text` with the running command's cluster options in each command that it suggests."""
    target = _Running.target
    if target is None or "moot " not in text:
        return text
    start = command_line(_leading_options(target))
    is_implied = target.folder == Path(os.environ.get("MOOT_CLUSTER") or DEFAULT_FOLDER)
    data = "" if is_implied else f" --data {quoted(str(target.folder))}"

    def selected(found: re.Match[str]) -> str:
        if not found["name"]:
            return found[0]
        if found["local"]:
            return found[0] + data
        return f"{start} {found['name']}{data}"

    return re.sub("|".join([*map(re.escape, _Running.documents), _SUGGESTED]), selected, text)


def _leading_options(target: Target) -> list[str]:
    """Return the options that precede a command's name. After it, some commands give --context or --ca another meaning.

    Addresses from the environment are omitted, because a pasted command inherits them.
    """
    is_named = target.context or target.node_data
    if not is_named and list(target.address) == os.environ.get("MOOT_ADDRESS", "").split():
        target = replace(target, address=())
    return replace(target, folder=DEFAULT_FOLDER, token_command=target.token_command and "COMMAND").options
