"""Moot documents in sandboxed Python: keep this file beside yours. docs/authoring/wasm.md explains the rest.

Each call has a fresh memory, so globals begin anew. Yours has one function:

    from moot import Call, document, step

    @document
    def handle(call: Call) -> object:
        if call.called("message", "bid"):                      # which handler is meant
            if call.state["closed"]:                           # what the request has, as values
                return call.refuse("Closed")
            call.add("/bids/" + step(call.who), {"cents": call.args["cents"]})
            call.effect({"do": "after", "ms": 60000, "call": "close"})
            return call.args["cents"]                          # the result

step() makes a name a part of a path. print() writes to the document's log. In what changes the document, the module `random` is
the same on all nodes, and call.now is the time. Clocks, files and the network end the call.
"""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Callable
from typing import Any

PLACES_MAX = 20
"""In the report of an exception."""
_BITS = 2**64


class Call:
    """One call from the host into the document's code. Each member of the host's request is an attribute.

    state: the fields that the handler reads.
    now: the command's time, in Unix milliseconds.

    Integers beyond 2 ** 53 are encoded as strings, both in the request and in the response.
    """

    do: str
    name: str
    args: dict[str, Any]
    state: dict[str, Any]
    who: str
    now: int
    index: int
    cause: str
    ids: list[str]
    before: dict[str, Any]
    random = ""

    def __init__(self, request: str) -> None:
        self.__dict__.update(json.loads(request))
        self._patch: list[dict[str, Any]] = []
        self._effects: list[dict[str, Any]] = []
        self._refused: dict[str, Any] = {}
        self._drawn = [int.from_bytes(bytes.fromhex(self.random)[at : at + 8], "little") for at in range(0, 32, 8)]

    def called(self, what: str, name: str = "") -> bool:
        """Whether this handler of document.json is meant."""
        return (self.do, self.name) == (what, name)

    def add(self, path: str, value: Any) -> None:
        self._patch.append({"op": "add", "path": path, "value": value})

    def replace(self, path: str, value: Any) -> None:
        self._patch.append({"op": "replace", "path": path, "value": value})

    def remove(self, path: str) -> None:
        self._patch.append({"op": "remove", "path": path})

    def effect(self, value: dict[str, Any]) -> None:
        self._effects.append(value)

    def refuse(self, name: str, *values: Any) -> None:
        """Refuse with a refusal of document.json. Return at once then. Nothing is changed."""
        self._refused = {"name": name, "arguments": values}

    def below(self, stop: int) -> int:
        """A random number from 0 to stop - 1, each equally likely."""
        while (drawn := self._draw()) < _BITS % stop:
            pass
        return drawn % stop

    def _draw(self) -> int:
        """xoshiro256** (Blackman and Vigna), begun with the 32 bytes of the request. All guest libraries draw alike."""
        s = self._drawn
        drawn, shifted = _turned(s[1] * 5 % _BITS, 7) * 9 % _BITS, (s[1] << 17) % _BITS
        s[2] ^= s[0]
        s[3] ^= s[1]
        s[1] ^= s[2]
        s[0] ^= s[3]
        s[2] ^= shifted
        s[3] = _turned(s[3], 45)
        return drawn

    def _told(self, ok: Any) -> dict[str, Any]:
        return {"refused": self._refused} if self._refused else {"ok": ok, "patch": self._patch, "effects": self._effects}


def _turned(value: int, by: int) -> int:
    return (value << by | value >> 64 - by) % _BITS


def _trace(error: BaseException) -> str:
    """An exception and where it was raised, without the lines: their files are not here."""
    lines = [f"{type(error).__name__}: {error}"]
    place = error.__traceback__
    while place is not None and len(lines) <= PLACES_MAX:
        code = place.tb_frame.f_code
        lines.append(f"    at {code.co_name} ({code.co_filename}:{place.tb_lineno})")
        place = place.tb_next
    return "\n".join(lines)


def step(name: object) -> str:
    """A name as a part of a path."""
    return str(name).replace("~", "~0").replace("/", "~1")


def document(run: Callable[[Call], object]) -> Callable[[Call], object]:
    """Marks the function that documents call. It is given the call, and returns the result."""

    class WitWorld:
        """The entry point of the WebAssembly component. componentize-py looks for a class with this name."""

        def handle(self, request: str) -> str:
            sys.stdout = sys.stderr = printed = io.StringIO()
            call = Call(request)
            if "random" in sys.modules:
                sys.modules["random"].seed(int(call.random or "0", 16))  # else it would draw the same in every call

            def answer(told: dict[str, Any]) -> str:
                return json.dumps(told | {"log": printed.getvalue().splitlines()})

            try:
                return answer(call._told(run(call)))
            except Exception as error:  # also of a result that is no JSON
                return answer({"failed": _trace(error)})

    sys.modules[run.__module__].WitWorld = WitWorld  # type: ignore[attr-defined]
    return run
