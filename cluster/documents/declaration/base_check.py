"""Detects code in which one of Moot's base classes (`vendoring.BASES`) admits principals that the author did not name.

Deployed code contains its own copy of a base, and must keep loading. Such code is therefore reported as an exposure, and only a
new deployment of it is rejected.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Collection, Iterator
from typing import TYPE_CHECKING, Final

from cluster.documents.api.document import anyone, is_policy, marks_of
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.state import FieldOptions

if TYPE_CHECKING:
    from cluster.documents.deploy.checks.findings import Finding

_OPEN_DEFAULT: Final = "may_read"
"""The only policy of a base that admits anyone unless it is overridden."""
_HANDLERS: Final = (b"request_compaction", b"claim_reply")
"""One handler of each base, which has the same name in both languages."""
_CHAT_OPTIONS: Final = re.compile(rb"= chatHandlers\(\w+, \{(?![^;]*(\bmayChat\b|\.\.\.))")
_YJS_OPTIONS: Final = re.compile(rb"= yjsParts\(\w+, \{[^;]*\bmayRead\b|yjsVisible\((?![^}]*[{,]\s*(mayRead\b|\.))\{[^}(]*,")
"""Calls, as esbuild prints them, in which release 0.5 ignored a misplaced or misspelled policy."""


def may_contain_base(bundle: bytes) -> bool:
    """Whether an encoded bundle may contain a base. Unlike loading it, this is cheap."""
    return any(name in bundle for name in _HANDLERS)


def check_python_bases(
    declaration: Declaration, modules: Collection[str], located: Callable[[tuple[object, str, str, str]], Finding]
) -> None:
    """Add the findings about a class's use of the bases to its declaration.

    modules: the names of the modules that define the bases.
    """
    cls = declaration.cls
    bases = [kind for kind in cls.__mro__ if kind.__module__.partition(".")[2] in modules]

    for base, mixin, name in _shadowed_members(cls, bases):
        reason = f"{base.__name__}.{name} overrides {mixin.__name__}.{name}"
        instead = f"list {mixin.__name__} before {base.__name__} among the base classes, or rename {mixin.__name__}.{name}"
        finding = located(((mixin, name), "policy", reason, instead))
        if _restricts(mixin, name, vars(base)[name]):
            declaration.exposures.append(f"{finding.file}:{finding.line}: {reason}")
        declaration.undeployable.append(finding)

    holder = next((kind for kind in cls.__mro__ if _OPEN_DEFAULT in vars(kind)), None)
    if holder in bases and not declaration.undeployable:
        reason = f"{cls.__name__} does not override {_OPEN_DEFAULT}, which admits everyone who passes the gate"
        instead = f"write the @read.policy {_OPEN_DEFAULT}, and return True from it if that is intended"
        declaration.undeployable.append(located(((cls, ""), "policy", reason, instead)))


def typescript_exposures(declaration: Declaration, program: bytes) -> Iterator[str]:
    """Yield the policies that a program which release 0.5 built may have lost. Later builds reject such code."""
    decide = declaration.channels.get("decide")
    updates = declaration.fields.get("updates")
    if decide is not None and decide.allow is None and _CHAT_OPTIONS.search(program):
        yield "chatHandlers has no mayChat, so everyone who passes the gate may chat and approve tool calls"
    is_public = updates is not None and updates.visibility == "public"
    if is_public and b"checkedForBase" not in program and _YJS_OPTIONS.search(program):
        yield "yjsVisible has no mayRead, so everyone who passes the gate may read the content"


def _shadowed_members(cls: type, bases: list[type]) -> Iterator[tuple[type, type, str]]:
    """Yield (base, mixin, name) for each member of an author's class that a base takes precedence over."""
    order = cls.__mro__
    for base in bases:
        at = order.index(base)
        for mixin in order[at + 1 :]:
            if mixin in base.__mro__ or mixin in bases:
                continue
            for name in vars(base):
                is_member = not name.startswith("_") and (name in vars(mixin) or name in inspect.get_annotations(mixin))
                if is_member and all(_defers(kind, name) for kind in order[:at]):
                    yield base, mixin, name


def _defers(kind: type, name: str) -> bool:
    """Whether a class leaves a member to its bases, or extends it with `super()`."""
    member = vars(kind).get(name)
    return name not in vars(kind) or (inspect.isfunction(member) and {"super", name} <= set(member.__code__.co_names))


def _restricts(mixin: type, name: str, winner: object) -> bool:
    """Whether a mixin's member may restrict access, so that overriding it with `winner` may admit someone."""
    member = vars(mixin).get(name)
    member = getattr(member, "_moot_declared", member)
    if isinstance(member, FieldOptions):
        return bool(member.visibility != "public")
    if inspect.isfunction(member):
        return member is not anyone and (is_policy(winner) or is_policy(member) or any(mark.allow for mark in marks_of(member)))
    return name in ("compactor", "assistant")
