"""Where the mutable values of the state are while a command runs.

To authors they are ordinary objects. What is stored is the object itself, and not a copy. What was removed can be changed and
stored again. For a while an object may even be in several places, as when two rows are swapped, or when a task is put into
`done` first and taken out of `todo` then. But the state is a tree: when the command ends, each object has one place, or the
command fails and names the line that stored it again.

`_parent` and `_slot` of a node are one of its places, or None. `Journal.shared` has the others. A write below a node is logged
at each of its places, and nowhere if it has none, so the log leads to the same tree as the writes. The command pays for each
place.

Invariant: for each node that is physically in an attached container, one of the two tells so. Containers that are not in a
document promise nothing: what they hold may live elsewhere. Under rules before 2, values are copied when they are stored, and
what was removed cannot be written.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from cluster.documents.meter import METER, charge
from cluster.documents.state.errors import StaleHandle, StoredTwice
from cluster.documents.state.journal import Journal, Path, Shared, Write
from cluster.documents.state.node import Node, check_depth, set_lifetime, set_parent, set_slot

if TYPE_CHECKING:
    from cluster.documents.state.types import StateType


WRITTEN_SHIFT: Final = 5
"""Bytes that are written for one step, as a power of two."""
_WRITTEN_PER_STEP: Final = 1 << WRITTEN_SHIFT


def charge_written(size: int) -> None:
    """Pay for a value that is written. Code of format 1 does so for nothing."""
    if size >= _WRITTEN_PER_STEP and METER.semantics >= 2:
        charge(size >> WRITTEN_SHIFT)


def depth_of(node: Node) -> int:
    """How many nodes are above this one."""
    depth = 0
    while (parent := node._parent) is not None:
        depth += 1
        node = parent
    return depth


def taken(kind: StateType, value: Any, parent: Node) -> Any:
    """Check a mutable value that will be stored below `parent`, and return what is stored. Raises TypeError or ValueError."""
    if METER.semantics < 2:
        return kind.admit(value, 0 if parent._moot_is_root else depth_of(parent) + 1)
    new = kind.take(value)
    if new is None or new._moot_is_new():
        return new
    above: list[Node] = []
    node: Node | None = parent
    while node is not None:
        above.append(node)
        node = node._parent
    _check_below(new, above)
    return new


def _check_below(value: Node, above: list[Node]) -> None:
    """Raise ValueError when a value would contain itself, or be nested too deeply. above: the nodes that it will be below."""
    check_depth(len(above) - above[-1]._moot_is_root)
    if any(node is value for node in above):
        raise ValueError(f"a {type(value).__name__} cannot contain itself")
    parts = value._moot_parts()
    if parts:
        charge(1 + len(parts) // 8)
        above = [value, *above]
        for _, part in parts:
            _check_below(part, above)


def place(value: Any, parent: Node, slot: Any, journal: Journal | None = None) -> None:
    """Give a value the place at which the caller stores it. Only nodes need one.

    journal: of the running command, if `parent` belongs to a document. A free container leaves a value where it lives.
    """
    if not isinstance(value, Node):
        return
    home, before = value._parent, value._slot
    is_new = home is None and (journal is None or value._moot_is_new())
    if home is not None:
        if journal is None:
            return
        if journal.shared or _top(home)._moot_is_root:
            journal.share(value, home, before)
        journal.undo.append((partial(_return, value, home, before),))
    set_parent(value, parent)
    set_slot(value, slot)
    if journal is not None:
        set_lifetime(value, journal.lifetime or journal.handles())
        if not is_new or (value._moot_has_alike and value._moot_part_alike(journal)):
            value._date(journal)
            _place_below(value, journal)


def _place_below(value: Node, journal: Journal) -> None:
    """Find the parts of a value that live elsewhere, or are in it twice: they have one more place now."""
    seen: set[int] = set()
    for slot, part in value._moot_parts():
        if part._parent is not value or id(part) in seen:
            place(part, value, slot, journal)
        else:
            part._date(journal)
            _place_below(part, journal)
        seen.add(id(part))


def claim(value: Any, parent: Node, slot: Any, journal: Journal) -> None:
    """Place a value whose parts may belong to a document that ends now."""
    if isinstance(value, Node):
        _return(value, parent, slot)
        value._date(journal)
        for at, part in value._moot_parts():
            claim(part, value, at, journal)


def release(value: Any, parent: Node, slot: Any, journal: Journal | None) -> None:
    """Take a value from the place at which the caller had stored it."""
    if not isinstance(value, Node):
        return
    home, before = value._parent, value._slot
    places: list[tuple[Node | None, Any]] = []
    if journal is not None and journal.shared and (others := journal.places(value)):
        places = [(home, before), *others]
        gone = next((number for number, place in enumerate(places) if place[0] is parent and place[1] == slot), None)
        if gone is None:  # a list has moved its elements since
            gone = next((number for number, place in enumerate(places) if place[0] is parent), None)
        if gone is not None:
            del places[gone]
            while places and _has_left(value, *places[0]):
                del places[0]
            journal.shared[id(value)].places = places[1:]  # type: ignore[assignment]  # only the first may be None
    elif home is not parent:
        return
    if journal is not None:
        journal.undo.append((partial(_return, value, home, before),))
    if places:
        _return(value, *places[0])
    else:
        set_parent(value, None)
        if parent._moot_is_list:
            set_slot(value, None)


def _has_left(value: Node, parent: Node | None, slot: Any) -> bool:
    """Whether a value is no longer at one of its places. A container that is in no document does not say so when it gives
    something away.
    """
    return parent is not None and parent._locate(value, slot) is None


def tables_of(row: Node, journal: Journal) -> Sequence[tuple[Node, Any]]:
    """The tables that hold a row, each with the row's name there."""
    if journal.shared:
        return [place for place in _places(row, journal) if place[0]._moot_is_table]
    table = row._parent
    return () if table is None or not table._moot_is_table else ((table, row._slot),)


