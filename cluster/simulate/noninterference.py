"""Checks non-interference: two runs that differ only in a secret must send a viewer the same bytes.

Each run of a scenario is called a world. The comparison does not depend on the secret or the policies, so it also detects leaks
through a sum, a length, an order or an ETag.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from itertools import zip_longest
from typing import Any, Final, TypeVar

import msgspec

from cluster.documents.runtime import Code
from cluster.errors import InvalidRequest
from cluster.ids import Principal
from cluster.replay.file import position_of
from cluster.replay.timeline import steps, views_of
from cluster.simulate.readable import Reader
from cluster.simulate.recording import BEGINNING, BODY, PATCH, VIEW, Received, Recording

SecretT = TypeVar("SecretT")
CONTEXT_BYTES: Final = 60
"""The number of bytes that a report shows on each side of the first difference."""
COMMANDS_SHOWN_MAX: Final = 5
NOT_DETERMINISTIC: Final = (
    "the scenario is not deterministic: two runs with the same secret differ. Avoid clocks, random values and state from "
    "outside the scenario"
)


class Leak(AssertionError):
    """Raised by `assert_hidden` when the data that a viewer receives depends on the secret."""


class Inconclusive(AssertionError):
    """Raised by `assert_hidden` when the test's scenario cannot establish whether the secret is hidden."""


def assert_hidden(scenario: Callable[[SecretT], object], *, secrets: Sequence[SecretT], viewer: str | Principal) -> None:
    """Run `scenario(secret)` with each secret, and check that `viewer` receives the same bytes every time.

    The scenario must create its own simulations. It runs twice with the first secret, to verify that it is deterministic.
    Afterward, everything that the viewer may read without choosing a parameter is read and compared too. To test a secret that
    `ctx.random` deals, use seeds as secrets.

    Raises Leak with the first byte that differs. Raises Inconclusive if two secrets are equal, no secret reaches a handler or
    changes a state, the viewer receives nothing, or the scenario is not deterministic.
    """
    __tracebackhide__ = True
    check_secrets(secrets)
    worlds: list[Recording] = []
    for secret in (secrets[0], *secrets):
        worlds.append(next_world(worlds, viewer))
        with worlds[-1].active():
            if isinstance(started := scenario(secret), Coroutine):
                started.close()
                raise TypeError("a scenario must not be `async`, because simulations are synchronous")
    compare(worlds, secrets)


def next_world(worlds: Sequence[Recording], viewer: str | Principal) -> Recording:
    """Return the recording for the run that follows these."""
    return Recording(str(Principal.parse(str(viewer))), worlds[0] if worlds else None)


def check_secrets(secrets: Sequence[object]) -> None:
    """Raise Inconclusive unless there are at least two secrets, and all differ."""
    __tracebackhide__ = True
    if isinstance(secrets, str | bytes) or len(secrets) < 2:
        raise Inconclusive(f"secrets must be a list of at least two values, not {secrets!r}")
    for index, secret in enumerate(secrets):
        if secret in secrets[:index]:
            raise Inconclusive(f"two secrets are equal ({secret!r}), so their runs cannot differ")


def compare(worlds: Sequence[Recording], secrets: Sequence[object]) -> None:
    """Raise Leak or Inconclusive, as `assert_hidden` does. worlds: two runs with the first secret, then one for each other."""
    __tracebackhide__ = True
    viewer = worlds[0].viewer
    if not any(world.received for world in worlds):
        raise Inconclusive(
            f"{viewer} received nothing. Create the simulation inside the scenario, and let {viewer} watch, read or send there"
        )
    _check_equal(worlds, secrets, "")
    _check_equal([_readable(world) for world in worlds], secrets, " by reading after the scenario")
    _check_secret_matters(worlds)


def _check_equal(worlds: Sequence[Recording], secrets: Sequence[object], how: str) -> None:
    """Raise Leak if the recordings of two secrets differ, or Inconclusive if those of one secret do."""
    __tracebackhide__ = True
    first, again, *others = worlds
    if found := difference(first, again, ("first run", "second run")):
        raise Inconclusive(f"{NOT_DETERMINISTIC}\n{found}")
    for other, secret in zip(others, secrets[1:], strict=True):
        if found := difference(first, other, (f"with {secrets[0]!r}", f"with {secret!r}")):
            raise Leak(f"{first.viewer} can distinguish the secret {secrets[0]!r} from {secret!r}{how}\n{found}")


def _readable(world: Recording) -> Recording:
    """Return a recording of everything that the viewer may read at the end of a run."""
    found = Recording(world.viewer)
    found.received = [each for node in world.nodes for each in Reader(node, world.viewer).read_all()]
    return found


def _check_secret_matters(worlds: Sequence[Recording]) -> None:
    """Raise Inconclusive unless the secret reaches some document, or makes a difference in one at some time."""
    __tracebackhide__ = True
    for contents in (_final_contents, _transient_contents, _handled_payloads):  # the first usually suffices
        first, again, *others = (list(contents(world)) for world in worlds)
        if first != again:
            raise Inconclusive(NOT_DETERMINISTIC)
        if any(other != first for other in others):
            return
    raise Inconclusive(
        "all secrets lead to the same states, so there is nothing to hide. Let the scenario send its secret to a document, and "
        "check that the document accepts it"
    )


def _final_contents(world: Recording) -> Iterator[object]:
    """Yield the state of each document at the end of a run."""
    for node in world.nodes:
        for document in sorted(node.documents):
            if (instance := node.document(document).instance) is not None:
                yield document, instance.dump()


