"""Correctly rounded trigonometric functions and their inverses, like the powers and logarithms in nearest_floats.py.

They are computed as power series in decimal arithmetic. To make the series converge quickly, an angle is first reduced to less
than a quarter turn, and a tangent to a small value.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from decimal import Context, Decimal
from typing import Any, Final

from cluster.documents.meter import charge
from cluster.documents.sandbox.costs import FUNCTION_STEPS
from cluster.documents.sandbox.rounded_math import nearest, real, with_digits

_HALVINGS: Final = 3
_WIDE: Final = with_digits(430)
"""The largest floats have 309 digits before the point, and the remainder after whole turns needs 80 more."""


def _arctangent(digits: Context, tangent: Decimal) -> Decimal:
    """Return the arctangent of a non-negative value."""
    if tangent > 1:
        return digits.subtract(_QUARTER, _arctangent(digits, digits.divide(1, tangent)))
    for _ in range(_HALVINGS):  # each iteration halves the angle
        root = digits.sqrt(digits.fma(tangent, tangent, 1))
        tangent = digits.divide(tangent, digits.add(1, root))
    square = digits.multiply(tangent, tangent)
    found = power = tangent
    before = Decimal(-1)
    number = 1
    while found != before:
        before = found
        number = number + 2
        power = digits.minus(digits.multiply(power, square))
        found = digits.add(found, digits.divide(power, number))
    return digits.multiply(found, 2**_HALVINGS)


_QUARTER: Final = _WIDE.multiply(2, _arctangent(_WIDE, Decimal(1)))
"""A quarter turn: half of pi."""


def _sine(digits: Context, angle: Decimal, quarters: int = 0) -> Decimal:
    """Return the sine of an angle plus `quarters` quarter turns."""
    whole = _WIDE.to_integral_value(_WIDE.divide(angle, _QUARTER))
    rest = digits.plus(_WIDE.subtract(angle, _WIDE.multiply(whole, _QUARTER)))
    quarters += int(whole)
    square = digits.multiply(rest, rest)
    number = 1 - quarters % 2
    found = term = rest if number else Decimal(1)  # after an odd number of quarter turns it is a cosine
    before = Decimal(2)
    while found != before:
        before = found
        term = digits.divide(digits.multiply(term, square), -(number + 1) * (number + 2))
        found = digits.add(found, term)
        number = number + 2
    return digits.minus(found) if quarters & 2 else found


def _angle_of(digits: Context, y: Decimal, x: Decimal) -> Decimal:
    """Return the angle of the point (x, y)."""
    angle = _arctangent(digits, digits.divide(y.copy_abs(), x.copy_abs()))
    if x < 0:
        angle = digits.subtract(digits.multiply(2, _QUARTER), angle)
    return angle.copy_sign(y)


def _other_side(digits: Context, side: Decimal) -> Decimal:
    """Return the other leg of a right triangle whose hypotenuse is 1."""
    return digits.sqrt(digits.multiply(digits.subtract(1, side), digits.add(1, side)))


def _function(native: Callable[[float], float], compute: Callable[[Context, Decimal], Decimal]) -> Callable[[Any], float]:
    """Build a function of `math`. `native` handles domain errors and the results that need no rounding."""

    def function(x: Any, /) -> float:
        charge(FUNCTION_STEPS)
        number = real(x)
        known = native(number)
        return nearest(lambda digits: compute(digits, Decimal(number))) if number and math.isfinite(number) else known

    return function


def _atan2(y: Any, x: Any, /) -> float:
    charge(FUNCTION_STEPS)
    up = real(y)
    right = real(x)
    if not (up and right and math.isfinite(up) and math.isfinite(right)):
        return math.atan2(up, right)
    return nearest(lambda digits: _angle_of(digits, Decimal(up), Decimal(right)))


ANGLES: Final[dict[str, object]] = {
    "acos": _function(math.acos, lambda digits, x: _angle_of(digits, _other_side(digits, x), x)),
    "asin": _function(math.asin, lambda digits, x: _angle_of(digits, x, _other_side(digits, x))),
    "atan": _function(math.atan, lambda digits, x: _angle_of(digits, x, Decimal(1))),
    "atan2": _atan2,
    "cos": _function(math.cos, lambda digits, x: _sine(digits, x, 1)),
    "sin": _function(math.sin, _sine),
    "tan": _function(math.tan, lambda digits, x: digits.divide(_sine(digits, x), _sine(digits, x, 1))),
}
"""The trigonometric functions of the `math` module."""
