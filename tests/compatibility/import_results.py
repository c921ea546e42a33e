"""Imports one input of `import_inputs.py`. The code of today and of every release runs this module."""

from __future__ import annotations

import json
from typing import Any, Final
from zoneinfo import ZoneInfo

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.command_errors import WrongUsage
from tests.tools.transfer.importer import import_file

SOURCE: Final = """
import enum
from datetime import date, datetime, timedelta
from decimal import Decimal
from uuid import UUID
from moot import Command, Document, Record, anyone, on

class Region(enum.Enum):
    EUROPE = "EU"
    NORTH_AMERICA = "NA"

class Address(Record):
    zip_code: str = ""

class Thing(Document):
    gate = anyone
    {members}
"""
OPTION_TYPES: Final = {"zone": ZoneInfo, "ignored": tuple}
"""The types of the options that JSON cannot represent."""


async def result_of(given: dict[str, Any], notes: list[str]) -> dict[str, Any]:
    """Return the command's exit code, and the stored states or constructor arguments by key, as JSON."""
    bundle = from_source(SOURCE.format(members=given["members"])).encode()
    options = {name: OPTION_TYPES[name](value) if name in OPTION_TYPES else value for name, value in given["options"].items()}
    documents: dict[str, Any] = {}
    try:
        _, problems = await import_file(bundle, given["text"].encode(given["encoding"]), documents, notes, **options)
    except WrongUsage:
        code = 2
    else:
        code = 1 if problems else 0
    return {"exit": code, "documents": json.loads(json.dumps(documents, default=bytes.hex))}
