"""The corrected results: the only differences that today's code may have from a release, for pinned programs."""

import re
from typing import NamedTuple


class Correction(NamedTuple):
    """A kind of difference.

    kind, code: the kind of scenario, and text that its source must contain.
    pattern: a regular expression for the whole of `PATH OLD -> NEW`.
    seed: a scenario that shows the difference, which every run includes.
    restores: an earlier release whose result today's must equal. The entry then covers only the editions of that release.
    """

    kind: str
    pattern: str
    seed: int | None = None
    code: str = ""
    restores: str = ""

    def matches(self, difference):
        scenario = difference.scenario
        return (
            scenario.kind == self.kind
            and any(self.code in source for source in scenario.files.values())
            and (not self.restores or numbers(scenario.edition) <= numbers(self.restores))
            and re.fullmatch(self.pattern, f"{difference.path} {difference.old} -> {difference.new}") is not None
        )


def numbers(version):
    return [int(part) for part in version.split(".")]


CORRECTIONS = {
    "0.6.0": [
        # A class that the project does not list is not deployed.
        Correction("project", r"/(spaces|page)/\w+a\d\S* .+ -> None", seed=0, restores="0.5.0"),
        # A page gets no implied access to other spaces.
        Correction("project", r'\S+/page_spaces .+ -> None|/page/\w+ .+ -> "PERMISSION_DENIED"', seed=4, restores="0.5.0"),
        # Code may link or send to a class that is not deployed.
        Correction("project", r'/result/error "INVALID_BUNDLE" -> None', seed=117, restores="0.5.0"),
        # A user can edit and regenerate after a tool call.
        Correction("chat", r'/result/(refusal "ToolHasRun"|value/(id|attempt) None) -> .+', seed=0, restores="0.5.0"),
        # A reply that has ended keeps its content, and one that fails without a message counts as failed.
        Correction("chat", r"\S+/messages/\w{32}/content .+", seed=100, restores="0.5.0"),
        Correction("chat", r'\S+/status "stopped" -> "failed"', seed=122, restores="0.5.0"),
        # Only a long log is compacted, and later edits do not replace the ask.
        Correction("note", r"/asks/compactor@service/value .+", seed=100, restores="0.5.0"),
        # An index with `of` hides the number of documents.
        Correction("document", r"/result/value/documents 1 -> 0", seed=6, code="of="),
    ],
}
"""By the release that today's code is compared with."""
