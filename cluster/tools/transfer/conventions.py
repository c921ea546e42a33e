"""The conventions of an input file, such as its decimal separator. Each is decided once for the whole file.

An import converts all values twice. The first pass only collects evidence and doubts, `settle` then decides or refuses the
file, and the second pass converts by that decision.

Invariant: a value with several readings is never guessed. An option selects one, or other values of the file prove it.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import tzinfo
from typing import Final, TypeVar

from cluster.tools.transfer.text_input import bad_input

T = TypeVar("T")

NULL_MARKERS: Final = ("NULL", "\\N", "NA")
"""What SQL clients, PostgreSQL's text format and R write for a missing value."""


class Convention:
    """A choice between alternatives, such as `dmy` and `mdy`.

    given: the alternative that an option selects, or empty.
    evidence: for each alternative, the first value that allows no other.
    doubts: the first value with several readings, by the alternative that is customary for it, or by "" if none is.
    """

    def __init__(self, subject: str, advice: str, given: str = "") -> None:
        self._subject = subject
        self._advice = advice
        self._chosen = given
        self.given = given
        self.evidence: dict[str, str] = {}
        self.doubts: dict[str, str] = {}

    def choose(self, readings: dict[str, T], sample: str, customary: str = "") -> T:
        """Return one of a value's valid readings, which are keyed by alternative. `sample` names the value in messages."""
        (alternative, first), *others = readings.items()
        if not others:
            self.evidence.setdefault(alternative, sample)
        elif any(other != first for _, other in others):
            self.doubts.setdefault(customary, sample)
        return readings.get(self._chosen, first)

    def settle(self, note: Callable[[str], None]) -> list[str]:
        """Decide after the first pass. Returns the open question, if there is one."""
        if self.given or not self.doubts:
            return []
        self._chosen, *rivals = self.evidence or self.doubts
        if rivals or not self._chosen:
            doubt = self.doubts.get("") or next(iter(self.doubts.values()))
            return [f"{doubt}: the {self._subject} is ambiguous; {self._advice}"]
        if self.evidence and self.doubts.keys() != {self._chosen}:
            note(f"{self.evidence[self._chosen]} shows that the {self._subject} is {self._chosen!r}")
        return []


class Nulls:
    """The unquoted cells that stand for a missing value in a CSV file. Markers in columns that cannot hold text prove them.

    given: the marker that an option selects, or None.
    """

    def __init__(self, given: str | None) -> None:
        self.given = given
        self._markers = set() if given is None else {given}
        self._evidence: dict[str, str] = {}
        self._in_text: dict[tuple[str, bool, bool], str] = {}
        self._has_bare_text = self._has_bare_cell = self._has_quoted_non_text = False

    def observe(self, text: str, sample: str, *, is_quoted: bool, could_be_text: bool, is_optional: bool) -> None:
        """Collect the evidence of one cell."""
        self._has_bare_cell |= not is_quoted
        if not could_be_text:
            self._has_quoted_non_text |= is_quoted
            if not text or text in NULL_MARKERS:
                self._evidence.setdefault(text, sample)
        elif text not in NULL_MARKERS:
            self._has_bare_text |= not is_quoted
        else:
            self._in_text.setdefault((text, is_quoted, is_optional), sample)

    @property
    def _quotes_mark_text(self) -> bool:
        """Whether `""` differs from an empty cell. It does not if the file quotes everything, even numbers."""
        return self._has_bare_cell or not self._has_quoted_non_text

    def is_empty_string(self, *, is_quoted: bool) -> bool:
        """Whether an empty cell of text is the empty string, because the file writes a missing value differently."""
        has_other_marker = bool(self._markers) and "" not in self._markers and "" not in self._evidence
        return has_other_marker or (is_quoted and self._quotes_mark_text)

    def is_marker(self, text: str, *, is_quoted: bool, could_be_text: bool) -> bool:
        """Whether a cell is a null marker."""
        if is_quoted and could_be_text and self._quotes_mark_text:
            return False
        return text in self._markers or (self.given is None and not could_be_text and text in NULL_MARKERS)

    def settle(self, note: Callable[[str], None], *, is_header_quoted: bool) -> list[str]:
        """Decide after the first pass. Returns the open questions."""
        if self.given is not None:
            return []
        suspects = [
            (marker, is_optional, sample)
            for (marker, is_quoted, is_optional), sample in self._in_text.items()
            if not (is_quoted and self._quotes_mark_text)
        ]
        self._markers = self._evidence.keys() - {""}
        quotes_all_text = is_header_quoted and self._has_bare_cell and not self._has_bare_text  # as R does
        self._markers |= {marker for marker, is_optional, _ in suspects if quotes_all_text or (is_optional and marker == "\\N")}
        questions = []
        for marker, is_optional, sample in suspects:
            if marker in self._evidence and not quotes_all_text:
                note(f"{sample} is read as a missing value, like {self._evidence[marker]}; quote it if it is text")
            elif is_optional and not (self._markers or self._evidence):
                questions.append(f"{sample}: it may be text or a missing value; use --null {marker}, or --null '' for text")
        return questions


class Conventions:
    """All conventions of one file. The arguments are the user's options."""

    def __init__(self, *, decimal: str, date_order: str, zone: tzinfo | None, unix_time: str, null: str | None) -> None:
        self.decimal = Convention("decimal separator", "use --decimal . or --decimal ,", decimal)
        self.date_order = Convention("order of day and month", "use --date-order dmy or --date-order mdy", date_order)
        self.unix_time = Convention("unit", "use --unix-time s or ms, or format a spreadsheet's column as dates", unix_time)
        self.missing_zone = Convention("time zone", "name it, as in --zone UTC or --zone Europe/Berlin")
        self.zone = zone
        self.nulls = Nulls(null)

    def settle(self, note: Callable[[str], None], *, is_header_quoted: bool) -> None:
        """Decide all conventions after the first pass. Raises WrongUsage, which names every option that is needed."""
        questions = self.nulls.settle(note, is_header_quoted=is_header_quoted)
        for convention in (self.decimal, self.date_order, self.unix_time, self.missing_zone):
            questions += convention.settle(note)
        if questions:
            raise bad_input("\n".join(questions))
