"""Tests the import of files that PostgreSQL and pandas write with their default settings."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from cluster.documents.deploy.bundle import from_source
from tests.tools.transfer.importer import import_file

pytestmark = pytest.mark.slow

BUNDLE = from_source("""
from datetime import date, datetime, timedelta
from decimal import Decimal
from moot import Document, anyone

class Order(Document):
    gate = anyone
    note: str | None = None
    units: int | None = None
    price: Decimal | None = None
    paid: bool | None = None
    due: date | None = None
    placed: datetime | None = None
    shipped: datetime | None = None
    term: timedelta | None = None
    scan: bytes | None = None
    tags: list[str] | None = None
""").encode()
NOON = 1_896_091_200_000
FULL = {
    "note": 'a, "b"\nc\\',
    "units": 3,
    "price": "1.250",
    "paid": True,
    "due": "2030-01-31",
    "placed": NOON + 123,
    "shipped": NOON,
    "term": -22 * 3_600_000_000,
    "scan": b"hi\n",
    "tags": ["a", 'b, "c"', "NULL", ""],
}
EMPTY = dict.fromkeys(FULL)
BERLIN = ZoneInfo("Europe/Berlin")

INITDB = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
ORDERS = r"""
CREATE TABLE orders (
    key text, note text, units bigint, price numeric, paid boolean, due date,
    placed timestamp, shipped timestamptz, term interval, scan bytea, tags text[]
);
INSERT INTO orders VALUES (
    'full', E'a, "b"\nc\\', 3, 1.250, true, '2030-01-31',
    '2030-01-31 13:00:00.123456', '2030-01-31 12:00Z', '-1 day +2 hours', E'hi\n', ARRAY['a', 'b, "c"', 'NULL', '']
);
INSERT INTO orders (key) VALUES ('empty');
INSERT INTO orders (key, note, units, price)
VALUES ('edges', '', 9223372036854775807, 1.000000000000000001), ('na', 'NA', 0, 0);
"""


@pytest.fixture(scope="module")
def psql():
    """Run SQL on a new server, which listens only on a Unix socket."""
    if INITDB is None:
        pytest.skip("needs Debian's postgresql")
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root
    with tempfile.TemporaryDirectory() as folder:

        def run(program, *arguments):
            command = [Path(INITDB).resolve().with_name(program), *arguments]
            return subprocess.check_output(command, user=user, cwd=folder, env={}, timeout=120)

        def psql(sql):
            return run("psql", "-XAt", "--host", folder, "--username", "moot", "--dbname", "postgres", "--command", sql)

        if user:
            shutil.chown(folder, user)
        run("initdb", "--no-sync", "--auth", "trust", "--username", "moot", "--encoding", "UTF8", "data")
        settings = f"-c listen_addresses= -c unix_socket_directories={folder} -c timezone=Asia/Kolkata -c fsync=off"
        run("pg_ctl", "start", "--pgdata", "data", "--log", "log", "--options", settings)
        try:
            psql(ORDERS)
            yield psql
        finally:
            run("pg_ctl", "stop", "--pgdata", "data", "--mode", "immediate")


@pytest.mark.parametrize(
    ("query", "null"),
    [
        ("COPY orders TO STDOUT (FORMAT csv, HEADER)", ""),  # only the option shows that NA is text
        ("COPY orders TO STDOUT (FORMAT csv, HEADER, NULL 'NULL')", None),
        ("COPY orders TO STDOUT (FORMAT csv, HEADER, FORCE_QUOTE *)", None),
        ("SELECT row_to_json(orders) FROM orders", None),
        ("SELECT json_agg(orders) FROM orders", None),
    ],
)
async def test_postgresql(psql, query, null):
    edges = {"note": "", "units": 2**63 - 1, "price": "1.000000000000000001"}
    orders = {"full": FULL, "empty": EMPTY, "edges": EMPTY | edges, "na": EMPTY | {"note": "NA", "units": 0, "price": "0"}}
    assert await import_file(BUNDLE, psql(query), zone=BERLIN, null=null) == (orders, [])


async def test_pandas():
    import pandas

    full = FULL | {
        "key": "full",
        "price": Decimal("1.250"),
        "due": date(2030, 1, 31),
        "placed": pandas.Timestamp("2030-01-31 13:00:00.123456"),
        "shipped": pandas.Timestamp("2030-01-31 13:00", tz=BERLIN),
        "term": timedelta(hours=-22),
    }
    frame = pandas.DataFrame([full, {"key": "empty"}])
    assert await import_file(BUNDLE, frame.to_csv().encode(), zone=BERLIN) == ({"full": FULL, "empty": EMPTY}, [])
    records = frame.drop(columns=["scan", "term"]).to_json(orient="records", date_format="iso")
    expected = {"full": FULL | {"scan": None, "term": None}, "empty": EMPTY}
    assert await import_file(BUNDLE, records.encode(), zone=BERLIN) == (expected, [])
