"""Support for `with` statements in author code, and the `contextlib` module.

Invariant: budget exhaustion, process faults and TruthError propagate through every `with`, whatever its `__exit__` returns.
"""

from __future__ import annotations

from typing import Any, Final

from cluster.documents.meter import METER, Fault
from cluster.documents.sandbox.exception_messages import charge_caught
from cluster.documents.truth import TruthError, tested


class Managed:
    """A wrapper that keeps an author's context manager from suppressing budget exhaustion or process faults."""

    __slots__ = ("_value",)

    def __init__(self, value: Any) -> None:
        kind = type(value)
        if not (hasattr(kind, "__enter__") and hasattr(kind, "__exit__")):
            raise TypeError(f"{kind.__name__!r} object does not support the context manager protocol")
        self._value = value

    def __enter__(self) -> Any:
        return type(self._value).__enter__(self._value)

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: object) -> bool:
        if isinstance(error, MemoryError | RecursionError | SystemError):
            METER.fault = METER.fault or error
            raise Fault(str(error)) from error
        if isinstance(error, TruthError) or not isinstance(error, Exception | None):
            return False
        charge_caught(error)
        return bool(tested(type(self._value).__exit__(self._value, kind, error, None))) and error is not None


class Suppress:
    """The sandbox's version of `contextlib.suppress`."""

    __slots__ = ("_kinds",)

    def __init__(self, *kinds: type[Exception]) -> None:
        self._kinds = kinds

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[Exception] | None, error: Exception | None, traceback: None) -> bool:
        return kind is not None and issubclass(kind, self._kinds)


class NullContext:
    """The sandbox's version of `contextlib.nullcontext`."""

    __slots__ = ("_value",)

    def __init__(self, enter_result: Any = None) -> None:
        self._value = enter_result

    def __enter__(self) -> Any:
        return self._value

    def __exit__(self, kind: object, error: object, traceback: None) -> None:
        pass


CONTEXTLIB: Final[dict[str, object]] = {"nullcontext": NullContext, "suppress": Suppress}
