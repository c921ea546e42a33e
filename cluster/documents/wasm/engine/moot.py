"""The guest library for Moot documents in Python on WebAssembly. Keep it next to your source. See docs/authoring/wasm.md.

Each call starts with fresh memory, so global variables are reset. Your module defines one entry point:

    from moot import Call, document, step

    @document
    def handle(call: Call) -> object:
        if call.called("message", "bid"):                      # select the handler
            if call.state["closed"]:                           # the request's members are attributes
                return call.refuse("Closed")
            call.add("/bids/" + step(call.who), {"cents": call.args["cents"]})
            call.effect({"do": "after", "ms": 60000, "call": "close"})
            return call.args["cents"]                          # the result

step() escapes a name for use in a path. print() writes to the document's log. In handlers that change the document, the
`random` module returns the same values on all nodes, and call.now is the time. Using a clock, a file or the network aborts the
call.
"""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Callable
from typing import Any

PLACES_MAX = 20
"""The maximum number of stack frames in a reported traceback."""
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
        """Return whether this call is for the handler with this kind and name in document.json."""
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
        """Reject the command with a refusal declared in document.json, discarding all changes.

        Return immediately afterwards.
        """
        self._refused = {"name": name, "arguments": values}

    def below(self, stop: int) -> int:
        """Return a uniformly distributed random integer from 0 to stop - 1."""
        while (drawn := self._draw()) < _BITS % stop:
            pass
        return drawn % stop

    def _draw(self) -> int:
        """xoshiro256** (Blackman and Vigna), seeded with the request's 32 random bytes. All guest libraries use it."""
        s = self._drawn
        drawn = _turned(s[1] * 5 % _BITS, 7) * 9 % _BITS
        shifted = (s[1] << 17) % _BITS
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
    """Format an exception and its traceback. Source lines are omitted, because the sandbox has no source files."""
    lines = [f"{type(error).__name__}: {error}"]
    place = error.__traceback__
    while place is not None and len(lines) <= PLACES_MAX:
        code = place.tb_frame.f_code
        lines.append(f"    at {code.co_name} ({code.co_filename}:{place.tb_lineno})")
        place = place.tb_next
    return "\n".join(lines)


def step(name: object) -> str:
    """Escape a name for use as one segment of a JSON Pointer path."""
    return str(name).replace("~", "~0").replace("/", "~1")


def document(run: Callable[[Call], object]) -> Callable[[Call], object]:
    """Mark a function as the document's entry point. The function takes a `Call` and returns the result."""

    class WitWorld:
        """The entry point of the WebAssembly component. componentize-py looks for a class with this name."""

        def handle(self, request: str) -> str:
            sys.stdout = sys.stderr = printed = io.StringIO()
            call = Call(request)
            if "random" in sys.modules:
                sys.modules["random"].seed(int(call.random or "0", 16))  # else every call gets the same values

            def answer(told: dict[str, Any]) -> str:
                return json.dumps(told | {"log": printed.getvalue().splitlines()})

            try:
                return answer(call._told(run(call)))
            except Exception as error:  # includes a result that cannot be encoded as JSON
                return answer({"failed": _trace(error)})

    sys.modules[run.__module__].WitWorld = WitWorld  # type: ignore[attr-defined]
    return run