def _handled_payloads(world: Recording) -> Iterator[object]:
    """Yield the payloads that handlers accepted or refused. A handler could have exposed them, even if it stored nothing."""
    for node in world.nodes:
        for document in sorted(node.documents):
            for row in node.history(document)["commands"]:
                if row["code"] in (Code.OK.name, Code.REFUSED.name):
                    yield row["payload"]


def _transient_contents(world: Recording) -> Iterator[object]:
    """Yield the presence values of a run, and the state and events after each command that had an effect."""
    yield world.presented
    for node in world.nodes:
        for document in sorted(node.documents):
            with suppress(InvalidRequest):  # the history of a planted document has no beginning
                for step in steps(node.history(document)):
                    if step.instance is not None and (step.outcome.changes is not None or step.outcome.emitted):
                        yield step.instance.dump(), [(event.name, event.body) for event in step.outcome.emitted or ()]


def difference(one: Recording, other: Recording, labels: tuple[str, str]) -> str:
    """Report the first byte that differs between two recordings. Empty if they are equal."""
    pairs = enumerate(zip_longest(one.received, other.received), 1)
    number, (left, right) = next(((number, pair) for number, pair in pairs if pair[0] != pair[1]), (0, (None, None)))
    present = left or right
    if present is None:
        return ""

    lines = [("message", f"{number}, the {_title(present)}")]
    if left is None or right is None or _title(left) != _title(right) or left.parts == right.parts:
        lines.append(("handler", _handlers(present, present, one.viewer)))
        for label, each in zip(labels, (left, right), strict=True):
            at = f", at {each.time_ms} ms" if each is not None and each.time_ms else ""
            lines.append((label, "nothing" if each is None else f"the {_title(each)}{at}"))
    else:
        part = next(name for name in left.parts if left.parts[name] != right.parts[name])
        both = [left.parts[part], right.parts[part]]
        offset = next(at for at, pair in enumerate(zip_longest(*both)) if pair[0] != pair[1])
        lines.append(("field", _field(*both, is_patch=(left.channel, part) == (PATCH, BODY))))
        lines.append(("handler", _handlers(left, right, one.viewer)))
        lines.append(("byte", f"{offset} of the {part}"))
        lines += [(label, _excerpt(data, offset)) for label, data in zip(labels, both, strict=True)]

    lines = [(name, text) for name, text in lines if text]
    width = max(len(name) for name, _ in lines) + 1
    return "\n".join(f"  {f'{name}:':<{width}} {text}" for name, text in lines)


def _title(received: Received) -> str:
    document = received.document
    return f"{received.channel} from {document if document.key else document.space}"


def _excerpt(data: bytes, offset: int) -> str:
    start = max(0, offset - CONTEXT_BYTES)
    end = offset + CONTEXT_BYTES
    return f"{'…' * (start > 0)}{data[start:end].decode(errors='replace')}{'…' * (end < len(data))}" or "nothing"


def _field(one: bytes, other: bytes, *, is_patch: bool) -> str:
    """The JSON Pointer of the first value that differs. In a patch, it points into the view."""
    values = [msgspec.json.decode(data or b"null") for data in (one, other)]
    path = _first_path(*values)
    if is_patch and path:
        left, right = ([operation["path"] for operation in patch[path[0] :]] for patch in values)
        # An operation that only one patch has shifts the later ones, which are not at fault.
        is_extra_on_right = not left or (right and right.count(right[0]) > left.count(right[0]))
        inside = path[2:] if left[:1] == right[:1] else []
        return "/".join([(right if is_extra_on_right else left)[0], *map(str, inside)])
    return "".join(f"/{step}" for step in path)


def _first_path(one: Any, other: Any) -> list[Any]:
    """Return the path to the first value that differs. The order of object members is significant."""
    if type(one) is not type(other) or not isinstance(one, dict | list):
        return []
    members = [each.items() if isinstance(each, dict) else enumerate(each) for each in (one, other)]
    for left, right in zip_longest(*members):
        if left is None or right is None or left[0] != right[0]:
            return [(left or right)[0]]
        if not _same(left, right):
            return [left[0], *_first_path(left[1], right[1])]
    return []


def _handlers(one: Received, other: Received, viewer: str) -> str:
    """Describe the commands that produced a message. Empty if they are unknown, as for a query."""
    if one.history is None or other.history is None or not one.document.key:
        return ""

    history = one.history(one.document)
    after = one.after
    through = one.through
    if one.channel == VIEW:  # a full view depends on all commands, so name the one at which the views diverged
        who = Principal.parse(viewer)
        try:
            left = views_of(history, who)
            right = views_of(other.history(other.document), who)
        except InvalidRequest:  # the history of a planted document has no beginning
            return ""
        equal = [at for at, view in left.items() if at <= through and _same(view, right.get(at))]
        after = max(equal, default=BEGINNING)
        through = min([at for at in left if after < at <= through], default=after)

    named = [
        f"{row['channel'] if row['kind'] == 'send' else row['kind']} by {row['sender']} at {position_of(row)}"
        for row in history["commands"]
        if after < position_of(row) <= through
    ]
    return ", ".join(named[:COMMANDS_SHOWN_MAX]) + ", …" * (len(named) > COMMANDS_SHOWN_MAX)


def _same(one: Any, other: Any) -> bool:
    """Whether two values are the same JSON, including the order of members."""
    return msgspec.json.encode(one) == msgspec.json.encode(other)
