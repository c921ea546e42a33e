"""The settings of a space, which its owners choose for all of its documents.

steps_max, state_bytes_max, asks_bytes_max    the shard's leader puts them into each log entry (see `Entry.limits`)
file_bytes_max, files_bytes_max               the shard's leader checks them before it accepts an upload
history_days                                  each node uses it when it deletes old history
http_origins                                  each gateway checks it for cross-origin requests
page_policy                                   each gateway adds it to the Content Security Policy of pages
page_spaces                                   each gateway checks it for the sessions of pages at host names
"""

from __future__ import annotations

import difflib
import math
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import astuple

from cluster.documents.http.content_policy import checked_extension
from cluster.documents.runtime import Limits, Settings
from cluster.documents.state.values.blob import FILE_BYTES_MAX
from cluster.errors import InvalidName, InvalidSetting
from cluster.foundation.access import AccessChange
from cluster.foundation.config import Range, is_origin, number_of
from cluster.ids import check_space

DAY_MS: Final = 86_400_000
PAGE_POLICY: Final = "page_policy"
PAGE_SPACES: Final = "page_spaces"
ORIGINS_MAX: Final = 32
STEPS_MIN: Final = 1_000
STEPS_MAX: Final = 2_000_000
"""The highest step budget. A handler can block its node until the budget is used up (see `moot bench steps` and
docs/performance.md).
"""
STATE_BYTES_MIN: Final = 1_024
ASKS_BYTES_MIN: Final = 1_024
FILE_BYTES: Final = 25 * 1024 * 1024
FILES_BYTES: Final = 256 * 1024 * 1024
FILES_BYTES_MAX: Final = 16 * 1024 * 1024 * 1024

_USUAL: Final = Settings()
_AS_CONFIGURED: Final = "as the nodes are configured"


class SpaceSettings(Struct, frozen=True, array_like=True):
    """The settings that the owners of a space have overridden. None means the default.

    changes: the latest changes, oldest first.
    """

    space: str
    steps_max: int | None = None
    state_bytes_max: int | None = None
    history_days: int | None = None
    http_origins: tuple[str, ...] | None = None
    changes: tuple[AccessChange, ...] = ()
    asks_bytes_max: int | None = None
    file_bytes_max: int | None = None
    files_bytes_max: int | None = None
    page_policy: str | None = None
    page_spaces: tuple[str, ...] | None = None

    def encodable(self) -> tuple[Any, ...]:
        """Return the fields as every release encodes them: trailing defaults from `asks_bytes_max` onward are omitted."""
        members = astuple(self)
        while len(members) > _FIRST_MEMBERS and members[-1] is None:
            members = members[:-1]
        return members

    @property
    def limits(self) -> Limits | None:
        """The space's execution limits, or None if they are all defaults."""
        limits = Limits(self.steps_max or 0, self.state_bytes_max or 0, self.asks_bytes_max or 0)
        return None if limits == Limits() else limits


_FIRST_MEMBERS: Final = SpaceSettings.__struct_fields__.index("asks_bytes_max")


class SettingsIndex:
    """A node's index of the settings of all spaces.

    by_space: the settings of each space that has any.
    limits: the limits of each space that overrides the defaults.
    sites: the spaces that each cross-origin site may use.
    page_policies: the `page_policy` of each space that has one.
    open_to_pages: the other spaces that the pages at each space's host names may use.
    history_ms: the minimum history retention for spaces that do not set their own.
    """

    def __init__(self, history_ms: float) -> None:
        self.by_space: dict[str, SpaceSettings] = {}
        self.limits: dict[str, Limits] = {}
        self.sites: dict[str, frozenset[str]] = {}
        self.page_policies: dict[str, str] = {}
        self.open_to_pages: dict[str, set[str]] = {}
        self.history_ms = history_ms
        self._kept_ms: dict[str, float] = {}
        self._some_cut = False

    def adopt(self, settings: tuple[SpaceSettings, ...]) -> None:
        """Adopt the settings from new cluster metadata."""
        if settings == tuple(self.by_space.values()):
            return

        self.by_space = {each.space: each for each in settings}
        self.limits = {each.space: each.limits for each in settings if each.limits is not None}
        self._kept_ms = {
            each.space: each.history_days * DAY_MS or math.inf for each in settings if each.history_days is not None
        }
        self._some_cut = any(kept_ms < math.inf for kept_ms in self._kept_ms.values())

        self.page_policies = {each.space: each.page_policy for each in settings if each.page_policy}
        self.sites = {}
        self.open_to_pages = {}
        for each in settings:
            for space in each.page_spaces or ():
                self.open_to_pages.setdefault(space, set()).add(each.space)
            for site in each.http_origins or ():
                self.sites[site] = self.sites.get(site, frozenset()) | {each.space}

    def kept_ms(self, space: str) -> float:
        """Return a space's minimum history retention, which is infinite if all commands are kept."""
        return self._kept_ms.get(space, self.history_ms)

    @property
    def kept_ms_max(self) -> float:
        """The longest history retention of any space."""
        return max([self.history_ms, *self._kept_ms.values()])

    @property
    def cuts_history(self) -> bool:
        """Whether any space may delete old commands."""
        return self.history_ms < math.inf or self._some_cut


