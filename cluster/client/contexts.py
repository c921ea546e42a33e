"""A user's saved connection contexts, stored in `$XDG_CONFIG_HOME/moot` or `~/.config/moot`.

    contexts/NAME.toml   a context; see context_file.py
    context              the name of the current context

The contexts contain credentials, so only their owner can read them.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from cluster.client.context_file import Context, ContextInvalid

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}\Z")
"""Context names exclude dots and slashes, so that a path is never mistaken for a name."""
_SUFFIX: Final = ".toml"


class Contexts:
    """A store of named connection contexts in one configuration directory."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder / "contexts"
        self._used = folder / "context"

    @classmethod
    def of_user(cls, environment: Mapping[str, str]) -> Contexts:
        """Return the store of the user who runs this process."""
        home = environment.get("XDG_CONFIG_HOME", "")
        return cls(Path(home if os.path.isabs(home) else os.path.expanduser("~/.config")) / "moot")

    def names(self) -> list[str]:
        """Return the names of all saved contexts, sorted."""
        return sorted(path.stem for path in self._folder.glob(f"*{_SUFFIX}") if _NAME.match(path.stem))

    def load(self, name: str) -> Context:
        """Load a saved context. Raises ContextInvalid."""
        return Context.load(self._existing(name), commands=True)

    def save(self, name: str, context: Context) -> None:
        """Save a context, replacing any with the same name. Raises ContextInvalid or OSError."""
        path = self._path(name)
        if not self._folder.is_absolute():
            raise ContextInvalid("this user has no home directory; set XDG_CONFIG_HOME to a directory")
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        context.save(path)

    def remove(self, name: str) -> None:
        """Delete a saved context. Raises ContextInvalid."""
        self._existing(name).unlink()
        if self.used == name:
            self._used.unlink()

    @property
    def used(self) -> str:
        """The name of the current context; empty if there is none."""
        try:
            name = self._used.read_text(encoding="utf-8").strip()
        except (OSError, UnicodeDecodeError):
            return ""
        return name if _NAME.match(name) else ""

    def use(self, name: str) -> None:
        """Make a saved context the current one. Raises ContextInvalid."""
        self._existing(name)
        self._used.write_text(f"{name}\n", encoding="utf-8")

    def find(self, named: str | os.PathLike[str]) -> Context:
        """Load a context by name, or from a file if the argument contains a dot or a slash. Raises ContextInvalid."""
        if isinstance(named, str) and _NAME.match(named):
            return self.load(named)
        return Context.load(Path(os.path.expanduser(named)))

    def _path(self, name: str) -> Path:
        if not _NAME.match(name):
            raise ContextInvalid(
                f"{name!r} is not a valid context name: use only letters, digits, - and _", field="context", value=name
            )
        return self._folder / f"{name}{_SUFFIX}"

    def _existing(self, name: str) -> Path:
        path = self._path(name)
        if not path.is_file():
            known = ", ".join(self.names()) or "none"
            raise ContextInvalid(
                f"there is no context {name!r}; saved contexts: {known}; to use a file, give its path, such as ./{name}",
                field="context",
                value=name,
            )
        return path
