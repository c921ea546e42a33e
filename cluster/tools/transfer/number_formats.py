"""Reads numbers as spreadsheets display them: with thousands separators, currencies and accounting signs."""

from __future__ import annotations

import re
import unicodedata
from decimal import Decimal
from typing import Final

from cluster.tools.transfer.conventions import Convention

PLAIN_NUMBER: Final = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d{1,3})?", re.ASCII)
"""A number as programs write it."""

_GROUPED: Final = {
    ".": re.compile(r"[+-]?[1-9]\d{0,2}([,'\s])\d{3}(?:\1\d{3})*(?:\.\d*)?"),
    ",": re.compile(r"[+-]?[1-9]\d{0,2}([.'\s])\d{3}(?:\1\d{3})*(?:,\d*)?"),
}
"""Numbers with thousands separators, by decimal separator."""
_LAKHS: Final = re.compile(r"[+-]?[1-9]\d?(?:,\d\d)+,\d{3}(?:\.\d*)?")
"""The grouping of South Asia, as in 1,23,456.00."""
_CURRENCY_CODE: Final = re.compile(
    "AED|ARS|AUD|BRL|CAD|CHF|CLP|CNY|COP|CZK|DKK|EGP|EUR|GBP|HKD|HUF|IDR|ILS|INR|ISK|JPY|KES|"
    "KRW|MXN|MYR|NGN|NOK|NZD|PHP|PKR|PLN|RON|RUB|SAR|SEK|SGD|THB|TRY|TWD|UAH|USD|VND|ZAR"
)
"""The codes of the major currencies. Three other letters may change the amount, as in 5 MIO."""
_NEGATIVE: Final = re.compile(r"\A(?:\((.+)\)|(.+)-)\Z")
"""Negative numbers as accounting software writes them."""
_TO_ASCII: Final = {code + 0xFEE0: code for code in b"0123456789+-.,"} | str.maketrans("\u2212\u2019", "-'")
"""Replaces the full-width forms of East Asian keyboards, and the typographic minus and apostrophe."""


def currency_of(text: str) -> str:
    """Return the currency symbols and codes in a cell."""
    codes = "".join(_CURRENCY_CODE.findall(text)) if text.isupper() else ""
    if text.isascii():
        return codes + "$" * text.count("$")
    return codes + "".join(each for each in text if unicodedata.category(each) == "Sc")


def may_be_rounded(text: str) -> bool:
    """Whether an integer may have lost digits, as in a spreadsheet's 1.23E+11. R's 1e+05 is exact up to 15 digits."""
    return "e" in text.lower() and not re.fullmatch(r"-?\d(\.\d{1,3})?e\+(0\d|1[0-4])", text)


def number(text: str, separator: Convention, sample: str) -> Decimal:
    """Read a number with all its digits. See `Convention.choose` for the other arguments. Raises ValueError."""
    if text.isascii() and text.isdecimal():  # it has no separator, and so one reading
        return Decimal(text)
    plain = text.translate(_TO_ASCII)
    currency = currency_of(plain)
    if currency and (len(currency) == 1 or _CURRENCY_CODE.fullmatch(currency)):
        before, after = map(str.strip, plain.split(currency))
        if not (re.search(r"\d", before) and re.search(r"\d", after)):
            plain = "0" if before + after == "-" else before + after  # accounting formats show zero as a dash
    plain = _NEGATIVE.sub(r"-\1\2", plain)
    readings = {}
    for each in separator.given or _GROUPED:
        # Thousands separators may differ only if the decimal separator is known.
        uniform = re.sub(rf"(?!\{each})[.,'\s]", " ", plain) if separator.given else plain
        if grouped := _GROUPED[each].fullmatch(uniform):
            digits = uniform.replace(grouped[1], "")
        elif each == "." and "," in plain and _LAKHS.fullmatch(plain):
            digits = plain.replace(",", "")
        elif separator.given or each == "." or "." not in plain:
            digits = plain
        else:
            continue
        if PLAIN_NUMBER.fullmatch(digits := digits.replace(each, ".")):
            readings[each] = Decimal(digits)
    if not readings:
        raise ValueError(f"expected a number, got {text[:40]!r}")
    return separator.choose(readings, sample)
