"""Correctly rounded powers, exponentials and logarithms: each result is the float nearest to the exact value.

The C library almost always returns that float too. But when the exact value is close to the midpoint between two floats, some
hosts round the other way, and replicas would diverge. This module computes more digits until the rounding is unambiguous.

Python's decimal `exp` and `ln` are correctly rounded at every precision, so all versions produce the same digits.
"""

from __future__ import annotations

import decimal
import math
from collections.abc import Callable
from decimal import Decimal
from typing import Any, Final

from cluster.documents.meter import charge, with_allowance
from cluster.documents.sandbox.costs import FUNCTION_STEPS

_POWER_BITS: Final = 256
"""The precision, in bits, of the intermediate results of an integer power."""


def with_digits(count: int) -> decimal.Context:
    """Return a decimal context with this precision and no traps."""
    return decimal.Context(prec=count, rounding=decimal.ROUND_HALF_EVEN, Emin=-999_999, Emax=999_999, clamp=0, traps=[])


_FEW: Final = with_digits(26)
_MANY: Final = with_digits(80)
"""At this precision, only an exact midpoint between two floats is still ambiguous."""
_DOUBT: Final = Decimal("1e-20")
"""An upper bound on the relative error of a low-precision result."""


def nearest(compute: Callable[[decimal.Context], Decimal]) -> float:
    """Return the float nearest to a number that `compute` can evaluate at any precision. Raises OverflowError."""
    found = compute(_FEW)
    doubt = _FEW.multiply(found, _DOUBT)
    rounded = float(_FEW.add(found, doubt))
    if rounded != float(_FEW.subtract(found, doubt)):
        charge(4 * FUNCTION_STEPS)
        rounded = float(compute(_MANY))
    if math.isinf(rounded):
        raise OverflowError("math range error")
    return rounded


# Powers


def power(base: float, exponent: float) -> float:
    """base ** exponent. Raises ValueError if the result would be complex."""
    if exponent == 0.5 and base > 0:
        return math.sqrt(base)

    charge(8)
    base = float(base)
    exponent = float(exponent)
    if _is_special(base, exponent):
        return float(base**exponent)
    if exponent.is_integer():
        return _whole_power(base, int(exponent))
    if base < 0:
        raise ValueError("a fractional power of a negative number is complex, and documents do not support complex numbers")

    root = math.sqrt(base)
    numerator, denominator = root.as_integer_ratio()
    if (numerator**2, denominator**2) == base.as_integer_ratio():  # the result may be an exact midpoint
        return power(root, 2 * exponent)

    charge(2 * FUNCTION_STEPS)
    return nearest(lambda digits: digits.exp(digits.multiply(Decimal(exponent), digits.ln(Decimal(base)))))


def _is_special(base: float, exponent: float) -> bool:
    """Return whether the result or the error is a special case that needs no rounding."""
    return base in (0, 1) or not (math.isfinite(base) and math.isfinite(exponent))


def _whole_power(base: float, exponent: int) -> float:
    left = min(abs(exponent), 1 << 64)  # beyond this, every result underflows or overflows
    with_allowance(charge, left.bit_length())
    mantissa, scale = math.frexp(abs(base))
    square = int(math.ldexp(mantissa, 53))
    scale = scale - 53
    result = 1
    result_scale = 0
    while left:
        if left & 1:
            result, result_scale = _truncate(result * square, result_scale + scale)
        square, scale = _truncate(square * square, 2 * scale)
        left >>= 1
    if exponent < 0:
        result = (1 << 2 * _POWER_BITS) // result
        result_scale = -result_scale - 2 * _POWER_BITS
    rounded = math.ldexp(result, result_scale)
    return -rounded if base < 0 and exponent % 2 else rounded


def _truncate(number: int, scale: int) -> tuple[int, int]:
    """Truncate number * 2**scale to far more bits than a float has, so that only the final rounding matters."""
    cut = max(number.bit_length() - _POWER_BITS, 0)
    return number >> cut, scale + cut


# Functions of the `math` module


def real(number: Any) -> float:
    """Convert the argument of a `math` function to a float. Raises TypeError."""
    return math.copysign(number, number)


def math_pow(x: Any, y: Any, /) -> float:
    """math.pow."""
    base = real(x)
    exponent = real(y)
    return math.pow(base, exponent) if _is_special(base, exponent) else power(base, exponent)


def exp(x: Any, /) -> float:
    """math.exp."""
    charge(FUNCTION_STEPS)
    number = real(x)
    return nearest(lambda digits: digits.exp(Decimal(number))) if math.isfinite(number) else math.exp(number)


def _logarithm(compute: Callable[[decimal.Context, Decimal], Decimal]) -> Callable[[Any], float]:
    def logarithm(x: Any, /) -> float:
        charge(FUNCTION_STEPS)
        number = Decimal(x if isinstance(x, int) else real(x))
        if number.is_nan() or number == math.inf:
            return float(number)
        if number <= 0:
            raise ValueError("math domain error")
        return nearest(lambda digits: compute(digits, number))

    return logarithm


_LN_2: Final = _MANY.ln(Decimal(2))
_ln: Final = _logarithm(decimal.Context.ln)
log2: Final = _logarithm(lambda digits, number: digits.divide(digits.ln(number), _LN_2))
log10: Final = _logarithm(decimal.Context.log10)


def log(x: Any, /, *base: Any) -> float:
    """math.log."""
    if len(base) > 1:
        raise TypeError(f"log expected at most 2 arguments, got {1 + len(base)}")
    return _ln(x) / _ln(*base) if base else _ln(x)
