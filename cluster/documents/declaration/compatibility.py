"""Compares two versions of a document class: which fields carry over, what needs an upgrade hook, and which messages would
break.

Needs nothing: new fields with a default, removed fields, new handlers, new optional parameters. `field(was="old")` renames.
A type carries over too if nothing can be lost (see state/conversion.py). Everything else needs `@on.upgrade(since=...)`, for
the document or for one kind of record.

Invariant: fields that carry over can be made from any state of the old class. Nothing here looks at a document.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from types import CodeType, FunctionType
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from cluster.documents.declaration.declaration import NO_CONSTRUCT
from cluster.documents.declaration.schema import document_schema
from cluster.documents.handlers.alarms import KEPT_CLASS
from cluster.documents.state import StateType, state_type
from cluster.documents.state.conversion import (
    PARTS,
    READABLE,
    Conversion,
    Conversions,
    Unconvertible,
    alike,
    for_new_field,
    members,
    name_before,
    renumbered,
    shown,
    source_of,
)
from cluster.documents.state.dicts import DictType
from cluster.documents.state.lists import ListType
from cluster.documents.state.record import RecordType
from cluster.documents.state.scalars import (
    DatetimeType,
    DateType,
    DecimalType,
    IntType,
    PrincipalType,
    StrType,
    TimedeltaType,
    UuidType,
)
from cluster.documents.state.sets import OrderedSetType
from cluster.documents.state.table import TableType, unsendable
from cluster.documents.state.tuples import FixedTupleType, TupleType
from cluster.documents.state.types import MembersType, OptionalType

if TYPE_CHECKING:
    from cluster.documents.declaration.channels import Channel
    from cluster.documents.declaration.declaration import Declaration
    from cluster.documents.handlers.flows import FlowDeclaration, StepDeclaration


@dataclass(frozen=True, slots=True)
class Change:
    """A difference that the new class does not take over by itself.

    where: the name of the field or handler.
    code: `upgrade` (the state needs a hook), `message` (clients of the old code would be refused), `version`, `armed`,
    or `flow` (a flow that waits could not go on).
    """

    where: str
    code: str
    reason: str
    replacement: str


@dataclass(frozen=True, slots=True)
class Carried:
    """sources: the old field that each new field takes its value from.

    changes: differences that only a hook can settle.
    dropped: old fields that end, also of records: `Bid.cents`. With each, the new fields of its type: it may be one of them.
    conversions: how values become those of the new field, where it cannot read them as they are stored.
    """

    sources: dict[str, str]
    changes: tuple[Change, ...]
    dropped: dict[str, tuple[str, ...]]
    conversions: dict[str, Conversion] = field(default_factory=dict)


def _not_run(hook: Callable[..., Any], record: type, row: Any) -> Any:
    raise AssertionError("hooks run in an upgrade only")


def carried(old: Declaration, new: Declaration, run: Callable[[Callable[..., Any], type, Any], Any] = _not_run) -> Carried:
    """How the fields of `old` become those of `new`. run: calls the hook of a class of records with an old one."""
    sources: dict[str, str] = {}
    changes: list[Change] = []
    conversions: dict[str, Conversion] = {}
    hooks = new.record_upgrades.items()
    found = Conversions(
        {record: functools.partial(run, hook, record) for (since, record), hook in hooks if since == old.version}
    )
    old_types, new_types = (
        {name: spec.type for name, spec in each.fields.items() if not name.startswith("-")} for each in (old, new)
    )
    for name, spec in new.fields.items():
        said = old.fields[name].was if name in old.fields else None
        source = name_before(name, spec.was, old.fields, said, newer=new.semantics >= 2)
        before = old.fields.get(source)
        if before is not None and source in sources.values():
            changes.append(Change(name, "upgrade", f"two fields were {source}", "rename one field to one field"))
        elif before is not None:
            try:
                conversion = found.find(before.type, spec.type) if new.semantics >= 2 else _as_before(before.type, spec.type)
            except Unconvertible as error:
                instead = f"{error.instead}, or {_hook(old)}" if error.instead else _hook(old)
                changes.append(Change(name, "upgrade", f"field {name}: {error}", instead))
                continue
            sources[name] = source
            if conversion.is_needed():
                conversions[name] = conversion
        elif not spec.has_default and not name.startswith("-"):
            what = f"field {name} is new and has no default" if source == name else f"field {name} was no {source} before"
            instead = for_new_field(alike(spec.type, old_types, new.fields))
            changes.append(Change(name, "upgrade", what, f"{instead}, or {_hook(old)}"))
    kept = set(sources.values())
    dropped = {name: alike(kind, new_types, sources) for name, kind in old_types.items() if name not in kept}
    return Carried(sources, tuple(changes), dropped | found.dropped, conversions)


def misnamed(old: Declaration, new: Declaration) -> list[Change]:
    """Fields that were renamed from one that the newest version does not have. Their values would be lost."""
    unknown = [spec for name, spec in new.fields.items() if spec.was is not None and not {name, spec.was} & old.fields.keys()]
    ending = lost(old, new) if unknown and new.semantics >= 2 else ()
    correct = f"correct it: {', '.join(ending)} would be lost"
    return [Change(one.name, "upgrade", f"field {one.name} was no {one.was} before", correct) for one in unknown if ending]


def _as_before(old: StateType, new: StateType) -> Conversion:
    """The rule for code of format 1, which converts nothing. Raises Unconvertible."""
    if why := unreadable(old, new):
        raise Unconvertible(why)
    return READABLE


def lost(old: Declaration, new: Declaration) -> dict[str, tuple[str, ...]]:
    """Old fields whose values nothing takes over, each with new fields of its type. What a hook reads counts as taken over."""
    hooks: list[Callable[..., Any]] = [hook.function for since, hook in new.upgrades.items() if since >= old.version]
    hooks += [hook for (since, _), hook in new.record_upgrades.items() if since == old.version]
    read = names_in(hooks, new.cls)
    return {name: like for name, like in carried(old, new).dropped.items() if name.rpartition(".")[2] not in read}


def unread(old: Declaration, new: Declaration) -> list[Change]:
    """What clients of `old` see and `new` does not show under that name, also of records. Typed clients have it as a member."""
    before, after = document_schema(old), document_schema(new)
    gone = _shown(before) - _shown(after)
    records = after.get("$defs", {})
    fix = "tell those who wrote them, or show it under both names"
    return [
        Change(name, "message", f"clients that were written for the code of today read {name}", fix)
        for name in sorted(gone)
        if "." not in name or name.partition(".")[0] in records
    ]


def _shown(schema: dict[str, Any]) -> set[str]:
    found = {*schema.get("fields", {}), *schema.get("views", {})}
    for record, described in schema.get("$defs", {}).items():
        properties = described.get("properties", {}).items()
        found |= {f"{record}.{name}" for name, kind in properties if kind.get("visible") != "private"}
    return found


def names_in(functions: Iterable[Callable[..., Any]], cls: type) -> set[str]:
    """Every name in these functions, and in the functions of the author that they name."""
    found: set[str] = set()
    pending = list(functions)
    seen = set(pending)
    while pending:
        function = pending.pop()
        names = set(_names_of(function.__code__))
        found.update(names, getattr(function, "_moot_names", ()))  # a function in WebAssembly says itself what it uses
        for name in names:
            for named in (inspect.getattr_static(cls, name, None), function.__globals__.get(name)):
                if isinstance(named, FunctionType) and named not in seen and not _is_ours(named):
                    seen.add(named)
                    pending.append(named)
    return found


def _is_ours(function: FunctionType) -> bool:
    module: str = function.__globals__.get("__name__", "")
    return module.partition(".")[0] == __name__.partition(".")[0]


def _names_of(code: CodeType) -> Iterator[str]:
    """The names and texts in some code, with its lambdas, comprehensions and inner functions."""
    yield from code.co_names
    for constant in code.co_consts:
        for each in constant if isinstance(constant, tuple | frozenset) else (constant,):
            if isinstance(each, CodeType):
                yield from _names_of(each)
            elif isinstance(each, str):
                yield each


def hooks_needed(old: Declaration, new: Declaration) -> list[Change]:
    """Changes of the state that nothing in `new` settles. A hook that starts from the old version settles those of the fields
    that it names; the others would lose their values.
    """
    changes = carried(old, new).changes
    hook = new.upgrades.get(old.version)
    if hook is None:
        return list(changes)
    if not changes or new.semantics < 2:
        return []
    named = names_in([hook.function], new.cls)
    return [
        replace(change, replacement=f"set it in {hook.function.__name__}") for change in changes if change.where not in named
    ]


def messages_refused(old: Declaration, new: Declaration) -> list[Change]:
    """Messages that clients of `old` may send and that `new` would refuse."""
    changes = []
    for name, channel in old.channels.items():
        successor = new.channels.get(name)
        if successor is None:
            changes.append(Change(name, "message", f"channel {name} is gone: its messages would be refused", _KEEP))
        else:
            changes += _parameters_refused(channel, successor)
    changes += _requests_refused(old, new)
    later = [(channel, new.alarms.get(name)) for name, channel in old.alarms.items()]
    later += [(channel, new.answers.get(name)) for name, channel in old.answers.items() if name not in old.after_sends]
    for before, after in later:
        changes += _parameters_refused(before, after) if after is not None else []
    return changes + _parameters_refused(old.construct or NO_CONSTRUCT, new.construct or NO_CONSTRUCT)


def _requests_refused(old: Declaration, new: Declaration) -> list[Change]:
    """HTTP requests that clients of `old` may make and that `new` would refuse."""
    after = {(route.method, route.shape): route for route in new.routes.all}
    changes = []
    for route in old.routes.all:
        successor = after.get((route.method, route.shape))
        where = route.function.__name__
        if successor is None:
            changes.append(Change(where, "message", f"nothing takes {route.method} {route.path} any more", _KEEP))
            continue
        for was, now in zip(route.parts, successor.parts, strict=True):
            if not isinstance(was, str) and not isinstance(now, str) and now[1] and not was[1]:
                reason = f"{route.method} {route.path}: {was[0]} was any text and is a number"
                changes.append(Change(where, "message", reason, "keep it a str, or deploy with --force"))
    return changes


_KEEP = "keep it and let it refuse, or deploy with --force"


def _parameters_refused(old: Channel, new: Channel) -> list[Change]:
    where = new.name or "construct"
    after = {parameter.name: parameter for parameter in new.parameters}
    before = {parameter.name: parameter for parameter in old.parameters}
    changes = []
    for name, parameter in before.items():
        successor, was_sent = after.get(name), not unsendable(parameter.type, by_default=False)
        if successor is None:
            changes.append(Change(where, "message", f"{where} takes no {name} any more", "keep it, or deploy with --force"))
        elif was_sent and (why := unreadable(parameter.type, successor.type, wire=True)):
            changes.append(
                Change(where, "message", f"{where}.{name}: {why}", "keep its type and values, or deploy with --force")
            )
        elif successor.required and not parameter.required:
            changes.append(Change(where, "message", f"{where} needs {name} now", "give it a default, or deploy with --force"))
    added = [name for name, parameter in after.items() if parameter.required and name not in before]
    fix = "give it a default, or deploy with --force"
    return changes + [Change(where, "message", f"{where} needs {name} now", fix) for name in added]


def handlers_gone(armed: Iterable[str], new: Declaration) -> list[Change]:
    """Handlers that pending alarms or asks will call, and steps at which flows wait, that `new` does not have."""
    known = new.handlers
    gone = sorted(name for name in set(armed) if name not in known and not name.startswith(KEPT_CLASS))
    return [Change(name, "armed", f"handler {name} is gone, and something pending names it", _keep(name, new)) for name in gone]


def _keep(name: str, new: Declaration) -> str:
    """What to write. Of several things that one await waits for, the second is called `moves+2`."""
    flow, _, step = name.partition("+")[0].partition(".")
    return f'keep the name of its await: `step="{step}"`' if flow in new.flows else "keep it until nothing waits for it"


def flows_changed(old: Declaration, new: Declaration) -> dict[str, Change]:
    """Why flows of the old code cannot go on in the new one, though it has their steps. By what of theirs is pending."""
    found: dict[str, Change] = {}
    for name, step in old.steps.items():
        flow = name.partition(".")[0]
        after = new.flows[flow].steps.get(step.name) if flow in new.flows else None
        if after is None:
            if name in new.handlers:  # one of several questions of another await is called so
                found[name] = Change(
                    name, "armed", f"no await is called {name} any more, and flows wait there", _keep(name, new)
                )
            continue
        missing = [f"`{one}`" if " " in one else one for one in after.kept if one not in step.kept]
        if missing:
            reason = f"flows that wait at {name} have no {', '.join(missing)}, which the new code reads there"
            found[name] = Change(name, "flow", reason, "set it behind the await, or keep it in a field with a default")
        elif not after.named and _alike(step, old.flows[flow], new.flows[flow]):
            label = _label(step)
            reason = f"several awaits are called {flow}.{label}, and they have changed, so nobody knows which one flows wait at"
            found[name] = Change(name, "flow", reason, f'give them names: `step="{step.name}"` for this one')
    for handlers, others in ((old.answers, new.answers), (old.alarms, new.alarms)):
        for name in sorted(handlers.keys() - others.keys()) if old.flows else ():
            if name in new.handlers:
                found[name] = Change(
                    name, "flow", f"flows wait at {name} for something else", "give the new await another name"
                )
    return found | dict(_classes_changed(old, new))


def _alike(step: StepDeclaration, old: FlowDeclaration, new: FlowDeclaration) -> bool:
    """Whether one of several awaits of one name was added, removed or changed, apart from those that the author has named."""
    label, named = _label(step), {each.name for each in new.steps.values() if each.named}
    before, after = (
        [each.text for each in flow.steps.values() if _label(each) == label and each.name not in named] for flow in (old, new)
    )
    return before != after and max(len(before), len(after)) > 1


def _label(step: StepDeclaration) -> str:
    """The name of a step without the number that tells it from others."""
    return step.name if step.named else step.name.partition("-")[0]


def _classes_changed(old: Declaration, new: Declaration) -> Iterator[tuple[str, Change]]:
    """Classes of the author whose objects flows may keep, if the new code does not read them. It reads them as messages."""
    for name, before in old.classes.items() if old.flows else ():
        try:
            kind = state_type(before, owner=before)
        except (TypeError, ValueError):
            continue  # no flow has kept one
        try:
            why = unreadable(kind, state_type(new.classes[name], owner=new.classes[name]), wire=True)
        except (LookupError, TypeError, ValueError):
            why = f"{name} is gone"
        if why:
            yield (
                KEPT_CLASS + name,
                Change(name, "flow", f"flows have kept a {name}: {why}", "keep it as it was until they end"),
            )


def place_after(place: list[Any], old: Declaration, new: Declaration, sources: dict[str, str]) -> list[Any]:
    """The way to a value of the state after an upgrade, in which fields may have got other names. sources: see Carried."""
    name = next((name for name, source in sources.items() if source == place[0]), None)
    if name is None:
        return place
    found, before, after = [name], old.fields[place[0]].type, new.fields[name].type
    for step in place[1:]:
        before, after = before.without_none, after.without_none
        if isinstance(before, RecordType) and isinstance(after, RecordType):
            now = next((each for each in after.fields if source_of(before, after, each) == step), step)
            before, after, step = before.fields[step], after.fields.get(now, after), now
        elif isinstance(before, TableType) and isinstance(after, TableType):
            before, after = before.row, after.row
        elif isinstance(before, DictType) and isinstance(after, DictType):
            before, after = before.value, after.value
        found.append(step)
    return found


def _hook(old: Declaration) -> str:
    return f"write a hook: @on.upgrade(since={old.version})"


_ALSO_READ_AS: Final[dict[type[StateType], tuple[type[StateType], ...]]] = {
    IntType: (DecimalType,),
    **dict.fromkeys((DateType, DatetimeType, PrincipalType, TimedeltaType, UuidType), (StrType,)),
}
"""Types that read every message that a client makes for another one."""
_ARRAYS: Final = (ListType, TupleType)
"""Types that read every array of items that they can read."""


class _Texts(NamedTuple):
    """How to say why a type cannot be read as another one. By default the other one is a later version.

    field: of fields that only the giver has; empty if they are no obstacle. unset: of such that have a default, if that makes a
    difference.
    """

    other: str = "it was {} and is {}"
    member: str = "{!r} was {} and is {}"
    members: str = "{} has lost {}"
    field: str = "{} has no {} any more"
    needed: str = "{} is new and has no default"
    default: str = "{} has no default any more"
    unset: str = ""


_VERSIONS: Final = _Texts()


def texts_of_link(giver: str, taker: str) -> _Texts:
    """How to say why a link of the space `taker` does not fit an export. It leaves out what it does not know."""
    return texts_of_message(giver, taker)._replace(field="", unset="")


def texts_of_message(giver: str, taker: str) -> _Texts:
    """How to say why the space `taker` does not take what another one sends."""
    return _Texts(
        other=f"it is {{}} in {giver} and {{}} in {taker}",
        member=f"{{!r}} is {{}} in {giver} and {{}} in {taker}",
        members=f"{{}} has {{}} only in {giver}",
        field=f"{{}} has {{}} only in {giver}",
        needed=f"{{}} is needed in {taker}, and not in {giver}",
        default=f"{{}} has a default only in {giver}",
        unset=f"{{}} has {{}} only in {giver}: messages that set it are refused until {taker} has it",
    )


def unreadable(old: StateType, new: StateType, *, wire: bool = False, texts: _Texts = _VERSIONS) -> str:
    """Why values of type `old` cannot be read as `new`; empty when they can.

    wire: whether they come from clients of the old code. Then a record may not have lost a field, and every reason is named.
    texts: how to say why, if the types are not versions of one.
    """
    return _unreadable(old, new, wire, set(), texts)


def _unreadable(old: StateType, new: StateType, wire: bool, seen: set[tuple[int, int]], texts: _Texts) -> str:
    if old is new or (id(old), id(new)) in seen:
        return ""
    seen.add((id(old), id(new)))
    if isinstance(new, OptionalType):
        return _unreadable(old.without_none, new.inner, wire, seen, texts)
    if isinstance(old, RecordType) and isinstance(new, RecordType):
        return _members_unreadable(old, new, wire, seen, texts)
    if wire and isinstance(old, MembersType) and isinstance(new, MembersType):
        return _members_unreadable(old, new, wire, seen, texts)
    if wire and isinstance(old, FixedTupleType) and isinstance(new, FixedTupleType):
        return _tuple_unreadable(old, new, seen, texts)
    before, after = members(old), members(new)
    if before is not None and after is not None and (wire or type(old) is type(new)):
        gone = before.keys() - after.keys()
        if gone:
            return texts.members.format(old.name, ", ".join(sorted(repr(one[1]) for one in gone)))
        return renumbered(old, new, texts.member) if wire else ""
    if type(old) is not type(new) and not (wire and isinstance(old, (*_ARRAYS, OrderedSetType)) and isinstance(new, _ARRAYS)):
        named = before is not None and isinstance(new, StrType) and all(kind is str for kind, _ in before)
        readable = wire and (named or type(new) in _ALSO_READ_AS.get(type(old), ()))
        return "" if readable else texts.other.format(old.name, new.name)
    if getattr(old, "key_field", None) != getattr(new, "key_field", None):
        return "its rows have another key"
    parts = [(getattr(old, part), getattr(new, part)) for part in PARTS if isinstance(getattr(old, part, None), StateType)]
    if not parts and (old.name != new.name or old.json_schema({}) != new.json_schema({})):
        return texts.other.format(old.name, new.name)
    if wire and isinstance(old, DictType) and isinstance(old.key, FixedTupleType | TupleType):
        was, now = old.key, new.key  # type: ignore[attr-defined]
        if was.json_schema({}) != now.json_schema({}):  # the text of such a key has one form only
            return texts.other.format(shown(was), shown(now))
    return next((why for one, other in parts if (why := _unreadable(one, other, wire, seen, texts))), "")


def _members_unreadable(old: MembersType, new: MembersType, wire: bool, seen: set[tuple[int, int]], texts: _Texts) -> str:
    reasons = _misfits(old, new, wire, seen, texts)
    return "; ".join(reasons) if wire else next(reasons, "")


def _misfits(old: MembersType, new: MembersType, wire: bool, seen: set[tuple[int, int]], texts: _Texts) -> Iterator[str]:
    for name, kind in new.fields.items():
        if name not in old.fields:
            if name not in new.defaults:
                yield texts.needed.format(f"{new.name}.{name}")
        elif why := _unreadable(old.fields[name], kind, wire, seen, texts):
            yield f"{new.name}.{name}: {why}"
        elif wire and name in old.defaults and name not in new.defaults:
            yield texts.default.format(f"{new.name}.{name}")
    unset = [name for name in old.defaults if name not in new.fields] if texts.unset else []
    gone = [name for name in old.fields if name not in new.fields and name not in unset]
    if wire and gone and texts.field:
        yield texts.field.format(new.name, ", ".join(gone))
    if wire and unset:
        yield texts.unset.format(new.name, ", ".join(unset))


def _tuple_unreadable(old: FixedTupleType, new: FixedTupleType, seen: set[tuple[int, int]], texts: _Texts) -> str:
    """Of messages. Clients send an array, so members of the same place must be of the same name."""
    both = min(len(old.items), len(new.items))
    if old.of is not tuple and new.of is not tuple and old.names[:both] != new.names[:both]:
        return texts.other.format(shown(old), shown(new))
    for place in range(both):
        if why := _unreadable(old.items[place], new.items[place], True, seen, texts):
            return f"{new.name}.{new.names[place]}: {why}"
    if len(old.items) > both:
        return texts.field.format(new.name, old.names[both])
    needed, given = len(new.items) - len(new.defaults), len(old.items) - len(old.defaults)
    if needed > both:
        return texts.needed.format(f"{new.name}.{new.names[both]}")
    return texts.default.format(f"{new.name}.{new.names[given]}") if needed > given else ""
