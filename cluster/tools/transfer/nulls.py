"""Decides which cells of a CSV file stand for a missing value, in the two passes that `conventions` describes.

Invariant: a null marker that could also be text is read as the file proves. Without proof, its row is refused.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

NULL_MARKERS: Final = ("NULL", "\\N", "NA")
"""What SQL clients, PostgreSQL's text format and R write for a missing value."""


class TypedCell(NamedTuple):
    """A cell, and what its declared type allows.

    text: stripped of spaces, unless the type is a string and the cell is not a null marker.
    could_be_text: whether the type is a string, or has the cell's null marker as a value, like an Enum with the member `NA`.
    """

    text: str
    is_quoted: bool
    is_optional: bool
    is_enum: bool
    could_be_text: bool

    @property
    def favors_none(self) -> bool:
        """Whether the type allows None, and does not declare the text as a member."""
        return self.is_optional and not self.is_enum

    @property
    def is_required_member(self) -> bool:
        """Whether the type declares the text as a member, and does not allow None."""
        return self.is_enum and not self.is_optional


class Nulls:
    """The way in which one file writes a missing value.

    given: the marker that an option selects, or None.
    """

    def __init__(self, given: str | None) -> None:
        self._given = given
        self._markers = set() if given is None else {given}
        self._likely: set[str] = set()  # unproven markers, which apply only where the type favors None
        self._evidence: dict[str, str] = {}  # the first of each marker, and the first empty cell, that cannot be text
        self._markers_in_text: dict[TypedCell, str] = {}
        self._ambiguous: set[TypedCell] = set()
        self._blanks: dict[TypedCell, str] = {}
        self._has_bare_text = self._has_bare_cell = self._has_bare_empty = self._has_quoted_non_text = False
        self._empty_quotes_are_text = given is not None

    def observe(self, cell: TypedCell, sample: str) -> None:
        """Collect the evidence of one cell. `sample` names it in notes."""
        text = cell.text.strip()
        self._has_bare_cell |= not cell.is_quoted
        self._has_bare_empty |= not (cell.is_quoted or cell.text)
        if not cell.could_be_text:
            self._has_quoted_non_text |= cell.is_quoted
            if not text or text in NULL_MARKERS:
                self._evidence.setdefault(text, sample)
        elif text in NULL_MARKERS:
            self._markers_in_text.setdefault(cell, sample)
        else:
            self._has_bare_text |= not cell.is_quoted
            if not text and cell.is_optional:
                self._blanks.setdefault(cell._replace(text=cell.text[:1]), sample)

    def is_marker(self, cell: TypedCell) -> bool:
        """Whether a cell is a null marker. Raises ValueError in the second pass if the cell remains ambiguous."""
        if cell in self._ambiguous:
            raise ValueError(f"{cell.text} is ambiguous; use --null '{cell.text}' for a missing value, or --null '' for text")
        if not cell.could_be_text:
            return cell.text in self._markers or (self._given is None and cell.text in NULL_MARKERS)
        is_known = cell.text in self._markers or (cell.text in self._likely and cell.favors_none)
        return is_known and not self._is_marked_as_text(cell)

    def is_blank_text(self, cell: TypedCell) -> bool:
        """Whether an optional string that is empty or all spaces is text, because the file writes None differently."""
        if cell.text and self._given is not None:
            return True
        has_other_marker = bool(self._markers or self._likely) and "" not in self._markers and "" not in self._evidence
        return has_other_marker or (self._is_marked_as_text(cell) and self._empty_quotes_are_text)

    def _is_marked_as_text(self, cell: TypedCell) -> bool:
        """Whether a cell has quotes that mean something. They do not if the file quotes everything, even numbers."""
        return cell.is_quoted and (self._has_bare_cell or not self._has_quoted_non_text)

    def settle(self, note: Callable[[str], None], *, is_header_quoted: bool) -> None:
        """Decide after the first pass."""
        if self._given is not None:
            return
        suspects = {cell: sample for cell, sample in self._markers_in_text.items() if not self._is_marked_as_text(cell)}
        quotes_all_text = is_header_quoted and self._has_bare_cell and not self._has_bare_text  # as R does
        self._markers = self._evidence.keys() - {""}
        self._markers |= {cell.text for cell in suspects if cell.is_optional and cell.text == "\\N"}
        if quotes_all_text:
            self._markers |= {cell.text for cell in suspects} & {cell.text for cell in self._markers_in_text if cell.is_quoted}
            self._likely = {cell.text for cell in suspects if cell.favors_none}
        # Python's csv module writes None as "" if it quotes all text, and PostgreSQL quotes only where it matters.
        quotes_sparingly = self._has_bare_text and not is_header_quoted
        self._empty_quotes_are_text = bool(self._markers or self._likely) or self._has_bare_empty or quotes_sparingly

        for cell, sample in suspects.items():
            if not self.is_marker(cell):
                if quotes_all_text or not (self._markers or cell.is_required_member):
                    self._ambiguous.add(cell)
                elif not cell.is_required_member:
                    note(f"{sample} is read as text, because the file writes a missing value differently")
            elif cell.text not in self._evidence:
                note(f"{sample} is read as a missing value; use --null '' if it is text")
            elif not quotes_all_text:
                note(f"{sample} is read as a missing value, like {self._evidence[cell.text]}; quote it if it is text")
        for cell, sample in self._blanks.items():
            if self.is_blank_text(cell):
                note(f"{sample} is read as text, because the file writes a missing value differently")
            elif cell.text or self._is_marked_as_text(cell):
                marker = min(self._markers | self._likely, default="")  # the option replaces the file's own marker
                note(f"{sample} is read as a missing value; use --null '{marker}' if it is text")
