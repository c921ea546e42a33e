"""Builds the `moot` commands that messages, findings and hints suggest.

A suggestion without variable parts is a plain string, such as "moot status". Every other suggestion comes from `moot`, because
an operator pastes it into a shell, and users choose the keys and names in it.

A suggestion does not select a cluster, since a node cannot know how its caller reached it. The CLI adds its own options when it
prints the text (`cluster.cli.selection`).

Within a sentence, punctuation ends a suggestion: "`moot status` shows the cause", not "moot status shows the cause".
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, LiteralString

_UNPRINTABLE: Final = re.compile(r"([\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\udc80-\udcff]+)")
"""Control characters, bidirectional overrides, and the bytes of a file name that are not UTF-8."""
_PLAIN: Final = re.compile(r"(?!=)[\w@%+=./,:-]+(?<![,:])", re.ASCII)
"""A word that needs no quotes. zsh expands a leading `=`, and a final comma or colon would read as the sentence's."""
_WORD: Final = r"""(?:[\w@%+=./$-]|[,:](?=\S)|'[^']*'|"'")+"""
_SUGGESTION: Final = re.compile(rf"`?(?<![\w./@-])(moot(?: {_WORD})+)`?")


def moot(command: LiteralString, /, *arguments: object, **options: object) -> str:
    """Return a command line in which each argument and each option's value is one word, whatever it contains.

        moot("doc repair", "chat/a b", thaw=True, reason="TEXT")    moot doc repair 'chat/a b' --thaw --reason TEXT

    An option is a flag if its value is True, is omitted if it is None or False, and is repeated for a list or tuple. Its name
    may end in an underscore, as in `from_`.
    """
    positional = [str(each) for each in arguments]
    named = [word for name, value in options.items() for word in _option(name, value)]
    words = [*positional, *named]
    if any(each.startswith("-") for each in positional):
        words = [*named, "--", *positional]
    return command_line([*command.split(), *words])


def command_line(words: Iterable[str]) -> str:
    """Like `moot`, for a caller that has the complete list of arguments."""
    return " ".join(["moot", *map(quoted, words)])


def _option(name: str, value: object) -> list[str]:
    flag = "--" + name.rstrip("_").replace("_", "-")
    if value is None or value is False:
        return []
    if value is True:
        return [flag]
    values = value if isinstance(value, list | tuple) else [value]
    return [word for each in values for word in (flag, str(each))]


def quoted(word: str) -> str:
    """Quote a word for a POSIX shell. The result is one printable line that cannot be mistaken for a suggestion."""
    parts = [_quoted_part(part) for part in _UNPRINTABLE.split(word) if part]
    # The shell drops the two quotes. They keep the CLI from adding its options inside the word.
    return "".join(parts).replace("moot ", "moot'' ") or "''"


def _quoted_part(part: str) -> str:
    if _PLAIN.fullmatch(part):
        return part
    if _UNPRINTABLE.match(part):
        return "$'" + "".join(f"\\x{byte:02x}" for byte in part.encode(errors="surrogateescape")) + "'"
    return "'" + part.replace("'", "'\"'\"'") + "'"


def split_at_commands(text: str) -> list[str]:
    """Split text into prose, at the even indexes, and the commands that it suggests, at the odd ones."""
    return _SUGGESTION.split(text)
