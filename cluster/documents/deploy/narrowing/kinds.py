"""The ways in which format 9 and its release narrow the results of a correct program."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple


class Change(Enum):
    """A kind of narrowed result.

    text: what is different, and what keeps the old result.
    needs_author: whether it can change or fail a command when nothing else goes wrong. Such code is not restamped.
    """

    READ = ("omits the stored values that `field.visible` hides from the viewer; to show them, add disclose=True", False)
    RESULT = ("omits the stored values that `field.visible` hides from the sender; to return them, add disclose=True", True)
    REFUSAL = ("omits the stored values that `field.visible` hides from the sender; see disclose=True of its handlers", True)
    ASK = ("omits the fields and stored values that are hidden from its recipient; to send them, add disclose=True", True)
    OPAQUE_ASK = (
        "answers a request without the rows that are hidden from its recipient; to send them, add disclose=True",
        False,
    )
    EVENT = ("reaches only the viewers who may see the stored values in it; to reach all, emit it with disclose=True", False)
    EARLY_EVENT = ("does not reach a viewer whom only a later write admits; to reach that viewer, emit it last", False)
    ROLE = ("denies if the other document cannot say, also under `not`; a deleted key of that space cannot be reused", False)
    ROLE_IN_HANDLER = ("is denied if it reads a role whose document is missing or fails; test the key first", False)
    DECIDING_LINK = ("decides on access, so a deleted key of its source's space cannot be reused", False)
    LINKED_RECORD = ("withholds any field that its source hides and this record does not; give both the same markers", False)
    FEED = ("does not give its full feed to those whom `listing` admits; to grant it, declare `feed`", False)
    HOOK = ("also runs its __post_init__ or __init__ on input; make that harmless to repeat", True)
    REPEATED_NAME = ("answers 400 if it reads a repeated name of a query or form as one value; read it as a list", False)
    UPLOAD = ("serves a stored file that could run as a page as a download; to trust it, set content-disposition", False)
    WEBHOOK = ("accepts deliveries only if its table in `webhook_secrets` has `documents`", False)
    TRUTH_TEST = ("fails if it is a function, iterator or awaitable when its truth is tested; write `is not None`", True)

    def __init__(self, text: str, needs_author: bool) -> None:
        self.text = text
        self.needs_author = needs_author


class Place(NamedTuple):
    """A member or expression whose result is narrower."""

    file: str
    line: int
    name: str
    change: Change

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: `{self.name}` {self.change.text}"
