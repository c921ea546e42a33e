"""Reduces a declared surface to what the manual of its release teaches. Everything else may change freely."""

from __future__ import annotations

import re
from typing import Final

SPANS: Final = re.compile(r"^ *```.*?^ *```|`[^`\n]+`|^#+ [^\n]*", re.MULTILINE | re.DOTALL)
"""Code blocks, inline code and headings: the places where a word is a name."""
WORD: Final = re.compile(r"--[\w-]+|\w+")
IMPLIED: Final = ("variable ", "python cluster.v1.", "python cluster.ids.")
"""What the manual teaches without spelling it out: the variable of each setting, the gRPC stubs, and returned identifiers."""


class Manual:
    """The names that the text of a manual shows."""

    def __init__(self, text: str) -> None:
        self._code = "\n".join(SPANS.findall(text))
        self._words = set(WORD.findall(self._code))
        self._words |= {word.title().replace("_", "") for word in self._words if word.isupper()}  # the class of each error code
        self._tables: dict[str, set[str]] = {}
        """The exports of each module for which the manual has a table."""
        for module, name in re.findall(r"^\| `moot([\w.]*)` \| `(\w+)` \|", text, re.MULTILINE):
            self._tables.setdefault(f"cluster{module}", set()).add(name)

    def taught(self, surface: dict[str, list[str]]) -> dict[str, list[str]]:
        """The subjects and features that the manual names. A member counts only if its owner does."""
        kept: dict[str, list[str]] = {}
        for subject, features in sorted(surface.items()):
            owner = subject.rpartition(".")[0]
            if self._has_subject(subject) and (owner in kept or owner not in surface):
                kept[subject] = [feature for feature in features if self._has_feature(subject, feature)]
        return kept

    def _has_subject(self, subject: str) -> bool:
        kind, _, name = subject.partition(" ")
        if subject.startswith(IMPLIED):
            return True
        if kind == "python":
            module, _, member = name.rpartition(".")
            return member in self._tables.get(module, self._words)
        if kind == "npm" and " " in name:
            return name.split()[-1] in self._words
        return name in self._code

    def _has_feature(self, subject: str, feature: str) -> bool:
        if feature.startswith("("):
            return not self._is_only_received(subject)
        if subject.startswith("cli"):
            return not feature.startswith("--") or WORD.findall(feature)[0] in self._words
        is_member = subject.startswith(("python", "npm")) and re.fullmatch(r"(?!async$|default$)[A-Za-z]\w*", feature)
        return not is_member or feature in self._words

    def _is_only_received(self, subject: str) -> bool:
        """Whether the subject is a class that the manual never constructs."""
        name = subject.rpartition(".")[2]
        return name[0].isupper() and not re.search(rf"(?<!class )\b{name}\(", self._code)
