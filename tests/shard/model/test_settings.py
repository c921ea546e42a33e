"""Tests for the parsing and validation of space settings."""

from __future__ import annotations

import pytest

from cluster.errors import InvalidSetting
from cluster.shard.model.settings import SETTINGS, SpaceSettings, given_settings, parse


@pytest.mark.parametrize(
    ("name", "written", "value"),
    [
        ("steps_max", "1000", 1_000),
        ("steps_max", '"2000000"', 2_000_000),
        ("state_bytes_max", '"1 MiB"', 1 << 20),
        ("history_days", "0", 0),
        ("http_origins", '"https://App.example, http://localhost:5173"', ("https://app.example", "http://localhost:5173")),
        ("http_origins", '["https://app.example"]', ("https://app.example",)),
        ("http_origins", '""', ()),
        (
            "page_policy",
            '" img-src  https://*.cdn.example:8443/a/\\r\\n;img-src https:;"',
            "img-src https://*.cdn.example:8443/a/ https:",
        ),
        ("page_policy", "\"style-src 'unsafe-inline'\"", "style-src 'unsafe-inline'"),
        ("page_policy", '""', None),
        *((name, "null", None) for name in SETTINGS),
    ],
)
def test_values_are_read_as_people_write_them(name: str, written: str, value: object) -> None:
    assert parse(name, written) == value


@pytest.mark.parametrize(
    ("name", "written", "told"),
    [
        ("steps_max", "999", "1000..2000000"),
        ("steps_max", "2000001", "1000..2000000"),
        ("steps_max", "true", "1000..2000000"),
        ("steps_max", "1e5", "1000..2000000"),
        ("steps_max", '"many"', "1000..2000000"),
        ("steps_max", "5,", "1000..2000000"),
        ("state_bytes_max", '"9 MiB"', "1024..8388608"),
        ("asks_bytes_max", "0", "1024..8388608"),
        ("history_days", "-1", "0..36500"),
        ("http_origins", '"app.example"', "http[s]://host"),
        ("http_origins", '["https://app.example/page"]', "http[s]://host"),
        ("http_origins", "[1]", "http[s]://host"),
        ("http_origins", '{"https://app.example": 1}', "http[s]://host"),
        ("http_origins", f'"{",".join(f"https://{number}.example" for number in range(33))}"', "at most 32"),
        ("page_policy", "1", "DIRECTIVE SOURCE"),
        ("page_policy", '"img-src"', "has no source"),
        ("page_policy", '"frame-ancestors https:"', "is not one of connect-src"),
        ("page_policy", '"style-src unsafe-inline"', "is not a source"),
        ("page_policy", '"img-src https://a.example,https://b.example"', "is not a source"),
        ("page_policy", '"img-src https:\\r\\nset-cookie: a=b"', "is not a source"),
        ("page_policy", '"img-src https://b\\u00fccher.example"', "is not a source"),
        ("page_policy", f'"img-src https://{"a" * 800}.example"', "more than 768 bytes"),
        ("step_max", "5000", "did you mean steps_max"),
        ("colour", "5000", "the settings are steps_max"),
    ],
)
def test_invalid_values_are_rejected_with_the_legal_ones(name: str, written: str, told: str) -> None:
    with pytest.raises(InvalidSetting, match=r".") as refused:
        parse(name, written)
    assert told in refused.value.message
    assert refused.value.details["setting"] == name


def test_a_setting_is_shown_in_the_form_in_which_it_is_parsed() -> None:
    known = SpaceSettings("chat", steps_max=5_000, history_days=0, http_origins=("https://app.example",))
    shown = given_settings(known)
    assert {name: parse(name, value) for name, value in shown.items()} == {
        "steps_max": 5_000,
        "history_days": 0,
        "http_origins": ("https://app.example",),
    }
    assert given_settings(None) == {}
