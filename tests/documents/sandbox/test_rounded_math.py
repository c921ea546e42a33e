"""Tests that floating-point functions are correctly rounded, which those of the C library almost always are."""

from __future__ import annotations

import decimal
import math
from collections.abc import Callable
from decimal import Decimal
from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.documents.runtime import Outcome
from cluster.documents.sandbox import rounded_math
from cluster.documents.sandbox.stdlib import trigonometry

EXACT = decimal.Context(prec=150)
sin, cos, tan, atan2 = (trigonometry.ANGLES[name] for name in ("sin", "cos", "tan", "atan2"))
positive = st.floats(1e-9, 1e9)


def distance(found: float, exact: Decimal) -> Fraction:
    return abs(Fraction(found) - Fraction(exact))


def assert_nearest(found: float, exact: Decimal) -> None:
    nearest = distance(found, exact)
    assert nearest <= distance(math.nextafter(found, math.inf), exact)
    assert nearest <= distance(math.nextafter(found, -math.inf), exact)


@given(positive, st.floats(-30, 30))
def test_powers_are_the_nearest_floats(base: float, exponent: float) -> None:
    exact = EXACT.exp(EXACT.multiply(EXACT.ln(Decimal(base)), Decimal(exponent)))
    assert_nearest(rounded_math.power(base, exponent), exact)


@given(positive)
def test_exponentials_and_logarithms_are_the_nearest_floats(number: float) -> None:
    assert_nearest(rounded_math.log(number), EXACT.ln(Decimal(number)))
    assert_nearest(rounded_math.log10(number), EXACT.log10(Decimal(number)))
    assert_nearest(rounded_math.exp(math.log(number)), EXACT.exp(Decimal(math.log(number))))


@given(st.floats(allow_nan=False, allow_infinity=False))
def test_sines_and_tangents_are_the_nearest_floats(angle: float) -> None:
    if angle:
        sine, cosine = trigonometry._sine(EXACT, Decimal(angle)), trigonometry._sine(EXACT, Decimal(angle), 1)
        assert_nearest(sin(angle), sine)
        assert_nearest(cos(angle), cosine)
        assert_nearest(tan(angle), EXACT.divide(sine, cosine))
        assert abs(EXACT.fma(sine, sine, EXACT.multiply(cosine, cosine)) - 1) < Decimal("1e-90")


@given(positive, positive, st.sampled_from([-1, 1]))
def test_the_angle_of_a_point_is_the_nearest_float_and_points_there(y: float, x: float, side: int) -> None:
    angle = trigonometry._angle_of(EXACT, Decimal(y), Decimal(side * x))
    assert_nearest(atan2(y, side * x), angle)
    sine, cosine = trigonometry._sine(EXACT, angle), trigonometry._sine(EXACT, angle, 1)
    across = EXACT.subtract(EXACT.multiply(sine, Decimal(side * x)), EXACT.multiply(cosine, Decimal(y)))
    assert abs(across) < Decimal("1e-90")


def test_a_result_just_below_a_midpoint_rounds_down() -> None:
    """The fourth root of 1 + 2**-51 is less than 1 + 2**-53 by 2 / 10**32."""
    assert rounded_math.power(1 + 2**-51, 0.25) == 1.0
    assert rounded_math.power(1 + 2**-51, 0.25000000000000006) > 1.0


def test_a_result_at_a_midpoint_rounds_to_even() -> None:
    """The root of each base is odd, and its third power has one bit more than a float."""
    for root in range(208_065, 208_165, 2):
        assert 2**53 < root**3 < 2**54
        assert rounded_math.power(float(root**2), 1.5) == float(root**3)


def test_a_fractional_power_of_a_negative_number_is_refused_by_name(handler: Callable[..., Outcome]) -> None:
    outcome = handler("return (-8) ** (1 / 3)", result="float")
    assert outcome.error.endswith("complex numbers")
    assert "return (-8) ** (1 / 3)" in outcome.error


@pytest.mark.parametrize("line", ["10 ** 0.3", "math.exp(1)", "math.log(2)", "Decimal(2) ** Decimal('0.3')"])
def test_float_functions_are_charged(handler: Callable[..., Outcome], line: str) -> None:
    top = "import math\nfrom decimal import Decimal\n"
    assert handler(line, top=top).steps > 256 + handler("1", top=top).steps
