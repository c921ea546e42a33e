"""A metered version of the `textwrap` module, with identical results on every Python version.

Invariant: the copying that a long word, an indent or a tab causes is charged before it is done.
"""

from __future__ import annotations

import textwrap
from collections.abc import Callable
from typing import Any, Final

from cluster.documents.meter import charge, charge_items, enter_call, leave_call
from cluster.documents.sandbox.builtin_methods import guarded_method, in_known_letters
from cluster.documents.truth import checking, tested


class _Wrapper(textwrap.TextWrapper):
    """A TextWrapper that breaks long words identically on every Python version."""

    def _handle_long_word(self, reversed_chunks: list[str], cur_line: list[str], cur_len: int, width: int) -> None:
        """Python versions differ when the line is already full. Like the oldest one, keep a trailing space in that case."""
        if self.break_long_words and cur_len >= width >= 1:
            cur_line.append("")
        else:
            super()._handle_long_word(reversed_chunks, cur_line, cur_len, width)


def wrap(text: str, width: int = 70, **kwargs: Any) -> list[str]:
    """textwrap.wrap."""
    wrapper = _Wrapper(width, **kwargs)
    if wrapper.expand_tabs:
        text = guarded_method(text, "expandtabs")(wrapper.tabsize)
    indent = max(len(wrapper.initial_indent), len(wrapper.subsequent_indent))
    charge(len(text))
    charge_items(len(text) * indent)
    longest = max(map(len, text.encode("utf-8", "replace").split()), default=0)
    charge_items(len(text) * longest // max(width - indent, 1))  # each break of a long word copies the rest of it
    known, restored = in_known_letters(text)
    return [restored(line) for line in wrapper.wrap(known)]


def fill(text: str, width: int = 70, **kwargs: Any) -> str:
    """textwrap.fill."""
    return "\n".join(wrap(text, width, **kwargs))


def shorten(text: str, width: int, **kwargs: Any) -> str:
    """textwrap.shorten."""
    return fill(" ".join(guarded_method(text, "split")()), width, max_lines=1, **kwargs)


def indent(text: str, prefix: str, predicate: Callable[[str], Any] | None = None) -> str:
    """textwrap.indent."""
    lines = guarded_method(text, "splitlines")(True)
    charge(len(lines))
    charge_items(len(text) + len(lines) * len(prefix))
    enter_call()
    selects = checking(predicate or str.strip)
    done = [prefix + line if tested(selects(line)) else line for line in lines]
    leave_call()
    return "".join(done)


def dedent(text: str) -> str:
    """textwrap.dedent."""
    lines = [line if line.strip(" \t") else "" for line in guarded_method(text, "split")("\n")]
    charge(len(lines))
    margins = [line[: len(line) - len(line.lstrip(" \t"))] for line in lines if line] or [""]
    # Their common prefix is common to all.
    first = min(margins)
    last = max(margins)
    margin = next((index for index, letter in enumerate(first) if letter != last[index]), len(first))
    return "\n".join([line[margin:] for line in lines])


TEXTWRAP: Final[dict[str, object]] = {"dedent": dedent, "fill": fill, "indent": indent, "shorten": shorten, "wrap": wrap}