class SettingDefinition(NamedTuple):
    """The definition of one space setting.

    legal: the range of valid numbers, or a description of the valid values if the setting is not a number.
    usual: the default value, for display.
    about: a human-readable description.
    """

    legal: Range | str
    usual: str
    about: str

    @property
    def shape(self) -> str:
        """A human-readable description of the valid values."""
        return str(self.legal)


SETTINGS: Final[Mapping[str, SettingDefinition]] = {
    "steps_max": SettingDefinition(
        Range(STEPS_MIN, STEPS_MAX),
        str(_USUAL.steps_max),
        "steps of one message, creation or alarm, as in the budget of handlers",
    ),
    "state_bytes_max": SettingDefinition(
        Range(STATE_BYTES_MIN, _USUAL.state_bytes_max),
        str(_USUAL.state_bytes_max),
        "bytes of one document; a larger one can only become smaller",
    ),
    "asks_bytes_max": SettingDefinition(
        Range(ASKS_BYTES_MIN, _USUAL.state_bytes_max),
        str(_USUAL.asks_bytes_max),
        "bytes of a document's open questions; each has 128 more than its request",
    ),
    "file_bytes_max": SettingDefinition(
        Range(0, FILE_BYTES_MAX), str(FILE_BYTES), "bytes of one uploaded file; 0 takes none of more than 256 KiB"
    ),
    "files_bytes_max": SettingDefinition(
        Range(0, FILES_BYTES_MAX), str(FILES_BYTES), "bytes of all uploaded files of one document"
    ),
    "history_days": SettingDefinition(
        Range(0, 36_500), _AS_CONFIGURED, "how long old commands are kept at least; 0 keeps everything"
    ),
    "http_origins": SettingDefinition(
        f"at most {ORIGINS_MAX} of http[s]://host[:port]", _AS_CONFIGURED, "further web sites whose pages may use the documents"
    ),
    PAGE_POLICY: SettingDefinition("DIRECTIVE SOURCE ...; ...", "none", "additions to the Content Security Policy of pages"),
    PAGE_SPACES: SettingDefinition(
        f"at most {ORIGINS_MAX} space names", "none", "spaces whose pages may use the documents from their host names"
    ),
}


NEWER: Final = frozenset(("asks_bytes_max", "file_bytes_max", "files_bytes_max"))
"""The settings that releases before 0.3 do not support."""


def given_settings(of: SpaceSettings | None) -> dict[str, str]:
    """Return the overridden settings by name, as JSON values."""
    values = {name: getattr(of, name, None) for name in SETTINGS}
    return {name: msgspec.json.encode(value).decode() for name, value in values.items() if value is not None}


def parse(name: str, encoded: str) -> int | str | tuple[str, ...] | None:
    """Parse a setting's value from JSON. Raises InvalidSetting.

    A number may also be a string, with a unit if it counts bytes. A list may also be a comma-separated string.
    """
    described = SETTINGS.get(name)
    if described is None:
        near = difflib.get_close_matches(name, SETTINGS, n=1)
        meant = f"did you mean {near[0]}?" if near else f"there are {', '.join(SETTINGS)}"
        raise InvalidSetting(f"a space has no setting {name[:63]!r}; {meant}", setting=name[:63])

    try:
        value = msgspec.json.decode(encoded)
    except (msgspec.DecodeError, RecursionError):
        raise _invalid_setting(name, described, encoded) from None
    if value is None:
        return None

    if name == PAGE_POLICY:
        if not isinstance(value, str):
            raise _invalid_setting(name, described, value)
        try:
            return checked_extension(value) or None
        except ValueError as error:
            raise _invalid_setting(name, described._replace(legal=str(error)), value) from None

    if isinstance(described.legal, Range):
        number: Any = number_of(name, value) if isinstance(value, str) else value
        if number in described.legal:
            return int(number)
        raise _invalid_setting(name, described, value)

    listed = [part.strip() for part in value.split(",") if part.strip()] if isinstance(value, str) else value
    is_valid = _is_space if name == PAGE_SPACES else _is_origin
    if not isinstance(listed, list) or len(listed) > ORIGINS_MAX or not all(map(is_valid, listed)):
        raise _invalid_setting(name, described, value)
    return tuple(dict.fromkeys(each.lower() for each in listed))


def _is_origin(value: Any) -> bool:
    return isinstance(value, str) and is_origin(value)


def _is_space(value: Any) -> bool:
    try:
        check_space(value if isinstance(value, str) else "")
    except InvalidName:
        return False
    return True


def _invalid_setting(name: str, described: SettingDefinition, value: object) -> InvalidSetting:
    text = str(value)[:200]
    legal = described.shape
    return InvalidSetting(f"{name} = {text} is not legal: {legal}", setting=name, value=text, legal=legal)