def _return(value: Node, parent: Node | None, slot: Any) -> None:
    """Put a value back to one of its places."""
    set_parent(value, parent)
    set_slot(value, slot)


def _top(node: Node) -> Node:
    while node._parent is not None:
        node = node._parent
    return node


def log(
    journal: Journal,
    node: Node,
    added: int,
    removed: int,
    operation: int,
    path: Path,
    kind: StateType | None,
    plain: Any,
    old: Any,
) -> None:
    """Log a write below a node. Its path begins at the node.

    added, removed: sizes of the values that come and go. What comes is copied into the log, and paid for.
    """
    if journal.shared:
        log_all(journal, node, added, removed, [(operation, path, kind, plain, old)])
        return
    if added >= _WRITTEN_PER_STEP:
        charge_written(added)
    while (parent := node._parent) is not None:
        if parent._moot_is_root:
            journal.size += added - removed
            journal.log.append((operation, (node._slot,) + path, kind, plain, old))  # noqa: RUF005 - faster
            return
        path = (parent._locate(node, node._slot),) + path  # type: ignore[assignment]  # noqa: RUF005
        node = parent
    if METER.semantics < 2:
        raise StaleHandle("the value is no longer in the document")


def log_all(journal: Journal, node: Node, added: int, removed: int, writes: list[Write]) -> None:
    """Log any number of writes below a node, at each of its places. See `log`."""
    if added >= _WRITTEN_PER_STEP:
        charge_written(added)
    if journal.shared:
        paths = _paths(node, journal)
        charge(len(paths) * (len(writes) + (added >> WRITTEN_SHIFT)))
    else:
        paths = _only_path(node)
    for path in paths:
        journal.size += added - removed
        for operation, below, kind, plain, old in writes:
            journal.log.append((operation, path + below, kind, plain, old))


def _only_path(node: Node) -> list[Path]:
    """`_paths` while no value is shared. It costs no steps."""
    path: Any = ()
    while (parent := node._parent) is not None:
        if parent._moot_is_root:
            return [(node._slot,) + path]  # noqa: RUF005
        path = (parent._locate(node, node._slot),) + path  # noqa: RUF005
        node = parent
    if METER.semantics < 2:
        raise StaleHandle("the value is no longer in the document")
    return []


def _paths(node: Node, journal: Journal) -> list[Path]:
    """All paths that lead to a node. They are several while it, or something above it, is in several places."""
    if node._parent is None:
        return [()] if node._moot_is_root else []
    found: list[Path] = []
    above: dict[int, list[Path]] = {}
    for parent, slot in _places(node, journal):
        if id(parent) not in above:
            above[id(parent)] = _paths(parent, journal)
        step = parent._locate(node, slot)
        if step is not None:
            charge(len(above[id(parent)]))
            found += [(*path, step) for path in above[id(parent)]]
    return found


def _places(node: Node, journal: Journal) -> list[tuple[Node, Any]]:
    """The containers that hold a node, each with the slot in which it is."""
    found: list[tuple[Node, Any]] = []
    if node._parent is None:
        return found
    home, others = (node._parent, node._slot), journal.places(node)
    charge(1 + len(others))
    if not others:
        return [home] if node._parent._locate(node, node._slot) is not None else []
    known = [home, *others]
    times = Counter(id(parent) for parent, _ in known)
    for parent, slot in known:
        held = times.pop(id(parent), 0)
        if held == 1:
            found += [(parent, slot)] if parent._locate(node, slot) is not None else []
        elif held:  # more than once: its positions may have changed since
            parts = parent._moot_parts()
            charge(len(parts))
            found += [(parent, at) for at, part in parts if part is node]
    return found


def settle(journal: Journal) -> None:
    """Before a command commits: see that each value has one place, and knows it. Raises StoredTwice."""
    for shared in journal.shared.values():
        value = shared.value
        places = [(parent, slot) for parent, slot in _places(value, journal) if _paths(parent, journal)]
        if len(places) > 1:
            raise _stored_twice(shared, _paths(value, journal))
        if places:
            _return(value, *places[0])
    journal.shared = {}


def _stored_twice(shared: Shared, paths: list[Path]) -> StoredTwice:
    name, places = type(shared.value).__name__, " and at ".join(".".join(map(str, path)) for path in paths[:2])
    error = StoredTwice(
        f"when the handler ended, one {name} was at {places}. In Python a change of one would change the other, and here they "
        f"would be two: keep its key or position in one of the places, or store a copy there: copy.deepcopy(...)"
    )
    return error.with_traceback(shared.traceback)
